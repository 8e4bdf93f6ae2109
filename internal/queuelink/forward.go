package queuelink

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"

	"qdrouter/amqp"
)

// A queue with forwardTo attaches a broker link itself, and numbers its messages by their sequence
// numbers (QUEUE 14).

const propertyForward amqp.Symbol = "qd.forward"

// WithForward adds the property that marks the link of a queue with forwardTo. The target's broker
// has it in its attach response to agree, with a number that changes if the target is replaced. origin is the [HopOf] the address to which the source
// queue's messages were sent. In the response to a consumer, the property means that the consumer's
// queue forwards its messages.
func WithForward(properties amqp.Raw, origin uint64) amqp.Raw {
	return withProperty(properties, propertyForward, origin)
}

// ParseForward reads the link property that marks the link of a queue with forwardTo; see
// [WithForward].
func ParseForward(properties amqp.Raw) (origin uint64, ok bool) {
	origin, ok = property(properties, propertyForward).(uint64)
	return origin, ok
}

// forwardLinkPrefix starts the name of a link on which a queue with forwardTo sends to its own router.
const forwardLinkPrefix = "qdforward."

// ForwardLinkName returns the name of a link on which a queue forwards its messages. unique must
// contain no slash. Only the queue's own router sees that name.
func ForwardLinkName(unique, queue string) string { return forwardLinkPrefix + unique + "/" + queue }

// WithoutForwardingQueue returns a link's name without the queue of [ForwardLinkName], for a link route to pass on.
func WithoutForwardingQueue(linkName string) string {
	if strings.HasPrefix(linkName, forwardLinkPrefix) {
		linkName, _, _ = strings.Cut(linkName, "/")
	}
	return linkName
}

// ForwardingQueue returns the queue in a result of [ForwardLinkName], or "" for any other name.
func ForwardingQueue(linkName string) (queue string) {
	if strings.HasPrefix(linkName, forwardLinkPrefix) {
		_, queue, _ = strings.Cut(linkName, "/")
	}
	return queue
}

// ErrForwards returns the refusal of a consumer whose queue forwards at each of its shards.
func ErrForwards(queue string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(
		"%q forwards its messages, and takes no consumers: receive from the address in its forwardTo", queue)}
}

// HopOf returns the hash that represents an address in the path of a forwarded message, which is
// used to detect loops.
func HopOf(address string) uint64 {
	sum := sha256.Sum256([]byte(address))
	return binary.BigEndian.Uint64(sum[:])
}

// AppendForwardTag appends the delivery tag of a forwarded message. position counts the link's
// deliveries, so that a gap shows.
func AppendForwardTag(b []byte, position uint16, m Stamped) []byte {
	return m.Append(binary.BigEndian.AppendUint16(b, position))
}

// ParseForwardTag reads a forwarded message's sequence number, stamp and position on its link from
// its delivery tag. The number is 0 if the tag is malformed.
func ParseForwardTag(tag []byte) (position uint16, m Stamped) {
	if len(tag) < 3 {
		return 0, Stamped{}
	}
	return binary.BigEndian.Uint16(tag), ParseStamped(tag[2:])
}

// AppendLinkAge appends to the result of [AppendForwardTag] for m how many milliseconds ago the source
// received the attach response of its link (QUEUE 14.7).
func AppendLinkAge(tag []byte, m Stamped, age uint32) []byte {
	omitted := stampSize - len(m.Stamp.Append(make([]byte, 0, stampSize)))
	return binary.BigEndian.AppendUint32(append(tag, make([]byte, omitted)...), age)
}

// ParseLinkAge reads the age of [AppendLinkAge] from a delivery tag. ok is false if the tag has none.
func ParseLinkAge(tag []byte) (age uint32, ok bool) {
	if len(tag) < 3 {
		return 0, false
	}
	_, n := binary.Uvarint(tag[2:])
	if at := 2 + n + stampSize; n > 0 && len(tag) >= at+4 {
		return binary.BigEndian.Uint32(tag[at:]), true
	}
	return 0, false
}

// RefusesForNow reports whether the rejection of a forwarded message is due to the state of its
// target or path, and not to the message. err may be nil.
func RefusesForNow(err *amqp.Error) bool {
	return err != nil && slices.Contains([]amqp.Symbol{
		amqp.ErrCondResourceLimitExceeded, amqp.ErrCondInternalError, amqp.ErrCondNotFound, amqp.ErrCondResourceDeleted,
		amqp.ErrCondNotImplemented, Unavailable, SendInDoubt,
	}, err.Condition)
}

// A Destination is a lookup of a forwardTo target. The broker sets Name and Last, and its router
// fills in the other fields.
type Destination struct {
	Name string
	Last Host // the broker to which the last link led; may be ""

	Hosts    []Host // the embedded brokers that take messages for the name now
	External bool   // the name leads to an external broker instead
	Witness  Host   // the broker that can say which messages have arrived at Last; "" = none yet
	// Why is the reason to report if there is no destination, or if no broker can say which
	// messages have arrived at Last.
	Why string
	// Refusal is why the interior router has refused this edge router's link for an external
	// target, or "".
	Refusal string
	Unknown bool // no embedded broker has the name
}
