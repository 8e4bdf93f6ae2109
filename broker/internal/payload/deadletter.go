package payload

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// The message annotations of a dead letter; see [DeadLetter].
const (
	deadLetterPrefix      = "x-opt-dead-letter-"
	DeadLetterQueue       = deadLetterPrefix + "queue"
	DeadLetterReason      = deadLetterPrefix + "reason"
	DeadLetterDescription = deadLetterPrefix + "description"
	DeadLetterTime        = deadLetterPrefix + "time"
	DeadLetterAttempts    = deadLetterPrefix + "attempts"

	deadLetterTopic = deadLetterPrefix + "topic" // saves the original topicAnnotation, which a wildcard subscription to dead letters replaces
)

// ReasonExpired is the DeadLetterReason of a message whose TTL has passed.
const ReasonExpired = "expired"

// A DeadLetter says from where, why and when a message is discarded.
type DeadLetter struct {
	From                *queue.Definition
	Reason, Description string
	Time                int64 // when the message was discarded, in Unix milliseconds
	Attempts            int64
}

// MarkDeadLetter turns a message into its dead letter. The annotations go into the payload, where
// they count towards maxSize and take no memory once the message is on disk.
func MarkDeadLetter(m *queue.Message, d DeadLetter) {
	marks := amqp.Map{
		{Key: amqp.Symbol(DeadLetterQueue), Value: d.From.Name},
		{Key: amqp.Symbol(DeadLetterReason), Value: d.Reason},
		{Key: amqp.Symbol(DeadLetterDescription), Value: d.Description},
		{Key: amqp.Symbol(DeadLetterTime), Value: amqp.Timestamp(d.Time)},
		{Key: amqp.Symbol(DeadLetterAttempts), Value: d.Attempts},
	}
	if d.From.Subscription.Wildcard {
		if topic, ok := queuelink.Lookup(Annotations(m.Payload), topicAnnotation).Text(); ok {
			marks = append(marks, amqp.MapEntry{Key: amqp.Symbol(deadLetterTopic), Value: string(topic)})
		}
	}
	annotations := amqp.AppendValue(nil, marks)
	if m.Annotations != nil {
		annotations = MergeAnnotations(m.Annotations, annotations)
	}
	path := extendPath(m, d.From.Name)
	Rewrite(m, annotations)
	setPath(m, path)
	m.Annotations, m.Expires = nil, 0
}

// UnmarkDeadLetter prepares a dead letter that must not grow, and so gets no annotations for its
// origin and reason. It removes the annotations of an earlier move, which are now wrong.
func UnmarkDeadLetter(m *queue.Message) {
	s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true)
	m.Payload = withoutAnnotations(m.Payload, &s, isDeadLetterAnnotation)
	Rewrite(m, nil)
	m.Annotations, m.Expires = nil, 0
}

// OriginOf returns the name of the queue that a dead letter has come from, or "" for any other
// payload.
func OriginOf(payload []byte) string { return annotationText(payload, DeadLetterQueue) }

// JustExpiredFrom returns the name of the queue from which m has expired, if m has not moved since.
// Otherwise it returns "". A message that an operator has moved keeps its annotations, but has a
// later arrival time.
func JustExpiredFrom(m *queue.Message) string {
	discarded, _ := queuelink.Lookup(Annotations(m.Payload), DeadLetterTime).Value()
	if discarded != amqp.Timestamp(m.Arrived) || annotationText(m.Payload, DeadLetterReason) != ReasonExpired {
		return ""
	}
	return OriginOf(m.Payload)
}

