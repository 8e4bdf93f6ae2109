package payload

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// Parse overwrites m from an encoded message that arrives at now, in Unix milliseconds. It drops
// the delivery annotations, which are meant for this hop only, and the annotations of its origin.
// If own is set, it may keep and modify payload; otherwise it copies it. With duplicates, it also
// computes the id for duplicate detection.
func Parse(m *queue.Message, payload []byte, own bool, now int64, duplicates bool) error {
	depth := amqp.DepthProperties
	if duplicates {
		depth = amqp.DepthApplicationProperties
	}
	s, err := amqp.WalkMessage(payload, depth, true)
	if err != nil {
		return err
	}
	*m = queue.Message{Priority: 4, Arrived: now, Lacks: queue.GroupField}
	if s.Header.Present() {
		var h amqp.Header
		if _, err := h.Decode(payload[s.Header.Start:s.Header.End]); err != nil {
			return err
		}
		m.Durable, m.Priority, m.DeliveryCount = h.Durable, min(h.Priority.Or(4), 9), h.DeliveryCount
		if h.TTL.Set {
			m.SetExpiry(now+int64(h.TTL.V), true)
		}
	}
	if s.Properties.Present() {
		if err := parseProperties(m, s.Properties.Value(payload), duplicates); err != nil {
			return err
		}
	}
	if duplicates && s.ApplicationProperties.Present() {
		if id := queuelink.Lookup(s.ApplicationProperties.Value(payload), duplicateProperty); !id.IsNull() {
			m.Duplicate = DuplicateID(id)
		}
	}
	if m.Expires == 0 {
		m.Lacks |= queue.ExpiryFields
	}
	asked, err := parseAnnotations(s.MessageAnnotations.Value(payload), now)
	if err != nil {
		return err
	}
	if asked.due > now {
		m.Annotations = queue.Delay{Due: asked.due}.Annotate(nil)
		if asked.relative || sharesClock(payload, &s, now) {
			m.Origins |= queue.OwnDue
		}
	}
	if m.Origins&queue.ForeignExpiry != 0 {
		m.SetExpiry(m.Expires, sharesClock(payload, &s, now))
	}
	d := s.DeliveryAnnotations
	switch {
	case asked.origin: // REPLAY and forwarding trust these annotations, so a sender must not be able to set them
		m.Payload = withoutAnnotations(payload, &s, isOriginAnnotation)
	case d.Present() && own && d.End-d.Start < len(payload)/64: // the header moves instead of the body
		copy(payload[d.End-d.Start:], payload[:d.Start])
		m.Payload = payload[d.End-d.Start:]
	case d.Present():
		m.Payload = append(append(make([]byte, 0, len(payload)-(d.End-d.Start)), payload[:d.Start]...), payload[d.End:]...)
	case own:
		m.Payload = payload
	default:
		copied := make([]byte, len(payload)) // the compiler does not clear a slice that is overwritten at once
		copy(copied, payload)
		m.Payload = copied
	}
	m.Size = uint32(len(m.Payload))
	return nil
}

// sharesClock reports whether a message shows that its sender's clock was at about now: by its creation-time, or by its
// absolute-expiry-time less its ttl. Its absolute times then count as times of the broker's clock (QUEUE 13.11).
func sharesClock(payload []byte, s *amqp.Sections, now int64) bool {
	if isNear(expiryTime(listField(payload, s.Properties, fieldCreationTime)), now) {
		return true
	}
	ttl, hasTTL := listField(payload, s.Header, fieldTTL).Int()
	return hasTTL && isNear(expiryTime(listField(payload, s.Properties, fieldExpiryTime)), now+ttl)
}

// isNear reports whether two times in Unix milliseconds differ by no more than two right clocks may.
func isNear(a, b int64) bool { return max(a-b, b-a) <= timing.ClockTolerance.Milliseconds() }

// parseProperties updates m from an encoded properties list: Expires if absolute-expiry-time is
// earlier, Lacks if there is a group-id, and, with duplicates, Duplicate from message-id.
func parseProperties(m *queue.Message, properties amqp.Raw, duplicates bool) error {
	it, err := amqp.IterList(properties)
	if err != nil {
		return err
	}
	for i := 0; i <= fieldGroupID; i++ {
		v, ok := it.Next()
		if !ok {
			return nil
		}
		switch {
		case i == fieldMessageID && duplicates && !v.IsNull():
			m.Duplicate = DuplicateID(v)
		case i == fieldExpiryTime:
			if t := expiryTime(v); t != 0 && (m.Expires == 0 || t < m.Expires) {
				m.SetExpiry(t, m.Expires != 0 && isNear(t, m.Expires))
			}
		case i == fieldGroupID && !v.IsNull():
			m.Lacks &^= queue.GroupField
		}
	}
	return nil
}

// GroupOf returns the hash of the payload's group-id, or 0 if it has none or is malformed. It is
// the [queue.State.GroupOf] of brokers.
func GroupOf(payload []byte) uint64 {
	s, err := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	if err != nil {
		return 0
	}
	return queuelink.HashGroup(s.GroupID(payload))
}

