package broker

import (
	"crypto/sha256"
	"encoding/binary"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// parseMessage overwrites m from an encoded message that arrives at now, in Unix milliseconds. It drops the delivery annotations,
// which are meant for this hop only, and a DeadLetterQueue annotation. If own is set, it may keep and modify payload; otherwise it
// copies it. With duplicates, it also computes the id for duplicate detection.
func parseMessage(m *queue.Message, payload []byte, own bool, now int64, duplicates bool) error {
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
			m.Expires = now + int64(h.TTL.V)
		}
	}
	if s.Properties.Present() {
		if err := parseProperties(m, s.Properties.Value(payload), duplicates); err != nil {
			return err
		}
	}
	if duplicates && s.ApplicationProperties.Present() {
		if id := queuelink.Lookup(s.ApplicationProperties.Value(payload), duplicateProperty); !id.IsNull() {
			m.Duplicate = duplicateID(id)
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
	}
	d := s.DeliveryAnnotations
	switch {
	case asked.origin: // REPLAY trusts this annotation, so a sender must not be able to set it
		m.Payload = withoutAnnotations(payload, &s, func(key []byte) bool { return string(key) == DeadLetterQueue })
	case d.Present() && own && d.End-d.Start < len(payload)/64: // the header moves instead of the body
		copy(payload[d.End-d.Start:], payload[:d.Start])
		m.Payload = payload[d.End-d.Start:]
	case d.Present():
		m.Payload = append(append(make([]byte, 0, len(payload)-(d.End-d.Start)), payload[:d.Start]...), payload[d.End:]...)
	case own:
		m.Payload = payload
	default:
		m.Payload = append(make([]byte, 0, len(payload)), payload...)
	}
	m.Size = uint32(len(m.Payload))
	return nil
}

// parseProperties updates m from an encoded properties list: Expires if absolute-expiry-time is earlier, Lacks if there is a
// group-id, and, with duplicates, Duplicate from message-id.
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
			m.Duplicate = duplicateID(v)
		case i == fieldExpiryTime:
			if t := expiryTime(v); t != 0 && (m.Expires == 0 || t < m.Expires) {
				m.Expires = t
			}
		case i == fieldGroupID && !v.IsNull():
			m.Lacks &^= queue.GroupField
		}
	}
	return nil
}

// groupOf returns the hash of the payload's group-id, or 0 if it has none or is malformed. It is the [queue.State.GroupOf] of brokers.
func groupOf(payload []byte) uint64 {
	s, err := amqp.WalkMessage(payload, amqp.DepthProperties, true)
	if err != nil {
		return 0
	}
	return queuelink.HashGroup(s.GroupID(payload))
}

// closesGroup reports whether a payload has the highest group-sequence, which is how JMS sends a JMSXGroupSeq of -1.
func closesGroup(payload []byte) bool {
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

// duplicateID hashes a message id. The result is stored, so it must not change between releases, and the hash is cryptographic so
// that clients cannot easily construct collisions. It is never 0.
func duplicateID(id amqp.Raw) uint64 {
	sum := sha256.Sum256(id)
	return max(1, binary.BigEndian.Uint64(sum[:]))
}

// shownDeliveryCount returns the delivery-count that a consumer sees. It is the only mark of a redelivery that all libraries show.
func shownDeliveryCount(m *queue.Message) uint32 {
	return uint32(min(uint64(m.DeliveryCount)+uint64(m.Suspect), math.MaxUint32))
}

// deliveryParts returns the bytes of a message to deliver, in three consecutive parts, which may be empty or share m.Payload. They
// are the bytes that arrived, except for a header, annotations or expiry time that have changed since. The ttl is reduced to the
// time left at now, in Unix milliseconds.
func deliveryParts(m *queue.Message, now int64) (p [3][]byte) {
	p[0] = m.Payload
	count := shownDeliveryCount(m)
	unchanged := !m.Returned && count == 0 && m.Annotations == nil
	if unchanged && m.Lacks&queue.ExpiryFields != 0 {
		return p
	}
	s, err := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true)
	if err != nil {
		return p
	}
	var staleTTL, staleExpiry bool
	if m.Expires == 0 {
		staleTTL, staleExpiry = statesExpiry(m.Payload, &s)
		if unchanged && !staleTTL && !staleExpiry {
			return p
		}
	}
	var h amqp.Header
	rest := 0
	if s.Header.Present() {
		if _, err := h.Decode(m.Payload[s.Header.Start:s.Header.End]); err != nil {
			return p
		}
		rest = s.Header.End
	}
	if staleTTL {
		h.TTL = amqp.Opt[uint32]{}
	} else if h.TTL.Set {
		h.TTL.V = uint32(min(int64(h.TTL.V), max(0, m.Expires-now)))
	}
	h.DeliveryCount = count
	h.FirstAcquirer = h.FirstAcquirer && !m.Returned && count == 0
	p[0] = h.Append(make([]byte, 0, 64))
	if all := withoutReleaseCount(m.Annotations); all != nil {
		if s.MessageAnnotations.Present() {
			all, rest = mergeAnnotations(s.MessageAnnotations.Value(m.Payload), all), s.MessageAnnotations.End
		}
		p[1] = append([]byte{0, 0x53, amqp.CodeMessageAnnotations}, all...)
	}
	if staleExpiry {
		p[1] = appendWithField(append(p[1], m.Payload[rest:s.Properties.Start]...), s.Properties.Value(m.Payload), fieldExpiryTime, nil)
		rest = s.Properties.End
	}
	p[2] = m.Payload[rest:]
	return p
}
