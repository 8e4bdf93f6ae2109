package broker

import (
	"slices"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

var errRepeat = &amqp.Error{Description: "it repeats a dead letter that goes round a loop through another subscription"}

func passesOn(d *queue.Definition) bool { return d.DeadLetterAddress != "" || d.ExpiryAddress != "" }

// enterTopic adds the topic n to the path of a dead letter that the matched subscriptions want.
func (n *node) enterTopic(k *core, letter *queue.Message, matched []*node) {
	if !slices.ContainsFunc(matched, func(s *node) bool { return passesOn(s.q.Definition) }) {
		return
	}
	k.work += len(matched) + int(letter.Size>>14)
	payload.EnterTopic(letter, n.q.Definition.Name, matched, func(s *node) string { return s.q.Definition.Name })
}

// wouldMultiply reports whether a message of s is a repeat, and an address could pass it on. s may be nil.
func (s *subscription) wouldMultiply(k *core, m *queue.Message, to string) bool {
	if s == nil || !payload.IsRepeat(m.Payload, s.n.q.Definition.Name) {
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
