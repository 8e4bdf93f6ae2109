package rawpeer

import (
	"fmt"

	"qdrouter/amqp"
)

// Message encodes a message with a text body.
func Message(body string) []byte {
	return (&amqp.Message{Body: body}).Append(nil)
}

// MessageTo encodes a message with a "to" address and a text body.
func MessageTo(to, body string) []byte {
	return (&amqp.Message{Properties: &amqp.Properties{To: amqp.Some(to)}, Body: body}).Append(nil)
}

// Numbered encodes n messages with the bodies "0", "1" and so on.
func Numbered(n int) [][]byte {
	list := make([][]byte, n)
	for i := range list {
		list[i] = Message(fmt.Sprint(i))
	}
	return list
}

// Numbers returns the bodies of n [Numbered] messages, starting at first.
func Numbers(first, n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprint(first + i)
	}
	return list
}

// DataMessage encodes a message with a data section of n bytes.
func DataMessage(n int) []byte {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(i * 31)
	}
	return (&amqp.Message{Body: b, BodyKind: amqp.BodyData}).Append(nil)
}
