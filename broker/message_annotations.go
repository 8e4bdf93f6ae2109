package broker

import (
	"encoding/binary"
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

// maxNumberSize is the length of the longest encoded integer, timestamp or double. A longer value may be costly to decode.
const maxNumberSize = 9

// senderAnnotations is what the broker reads from the message annotations of a new message.
type senderAnnotations struct {
	due    int64 // Unix milliseconds; 0 = no delay
	origin bool  // they include DeadLetterQueue
}

// parseAnnotations reads the delivery time or delay, and the dead-letter origin, from a sender's message annotations. A delay
// counts from now, in Unix milliseconds. It fails if the time or delay is not a number.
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
	var v any
	if len(value) <= maxNumberSize {
		v, _ = value.Value()
	}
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
	return isDeadLetterAnnotation(key) || string(key) == queue.DelayAnnotation || isReleaseCount(key)
}

func isDeadLetterAnnotation(key []byte) bool { return strings.HasPrefix(string(key), deadLetterPrefix) }

// An annotationWriter builds a map from encoded entries. It decodes no value, so its memory is proportional to their length.
type annotationWriter struct {
	b     []byte
	count uint32 // keys and values
}

// map32Head is the length of the code, size and count of a map32 (AMQP 1.0 part 1 §1.6.23).
const map32Head = 9

// add copies the entries of an encoded map, except those whose key drop selects.
func (w *annotationWriter) add(annotations amqp.Raw, drop func(key amqp.Raw) bool) {
	it, _ := amqp.IterMap(annotations)
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if drop(key) {
			continue
		}
		if w.b == nil {
			w.b = make([]byte, map32Head, map32Head+len(annotations))
		}
		w.b = append(append(w.b, key...), value...)
		w.count += 2
	}
}

// finish returns the encoded map, or nil if it is empty.
func (w *annotationWriter) finish() []byte {
	if w.b != nil {
		w.b[0] = 0xd1
		binary.BigEndian.PutUint32(w.b[1:], uint32(len(w.b)-5))
		binary.BigEndian.PutUint32(w.b[5:], w.count)
	}
	return w.b
}

// dropKeys returns an encoded map without the names that drop selects, or nil if none remains.
func dropKeys(annotations amqp.Raw, drop func(name []byte) bool) amqp.Raw {
	var w annotationWriter
	w.add(annotations, func(key amqp.Raw) bool {
		name, _ := key.Text()
		return drop(name)
	})
	return w.finish()
}

// mergeAnnotations encodes the message annotations old, with those of an outcome added or replacing them (AMQP 1.0 part 3 §3.4.5).
func mergeAnnotations(old, added amqp.Raw) []byte {
	replaced := map[annotationKey]bool{} // clients control the size of both maps, so avoid a quadratic search
	it, _ := amqp.IterMap(added)
	for key, _, ok := it.Next(); ok; key, _, ok = it.Next() {
		replaced[newAnnotationKey(key)] = true
	}
	var w annotationWriter
	w.add(old, func(key amqp.Raw) bool { return replaced[newAnnotationKey(key)] })
	w.add(added, func(amqp.Raw) bool { return false })
	if w.count == 0 {
		return amqp.AppendValue(nil, amqp.Map{})
	}
	return w.finish()
}

// An annotationKey is the same for equal keys, however they are encoded. Some clients send strings in place of symbols.
type annotationKey struct {
	name, encoded string
	number        int64
}

func newAnnotationKey(key amqp.Raw) annotationKey {
	if name, ok := key.Text(); ok {
		return annotationKey{name: string(name)}
	}
	if len(key) <= maxNumberSize {
		if n, ok := key.Int(); ok {
			return annotationKey{number: n}
		}
	}
	return annotationKey{encoded: string(key)}
}

// withoutAnnotations returns a copy of a payload without its delivery annotations, and without the message annotations that drop
// selects. The payload must have message annotations.
func withoutAnnotations(payload []byte, s *amqp.Sections, drop func(key []byte) bool) []byte {
	var section []byte
	if kept := dropKeys(s.MessageAnnotations.Value(payload), drop); kept != nil {
		section = append([]byte{0, 0x53, amqp.CodeMessageAnnotations}, kept...)
	}
	return slices.Concat(payload[:s.Header.End], section, payload[max(s.Header.End, s.DeliveryAnnotations.End, s.MessageAnnotations.End):])
}

// rewritePayload replaces m.Payload with the bytes that a consumer would get: with the given annotations added, with the delivery
// count in the header, and without an expiry time. It is only for a message that does not expire.
func rewritePayload(m *queue.Message, annotations []byte) {
	p := deliveryParts(&queue.Message{Payload: m.Payload, DeliveryCount: m.DeliveryCount, Returned: true, Annotations: annotations}, 0)
	m.Payload = slices.Concat(p[:]...)
	m.Size = uint32(len(m.Payload))
	m.Lacks |= queue.ExpiryFields
}