// ClosesGroup reports whether a payload has the highest group-sequence, which is how JMS sends a
// JMSXGroupSeq of -1.
func ClosesGroup(payload []byte) bool {
	s, err := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	if err != nil {
		return false
	}
	it, err := amqp.IterList(s.Properties.Value(payload))
	if err != nil {
		return false
	}
	for range fieldGroupSequence {
		it.Next()
	}
	v, _ := it.Next()
	n, _ := v.Int()
	return n == math.MaxUint32
}

// duplicateProperty is the application property that overrides message-id for duplicate detection.
const duplicateProperty = "x-opt-qd-duplicate-id"

// DuplicateID hashes a message id. The result is stored, so it must not change between releases,
// and the hash is cryptographic so that clients cannot easily construct collisions. It is never 0.
func DuplicateID(id amqp.Raw) uint64 {
	sum := sha256.Sum256(id)
	return max(1, binary.BigEndian.Uint64(sum[:]))
}

// The message annotations by which a sender delays a message. If both are present, the time
// applies.
const (
	DeliveryTime  = "x-opt-delivery-time"  // Unix milliseconds
	DeliveryDelay = "x-opt-delivery-delay" // milliseconds after its arrival
)

// maxNumberSize is the length of the longest encoded integer, timestamp or double. A longer value
// may be costly to decode.
const maxNumberSize = 9

// senderAnnotations is what the broker reads from the message annotations of a new message.
type senderAnnotations struct {
	due      int64 // when the message may be delivered; Unix milliseconds; 0 = no delay
	relative bool  // due counts from the arrival
	origin   bool  // the annotations include one for which isOriginAnnotation is true
}

// isOriginAnnotation reports whether an annotation says where a message has been.
func isOriginAnnotation(key []byte) bool {
	return string(key) == DeadLetterQueue || string(key) == forwardPath || string(key) == forksAnnotation
}

// parseAnnotations reads the delivery time or delay, and the dead-letter origin, from a sender's
// message annotations. A delay counts from now, in Unix milliseconds. It fails if the time or delay
// is not a number.
func parseAnnotations(annotations amqp.Raw, now int64) (a senderAnnotations, err error) {
	if annotations == nil {
		return a, nil
	}
	it, _ := amqp.IterMap(annotations)
	var at, after amqp.Raw
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		switch name, _ := key.Text(); string(name) {
		case DeliveryTime:
			at = value
		case DeliveryDelay:
			after = value
		default:
			a.origin = a.origin || isOriginAnnotation(name)
		}
	}
	if !at.IsNull() {
		a.due, err = parseMilliseconds(DeliveryTime, at)
	}
	if a.due == 0 && err == nil && !after.IsNull() { // some JMS clients write a time of 0 for none
		a.due, err = parseMilliseconds(DeliveryDelay, after)
		a.due, a.relative = a.due+now, true
	}
	return a, err
}

// parseMilliseconds reads a timestamp, or a number of any type, since JavaScript clients cannot
// easily choose one. A negative number counts as 0.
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

// Fields of the header and the properties (AMQP 1.0 part 3 §3.2.1, §3.2.4).
const (
	fieldTTL           = 2
	fieldMessageID     = 0
	fieldExpiryTime    = 8
	fieldCreationTime  = 9
	fieldGroupID       = 10
	fieldGroupSequence = 11
	fieldTo            = 2
)

// expiryTime returns an absolute-expiry-time or creation-time in Unix milliseconds, or 0 for none. Clients write 0
// (Proton before 0.21) or a negative time (.NET's unset date) for a message that does not expire.
func expiryTime(field amqp.Raw) int64 {
	const codeTimestamp = 0x83 // AMQP 1.0 part 1 §1.6.17
	if len(field) < 9 || field[0] != codeTimestamp {
		return 0
	}
	return max(0, int64(binary.BigEndian.Uint64(field[1:])))
}

// ValueOf returns the hash of a payload's value for the key of a last-value queue; see
// [queue.State.ValueOf]. Clients choose different encodings for one value, so a string equals a
// symbol, and integers are equal whatever their types. The hash is cryptographic, because a
// collision would lose a message.
func ValueOf(payload []byte, d *queue.Definition) queue.Value {
	s, err := amqp.WalkMessage(payload, amqp.DepthApplicationProperties, true)
	if err != nil {
		return queue.Value{}
	}
	v := queuelink.Lookup(s.ApplicationProperties.Value(payload), amqp.Symbol(d.LastValueKey))
	if v.IsNull() {
		return queue.Value{}
	}
	var buffer [128]byte
	if text, ok := v.Text(); ok {
		v = append(append(buffer[:0], 0xff), text...) // no encoded value starts with these bytes
	} else if n, ok := v.Int(); ok {
		v = binary.BigEndian.AppendUint64(append(buffer[:0], 0xfe), uint64(n))
	}
	if d.Subscription.Wildcard { // each topic has its own values
		v = slices.Concat(queuelink.Lookup(s.MessageAnnotations.Value(payload), topicAnnotation), v)
	}
	sum := sha256.Sum256(v)
	return queue.Value(sum[:len(queue.Value{})])
}
