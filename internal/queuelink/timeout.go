package queuelink

import (
	"encoding/binary"

	"qdrouter/amqp"
)

// AckTimeout is the condition with which a broker detaches a consumer that has exceeded its queue's
// ackTimeout (QUEUE 3.12).
const AckTimeout amqp.Symbol = "qd:ack-timeout"

// StateWaiting returns the state received, with which a router restarts a broker's ackTimeout. It
// means that the delivery waits in its consumer's prefetch buffer behind deliveries from another
// shard, and that the consumer has just processed one of them. n must differ each time, because
// relaying routers drop a repeated state.
func StateWaiting(n uint64) amqp.Raw {
	return binary.BigEndian.AppendUint64([]byte{0, 0x53, amqp.CodeReceived, 0xc0, 11, 2, 0x43, 0x80}, n)
}