// Replay turns a dead letter back into the original message, as if it were sent again: without
// dead-letter annotations, delay, delivery count and expiry time. toWildcard means that it returns
// to a wildcard subscription, so the annotation with its original topic is restored.
func Replay(m *queue.Message, toWildcard bool) {
	s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true)
	topic, hadTopic := queuelink.Lookup(s.MessageAnnotations.Value(m.Payload), deadLetterTopic).Text()
	m.Payload = withoutAnnotations(m.Payload, &s, isDeadLetterAnnotation)
	if hadTopic && toWildcard {
		m.Payload = WithTopic(m.Payload, string(topic))
	}
	_, added := queue.SplitDelay(m.Annotations)
	m.Annotations = WithoutReleaseCount(added)
	m.DeliveryCount, m.Expires, m.Returned, m.Suspect = 0, 0, false, 0
	Rewrite(m, nil)
}

// A dead-letter loop through a topic would multiply a message by the number of subscriptions in
// each round. So when a dead letter returns to a topic, only the copy in the subscription that it
// left before may continue the loop. The copies in the other subscriptions are "repeats"
// (QUEUE 7.14).

// deadLetterPath is the message annotation with the topics that a dead letter has passed, each
// followed by the subscription that it has left. After a return, it ends with returnMark and that
// subscription.
const deadLetterPath = deadLetterPrefix + "path"

const (
	returnMark    = "="
	maxPathTopics = 8
)

// pathOf returns the steps in a queued payload's deadLetterPath. It ignores the annotation unless
// the message is a real dead letter: a sender can set the path, but not DeadLetterQueue.
func pathOf(payload []byte) []string {
	if OriginOf(payload) == "" {
		return nil
	}
	return strings.Fields(annotationText(payload, deadLetterPath))
}

func setPath(m *queue.Message, path []string) {
	if text := strings.Join(path, " "); text != annotationText(m.Payload, deadLetterPath) {
		Rewrite(m, amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol(deadLetterPath), Value: text}}))
	}
}

// RemovePath removes the annotations that list the topics a dead letter or forwarded message has
// passed, so that loop detection starts again.
func RemovePath(m *queue.Message) {
	if annotationText(m.Payload, deadLetterPath) != "" || ForksOf(m.Payload) != nil {
		s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true)
		m.Payload = withoutAnnotations(m.Payload, &s, func(key []byte) bool { return string(key) == deadLetterPath || string(key) == forksAnnotation })
		m.Size = uint32(len(m.Payload))
	}
}

// cutReturn removes from a dead letter's path the final mark that says it has looped back to a
// topic. It also returns the hash of the subscription that may continue the loop, or "".
func cutReturn(path []string) (_ []string, subscription string) {
	if last := len(path) - 1; last >= 0 && strings.HasPrefix(path[last], returnMark) {
		return path[:last], path[last][len(returnMark):]
	}
	return path, ""
}

// pathStep returns the hash that represents a topic or subscription in a deadLetterPath.
func pathStep(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:8])
}

// extendPath returns the path of a message that leaves the named queue as a dead letter.
func extendPath(m *queue.Message, from string) []string {
	path, _ := cutReturn(pathOf(m.Payload))
	if len(path)%2 == 1 {
		return append(path, pathStep(from))
	}
	return path
}

// EnterTopic adds a topic to the annotation that lists where a dead letter has been, so that a loop
// cannot multiply it; see [IsRepeat]. takers has the subscriptions that want it, and name returns
// the name of one.
func EnterTopic[S any](letter *queue.Message, topic string, takers []S, name func(S) string) {
	path, step := pathOf(letter.Payload), pathStep(topic)
	for i := 0; i+1 < len(path); i += 2 {
		if path[i] == step && slices.ContainsFunc(takers, func(s S) bool { return pathStep(name(s)) == path[i+1] }) {
			setPath(letter, append(path, returnMark+path[i+1]))
			return
		}
	}
	if len(path) >= 2*maxPathTopics {
		step = returnMark + step // this mark names no subscription, so every copy is a repeat
	}
	setPath(letter, append(path, step))
}

// IsRepeat reports whether a payload in the named subscription is a looping dead letter that only
// another subscription's copy may pass on.
func IsRepeat(payload []byte, subscription string) bool {
	_, own := cutReturn(pathOf(payload))
	return own != "" && own != pathStep(subscription)
}
