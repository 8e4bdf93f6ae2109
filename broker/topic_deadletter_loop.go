package broker

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A loop through a topic would multiply a message by the number of subscriptions in each round. So a dead letter that returns to a topic
// goes on only from the subscription that it has left before. The others get repeats (QUEUE 7.14).

// deadLetterPath is the message annotation with the topics that a dead letter has passed, each followed by the subscription that it has left.
// After a return, it ends with returnMark and that subscription.
const deadLetterPath = deadLetterPrefix + "path"

const (
	returnMark    = "="
	maxPathTopics = 8
)

var errRepeat = &amqp.Error{Description: "it repeats a dead letter that goes round a loop through another subscription"}

var errPathTooLong = &amqp.Error{Description: fmt.Sprintf("it has already passed %d topics as a dead letter", maxPathTopics)}

// annotationText returns the text of a queued payload's message annotation, or "".
func annotationText(payload []byte, key amqp.Symbol) string {
	s, _ := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	text, _ := queuelink.Lookup(s.MessageAnnotations.Value(payload), key).Text()
	return string(text)
}

// pathOf returns the path of a queued payload. A sender can set that annotation, but not the origin.
func pathOf(payload []byte) []string {
	if annotationText(payload, DeadLetterQueue) == "" {
		return nil
	}
	return strings.Fields(annotationText(payload, deadLetterPath))
}

func setPath(m *queue.Message, path []string) {
	if text := strings.Join(path, " "); text != annotationText(m.Payload, deadLetterPath) {
		rewritePayload(m, amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol(deadLetterPath), Value: text}}))
	}
}

// pathStep is how a path names n.
func (n *node) pathStep() string {
	sum := sha256.Sum256([]byte(n.q.Definition.Name))
	return hex.EncodeToString(sum[:8])
}

// cutReturn returns a path without its mark of a return, and the subscription in that mark, or "".
func cutReturn(path []string) (_ []string, subscription string) {
	if last := len(path) - 1; last >= 0 && strings.HasPrefix(path[last], returnMark) {
		return path[:last], path[last][len(returnMark):]
	}
	return path, ""
}

// extendPath returns the path of a message that leaves n as a dead letter.
func (n *node) extendPath(m *queue.Message) []string {
	path, _ := cutReturn(pathOf(m.Payload))
	if len(path)%2 == 1 {
		return append(path, n.pathStep())
	}
	return path
}

func passesOn(d *queue.Definition) bool { return d.DeadLetterAddress != "" || d.ExpiryAddress != "" }

// enterTopic adds the topic n to the path of a dead letter that the matched subscriptions want.
func (n *node) enterTopic(k *core, letter *queue.Message, matched []*node) *amqp.Error {
	if !slices.ContainsFunc(matched, func(s *node) bool { return passesOn(s.q.Definition) }) {
		return nil
	}
	k.work += len(matched) + int(letter.Size>>14)
	path, step := pathOf(letter.Payload), n.pathStep()
	for i := 0; i+1 < len(path); i += 2 {
		if path[i] == step && slices.ContainsFunc(matched, func(s *node) bool { return s.pathStep() == path[i+1] }) {
			setPath(letter, append(path, returnMark+path[i+1]))
			return nil
		}
	}
	if len(path) >= 2*maxPathTopics {
		return errPathTooLong
	}
	setPath(letter, append(path, step))
	return nil
}

// wouldMultiply reports whether a message of n is a repeat, and an address could pass it on.
func (n *node) wouldMultiply(k *core, m *queue.Message, to string) bool {
	if n.subscription == nil {
		return false
	}
	if _, own := cutReturn(pathOf(m.Payload)); own == "" || own == n.pathStep() {
		return false
	}
	d := k.definitionAt(to)
	return d != nil && passesOn(d)
}

// definitionAt returns the definition of the queue or topic at an address, or else that of its template, or nil.
func (k *core) definitionAt(name string) *queue.Definition {
	if name == "" {
		return nil
	}
	if n := k.lookupConfigured(name); n != nil {
		return n.q.Definition
	}
	if t, ok := k.templates.Match(address.Plain(name)); ok {
		return &t.Definition
	}
	return nil
}
