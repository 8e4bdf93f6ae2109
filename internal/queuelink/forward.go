package queuelink

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"qdrouter/amqp"
)

// A queue with forwardTo attaches a broker link itself, and numbers its messages by their sequence numbers (QUEUE 14).

const propertyForward amqp.Symbol = "qd.forward"

// WithForward returns the properties of such a link, or of the answer with which a broker agrees to it. origin is the [HopOf] the
// address to which its messages were sent. In the answer to a consumer, the property says that its queue forwards.
func WithForward(properties amqp.Raw, origin uint64) amqp.Raw {
	return withProperty(properties, propertyForward, origin)
}

// ParseForward reads the result of [WithForward].
func ParseForward(properties amqp.Raw) (origin uint64, ok bool) {
	origin, ok = property(properties, propertyForward).(uint64)
	return origin, ok
}

// ErrForwards returns the refusal of a consumer whose queue forwards at each of its shards.
func ErrForwards(queue string) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: fmt.Sprintf(
		"%q forwards its messages, and takes no consumers: receive from the address in its forwardTo", queue)}
}

// HopOf returns what stands for an address in the path of a forwarded message.
func HopOf(address string) uint64 {
	sum := sha256.Sum256([]byte(address))
	return binary.BigEndian.Uint64(sum[:])
}

// AppendForwardTag appends the delivery tag of a forwarded message. position counts the link's deliveries, so that a gap shows.
func AppendForwardTag(b []byte, position uint16, number uint64) []byte {
	return binary.AppendUvarint(binary.BigEndian.AppendUint16(b, position), number)
}

// ParseForwardTag reads the result of [AppendForwardTag]. The number is 0 if the tag is malformed.
func ParseForwardTag(tag []byte) (position uint16, number uint64) {
	if len(tag) < 3 {
		return 0, 0
	}
	number, _ = binary.Uvarint(tag[2:])
	return binary.BigEndian.Uint16(tag), number
}

// RefusesForNow reports whether the rejection of a forwarded message is due to the state of its target or path, and not to the message.
// err may be nil.
func RefusesForNow(err *amqp.Error) bool {
	return err != nil && slices.Contains([]amqp.Symbol{
		amqp.ErrCondResourceLimitExceeded, amqp.ErrCondInternalError, amqp.ErrCondNotFound, amqp.ErrCondResourceDeleted,
		amqp.ErrCondNotImplemented, Unavailable, SendInDoubt,
	}, err.Condition)
}

// A Destination is a broker's question where to forward to, with its router's answer.
type Destination struct {
	Name string
	Last Host // where the latest messages went; may be ""

	Hosts    []Host // the embedded brokers that take messages for the name now
	External bool   // the name leads to an external broker instead
	Witness  Host   // who can say which of those messages have arrived; "" = nobody yet
	Why      string // is either of them missing
	Unknown  bool   // no embedded broker has the name
}
