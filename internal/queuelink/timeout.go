package queuelink

import (
	"encoding/binary"

	"qdrouter/amqp"
)

// AckTimeout is the condition with which a broker detaches a consumer that has exceeded its queue's
// ackTimeout (QUEUE 3.12).
const AckTimeout amqp.Symbol = "qd:ack-timeout"

const propertyUnread amqp.Symbol = "qd.unread"

// SetUnread gives the flows of a consumer's link the property qd.unread: the total time, in milliseconds, for which
// the consumer's router has not read the client. That time does not count towards the ackTimeout.
func SetUnread(l *amqp.Link, n int64) { SetProperty(l, propertyUnread, n) }

// UnreadOf returns the value of a flow's property qd.unread, or 0.
func UnreadOf(f *amqp.Flow) int64 {
	n, _ := Lookup(f.Properties, propertyUnread).Int()
	return n
}

// StateWaiting returns the state received, with which a router restarts a broker's ackTimeout. It
// means that the delivery waits in its consumer's prefetch buffer behind deliveries from another
// shard, and that the consumer has just processed one of them. n must differ each time, because
// relaying routers drop a repeated state.
func StateWaiting(n uint64) amqp.Raw {
	return binary.BigEndian.AppendUint64([]byte{0, 0x53, amqp.CodeReceived, 0xc0, 11, 2, 0x43, 0x80}, n)
}
