package broker

import (
	"crypto/sha256"
	"encoding/binary"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// read fills m from a message as it came, without its delivery annotations, which were for us. payload is copied unless it
// is our own.
func read(m *queue.Message, payload []byte, own bool, now int64, duplicates bool) error {
	depth := amqp.DepthProperties
	if duplicates {
		depth = amqp.DepthApplicationProperties
	}
	s, err := amqp.WalkMessage(payload, depth, true)
	if err != nil {
		return err
	}
	*m = queue.Message{Priority: 4, Arrived: now}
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
		if err := readProperties(m, s.Properties.Value(payload), duplicates); err != nil {
			return err
		}
	}
	if duplicates && s.ApplicationProperties.Present() {
		if id := propertyOf(s.ApplicationProperties.Value(payload), duplicateProperty); !id.IsNull() {
			m.Duplicate = duplicateID(id)
		}
	}
	d := s.DeliveryAnnotations
	switch {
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

// Fields of the properties (AMQP 1.0 part 3 §3.2.4).
const (
	fieldMessageID  = 0
	fieldExpiryTime = 8
)

func readProperties(m *queue.Message, properties amqp.Raw, duplicates bool) error {
	it, err := amqp.IterList(properties)
	if err != nil {
		return err
	}
	for i := 0; i <= fieldExpiryTime; i++ {
		v, ok := it.Next()
		if !ok {
			return nil
		}
		switch {
		case i == fieldMessageID && duplicates && !v.IsNull():
			m.Duplicate = duplicateID(v)
		case i == fieldExpiryTime && !v.IsNull():
			at, _ := v.Value()
			if t, ok := at.(amqp.Timestamp); ok && (m.Expires == 0 || int64(t) < m.Expires) {
				m.Expires = max(1, int64(t))
			}
		}
	}
	return nil
}

// duplicateProperty is the application property that tells duplicates, where message-id is not to.
const duplicateProperty = "x-opt-qd-duplicate-id"

// propertyOf is the value that a map has for a name, or nil.
func propertyOf(properties amqp.Raw, name string) amqp.Raw {
	it, err := amqp.IterMap(properties)
	if err != nil {
		return nil
	}
	for key, value, ok := it.Next(); ok; key, value, ok = it.Next() {
		if text, _ := key.Text(); string(text) == name {
			return value
		}
	}
	return nil
}

// duplicateID is the same for the same id after years, and for no other that anybody can make up.
func duplicateID(id amqp.Raw) uint64 {
	sum := sha256.Sum256(id)
	return max(1, binary.BigEndian.Uint64(sum[:]))
}

// parts is the message as it goes out: as it came, unless its header or annotations have to say something else.
func parts(m *queue.Message, now int64) (p [3][]byte) {
	p[0] = m.Payload
	if !m.Returned && m.DeliveryCount == 0 && m.Expires == 0 && m.Annotations == nil {
		return p
	}
	s, err := amqp.WalkMessage(m.Payload, amqp.DepthMessageAnnotations, true)
	if err != nil {
		return p
	}
	var h amqp.Header
	rest := 0
	if s.Header.Present() {
		if _, err := h.Decode(m.Payload[s.Header.Start:s.Header.End]); err != nil {
			return p
		}
		rest = s.Header.End
	}
	if h.TTL.Set && m.Expires != 0 {
		h.TTL.V = uint32(min(int64(h.TTL.V), max(0, m.Expires-now)))
	}
	h.DeliveryCount = m.DeliveryCount
	h.FirstAcquirer = h.FirstAcquirer && !m.Returned && m.DeliveryCount == 0
	p[0] = h.Append(make([]byte, 0, 64))
	if m.Annotations != nil {
		all := m.Annotations
		if s.MessageAnnotations.Present() {
			all, rest = annotated(s.MessageAnnotations.Value(m.Payload), all), s.MessageAnnotations.End
		}
		p[1] = append([]byte{0, 0x53, amqp.CodeMessageAnnotations}, all...)
	}
	p[2] = m.Payload[rest:]
	return p
}

// annotated is message annotations with those of an outcome in place of older ones (AMQP 1.0 part 3 §3.4.5).
func annotated(old, added amqp.Raw) []byte {
	v, _ := added.Value()
	more, _ := v.(amqp.Map)
	v, _ = old.Value()
	all, _ := v.(amqp.Map)
	merged := amqp.Map{}
	for _, e := range all {
		if _, replaced := more.Get(e.Key); !replaced {
			merged = append(merged, e)
		}
	}
	return amqp.AppendValue(nil, append(merged, more...))
}
