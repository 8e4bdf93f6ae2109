package broker

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// The message annotations by which a sender delays a message. If both are present, the time applies.
const (
	deliveryTime  = "x-opt-delivery-time"  // Unix milliseconds
	deliveryDelay = "x-opt-delivery-delay" // milliseconds after its arrival
)

// senderAnnotations is what the broker reads from the message annotations of a new message.
type senderAnnotations struct {
	due    int64 // Unix milliseconds; 0 = no delay
	origin bool  // they include DeadLetterQueue
}

func parseAnnotations(annotations amqp.Raw, now int64) (a senderAnnotations, err error) {
	if annotations == nil {
		return a, nil
	}
	it, _ := amqp.IterMap(annotations)
	var at, after amqp.Raw
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		switch name, _ := key.Text(); string(name) {
		case deliveryTime:
			at = value
		case deliveryDelay:
			after = value
		case DeadLetterQueue:
			a.origin = true
		}
	}
	if !at.IsNull() {
		a.due, err = parseMilliseconds(deliveryTime, at)
	}
	if a.due == 0 && err == nil && !after.IsNull() { // some JMS clients write a time of 0 for none
		a.due, err = parseMilliseconds(deliveryDelay, after)
		a.due += now
	}
	return a, err
}

// parseMilliseconds reads a timestamp, or a number of any type, since JavaScript clients cannot easily choose one. A negative number
// counts as 0.
func parseMilliseconds(name string, value amqp.Raw) (int64, error) {
	const latest = 1 << 52 // a float64 holds this exactly, and adding a TTL cannot overflow
	v, _ := value.Value()
	ms := math.NaN()
	switch v := v.(type) {
	case amqp.Timestamp:
		ms = float64(v)
	case uint64:
		ms = float64(v)
	case float32:
		ms = float64(v)
	case float64:
		ms = v
	default:
		if n, ok := amqp.Int(v); ok {
			ms = float64(n)
		}
	}
	if math.IsNaN(ms) {
		return 0, &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: fmt.Sprintf("the message annotation %s must be a number of milliseconds", name)}
	}
	return int64(min(max(ms, 0), latest)), nil
}

// isBrokerAnnotation reports whether only the broker may set a message annotation.
func isBrokerAnnotation(key []byte) bool {
	return isDeadLetterAnnotation(key) || string(key) == queue.DelayAnnotation
}

func isDeadLetterAnnotation(key []byte) bool { return strings.HasPrefix(string(key), deadLetterPrefix) }

// dropKeys returns an encoded map without the keys that drop selects, or nil if none remains. The other entries keep their encoding.
func dropKeys(annotations amqp.Raw, drop func(key []byte) bool) amqp.Raw {
	var kept amqp.Map
	it, _ := amqp.IterMap(annotations)
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if name, _ := key.Text(); !drop(name) {
			kept = append(kept, amqp.MapEntry{Key: key, Value: value})
		}
	}
	if kept == nil {
		return nil
	}
	return amqp.AppendValue(nil, kept)
}

// withoutAnnotations returns a copy of a payload without its delivery annotations, and without the message annotations that drop
// selects. The payload must have message annotations.
func withoutAnnotations(payload []byte, s *amqp.Sections, drop func(key []byte) bool) []byte {
	var section []byte
	if kept := dropKeys(s.MessageAnnotations.Value(payload), drop); kept != nil {
		section = append([]byte{0, 0x53, amqp.CodeMessageAnnotations}, kept...)
	}
	return slices.Concat(payload[:s.Header.End], section, payload[s.MessageAnnotations.End:])
}

// rewritePayload gives a message that does not expire a new payload: the bytes that a consumer would get if annotations were added.
// Its header states the message's delivery count, and it has no expiry time.
func rewritePayload(m *queue.Message, annotations []byte) {
	p := deliveryParts(&queue.Message{Payload: m.Payload, DeliveryCount: m.DeliveryCount, Returned: true, Annotations: annotations}, 0)
	m.Payload = slices.Concat(p[:]...)
	m.Size, m.NoExpiry = uint32(len(m.Payload)), true
}
