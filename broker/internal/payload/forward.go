package payload

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// forwardPath is the message annotation with the addresses that a message has been forwarded from
// and to, 8 bytes each (QUEUE 14.6).
const forwardPath = "x-opt-qd.forwarded"

const (
	hopSize = 8
	maxHops = 32
)

// ForwardPath returns a copy of the annotation that lists the addresses a message was forwarded
// through, or nil. Call it before [Parse], which removes the annotation.
func ForwardPath(payload []byte) []byte {
	s, err := amqp.WalkMessage(payload, amqp.DepthMessageAnnotations, true)
	if err != nil || !s.MessageAnnotations.Present() {
		return nil
	}
	encoded := queuelink.Lookup(s.MessageAnnotations.Value(payload), forwardPath)
	if len(encoded) > 2*maxHops*hopSize {
		return nil
	}
	v, _ := encoded.Value()
	path, _ := v.([]byte)
	return slices.Clone(path[:len(path)/hopSize*hopSize])
}

func hasHop(path []byte, hop uint64) bool {
	for b := range slices.Chunk(path, hopSize) {
		if binary.BigEndian.Uint64(b) == hop {
			return true
		}
	}
	return false
}

// ExtendForwardPath annotates a parsed message with path, extended by the hops that path does not
// contain yet.
func ExtendForwardPath(m *queue.Message, path []byte, hops ...uint64) {
	for _, hop := range hops {
		if !hasHop(path, hop) {
			path = binary.BigEndian.AppendUint64(path, hop)
		}
	}
	s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true) // Parse has checked it
	start, rest := startWithAnnotation(m.Payload, &s, forwardPath, path, 0)
	m.Payload = append(start, m.Payload[rest:]...)
	m.Size = uint32(len(m.Payload))
}

// CheckForwardPath returns why a queued payload must not be forwarded to the address of a hop, or
// nil.
func CheckForwardPath(payload []byte, hop uint64) *amqp.Error {
	switch path := ForwardPath(payload); {
	case hasHop(path, hop):
		return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: "forwardTo forms a loop: the message has been at that address before"}
	case len(path) >= maxHops*hopSize:
		return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf("the message has been forwarded through %d addresses", maxHops)}
	}
	return nil
}

// AsDurable returns a queued payload with the durable flag.
func AsDurable(payload []byte) []byte {
	var h amqp.Header
	s, _ := amqp.WalkMessage(payload, amqp.DepthMessageAnnotations, true) // Parse has checked it, and the header
	if s.Header.Present() {
		_, _ = h.Decode(payload[s.Header.Start:s.Header.End])
	}
	if h.Durable {
		return payload
	}
	h.Durable = true
	return append(h.Append(nil), payload[s.Header.End:]...)
}

// StateTTL prepares a message for a broker with another clock, and reports whether the message has an
// absolute-expiry-time and a ttl, from which that broker computes its time in transit (QUEUE 14.7). It adds a
// missing ttl, if the remaining time at now fits that field.
func StateTTL(m *queue.Message, now int64) (statesBoth bool) {
	if m.Expires == 0 || m.Lacks&queue.ExpiryFields != 0 || m.Expires-now > math.MaxUint32 {
		return false
	}
	s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true) // Parse has checked it
	if hasTTL, hasTime := statesExpiry(m.Payload, &s); hasTTL || !hasTime {
		return hasTime
	}
	addTTL(m, &s, now)
	return true
}

// StateQueueTTL gives a ttl to a message that expires only because of its queue's settings, if the remaining time at
// now fits that field.
func StateQueueTTL(m *queue.Message, now int64) {
	if m.Expires == 0 || m.Expires-now > math.MaxUint32 {
		return
	}
	s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true) // Parse has checked it
	if hasTTL, hasTime := statesExpiry(m.Payload, &s); !hasTTL && !hasTime {
		addTTL(m, &s, now)
	}
}

func addTTL(m *queue.Message, s *amqp.Sections, now int64) {
	var h amqp.Header
	if s.Header.Present() {
		_, _ = h.Decode(m.Payload[s.Header.Start:s.Header.End])
	}
	h.TTL = amqp.Some(uint32(max(0, m.Expires-now)))
	m.Payload = append(h.Append(nil), m.Payload[s.Header.End:]...)
	m.Size = uint32(len(m.Payload))
}

// NoRoundTrip is the round trip of a forwarded message whose source has not measured one.
const NoRoundTrip = math.MaxUint32

// DeductTransit sets when a forwarded message that has just been parsed expires: after its ttl, less its time in
// transit (QUEUE 14.7). The wall clocks give that time, as the difference between the message's ttl and its
// absolute-expiry-time. It cannot exceed roundTrip, which was measured without them, in milliseconds. If it is
// clearly longer, the clocks differ and nothing is deducted.
func DeductTransit(m *queue.Message, roundTrip int64) {
	if m.Expires == 0 {
		return
	}
	s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true) // Parse has checked it
	ttl, hasTTL := listField(m.Payload, s.Header, fieldTTL).Int()
	if !hasTTL {
		return
	}
	byClocks := m.Arrived + ttl - m.Expires // Parse has chosen the earlier time, so this is not negative
	transit := min(byClocks, max(0, roundTrip))
	if !isNear(transit, byClocks) {
		transit = 0
	}
	m.SetExpiry(m.Arrived+ttl-transit, true)
}
