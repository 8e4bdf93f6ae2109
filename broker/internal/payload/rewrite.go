package payload

import (
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// ShownDeliveryCount returns the delivery-count that a consumer sees. It is the only mark of a
// redelivery that all libraries show.
func ShownDeliveryCount(m *queue.Message) uint32 {
	return uint32(min(uint64(m.DeliveryCount)+uint64(m.Suspect), math.MaxUint32))
}

// DeliveryParts returns the bytes of a message to deliver, in three consecutive parts, which may be
// empty or share m.Payload. They are the bytes that arrived, except for a header, annotations or
// expiry time that have changed since. The ttl is reduced to the time left at now, in Unix
// milliseconds. An absolute-expiry-time that the message outlives, after a step of the clock or from another
// site's clock, is corrected, because clients such as Qpid JMS discard a message that looks expired.
func DeliveryParts(m *queue.Message, now int64) (p [3][]byte) {
	p[0] = m.Payload
	count := ShownDeliveryCount(m)
	unchanged := !m.Returned && count == 0 && m.Annotations == nil
	if unchanged && m.Lacks&queue.ExpiryFields != 0 {
		return p
	}
	s, err := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true)
	if err != nil {
		return p
	}
	var staleTTL, staleExpiry bool
	var expiry any // the value that replaces a stale absolute-expiry-time
	if m.Expires == 0 {
		staleTTL, staleExpiry = statesExpiry(m.Payload, &s)
		if unchanged && !staleTTL && !staleExpiry {
			return p
		}
	} else if stated := expiryTime(listField(m.Payload, s.Properties, fieldExpiryTime)); stated != 0 && stated < m.Expires && !isNear(stated, m.Expires) {
		staleExpiry, expiry = true, amqp.Timestamp(m.Expires)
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
	if all := WithoutReleaseCount(m.Annotations); all != nil {
		if s.MessageAnnotations.Present() {
			all, rest = MergeAnnotations(s.MessageAnnotations.Value(m.Payload), all), s.MessageAnnotations.End
		}
		p[1] = append([]byte{0, 0x53, amqp.CodeMessageAnnotations}, all...)
	}
	if staleExpiry {
		p[1] = appendWithField(append(p[1], m.Payload[rest:s.Properties.Start]...), s.Properties.Value(m.Payload), fieldExpiryTime, expiry)
		rest = s.Properties.End
	}
	p[2] = m.Payload[rest:]
	return p
}

// Rewrite replaces m.Payload with the bytes that a consumer would get: with the given annotations
// added, with the delivery count in the header, and without an expiry time. It is only for a
// message that does not expire.
func Rewrite(m *queue.Message, annotations []byte) {
	p := DeliveryParts(&queue.Message{Payload: m.Payload, DeliveryCount: m.DeliveryCount, Returned: true, Annotations: annotations}, 0)
	m.Payload = slices.Concat(p[:]...)
	m.Size = uint32(len(m.Payload))
	m.Lacks |= queue.ExpiryFields
}

// topicAnnotation is the message annotation that tells a wildcard subscriber the topic of a
// message.
const topicAnnotation amqp.Symbol = "x-opt-topic"

// WithTopic returns a copy of a queued payload with topicAnnotation. It also sets the property to
// if that is missing, because JMS shows no annotations.
func WithTopic(payload []byte, topic string) []byte {
	s, _ := amqp.WalkMessage(payload, amqp.DepthProperties, true) // Parse has checked it
	b, rest := startWithAnnotation(payload, &s, topicAnnotation, topic, len(topic))
	if _, hasTo, _ := s.To(payload); !hasTo {
		b, rest = appendWithField(b, s.Properties.Value(payload), fieldTo, topic), max(rest, s.Properties.End)
	}
	return append(b, payload[rest:]...)
}

// startWithAnnotation returns a copy of the header and the message annotations of a queued payload,
// with the annotation key added. rest is the offset of the payload's remaining sections. b has
// capacity for them, and for spare more bytes.
func startWithAnnotation(payload []byte, s *amqp.Sections, key amqp.Symbol, value any, spare int) (b []byte, rest int) {
	annotations := amqp.AppendValue(nil, amqp.Map{{Key: key, Value: value}})
	if s.MessageAnnotations.Present() {
		annotations = MergeAnnotations(s.MessageAnnotations.Value(payload), annotations)
	}
	b = make([]byte, 0, len(payload)+len(annotations)+spare+32)
	b = append(append(append(b, payload[:s.Header.End]...), 0, 0x53, amqp.CodeMessageAnnotations), annotations...)
	return b, max(s.Header.End, s.MessageAnnotations.End)
}

// listField returns a field of a section that is a list, or nil.
func listField(payload []byte, section amqp.Range, index int) amqp.Raw {
	if !section.Present() {
		return nil
	}
	it, err := amqp.IterList(section.Value(payload))
	if err != nil {
		return nil
	}
	for ; index > 0; index-- {
		if _, ok := it.Next(); !ok {
			return nil
		}
	}
	v, _ := it.Next()
	return v
}

// statesExpiry reports whether a payload has a ttl, and whether it has an absolute-expiry-time. If
// its message does not expire, it was dead-lettered or has expired in another queue. Those fields
// are then left out on delivery, because clients such as Qpid JMS discard a message that looks
// expired.
func statesExpiry(payload []byte, s *amqp.Sections) (ttl, absolute bool) {
	return !listField(payload, s.Header, fieldTTL).IsNull(), expiryTime(listField(payload, s.Properties, fieldExpiryTime)) != 0
}

// appendWithField appends a properties section in which one field has a new value. The others keep
// their encoding. properties may be nil.
func appendWithField(b []byte, properties amqp.Raw, field int, value any) []byte {
	var fields amqp.List
	it, _ := amqp.IterList(properties)
	for v, ok := it.Next(); ok; v, ok = it.Next() {
		fields = append(fields, v)
	}
	for len(fields) <= field {
		fields = append(fields, nil)
	}
	fields[field] = value
	return amqp.AppendValue(append(b, 0, 0x53, amqp.CodeProperties), fields)
}
