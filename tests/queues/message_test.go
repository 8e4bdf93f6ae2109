package queues

import (
	"fmt"
	"strconv"
	"strings"

	"qdrouter/amqp"
)

// text returns a message with a string body and an empty header and properties.
func text(body string) *amqp.Message {
	return &amqp.Message{Header: &amqp.Header{}, Properties: &amqp.Properties{}, Body: body}
}

// durable returns a durable message with a string body.
func durable(body string) *amqp.Message {
	m := text(body)
	m.Header.Durable = true
	return m
}

// addressed returns a copy of a message with the "to" property set.
func addressed(m *amqp.Message, to string) *amqp.Message {
	clone, properties := *m, amqp.Properties{}
	if m.Properties != nil {
		properties = *m.Properties
	}
	properties.To = amqp.Some(to)
	clone.Properties = &properties
	return &clone
}

// number returns a durable message that has n as its body and as the application property "n".
func number(n int) *amqp.Message {
	m := durable(strconv.Itoa(n))
	m.ApplicationProperties = amqp.Map{{Key: "n", Value: int32(n)}}
	return m
}

// numbered returns the messages number(0) to number(count-1).
func numbered(count int) (messages []*amqp.Message) {
	for n := range count {
		messages = append(messages, number(n))
	}
	return messages
}

// numbers returns the bodies of the messages number(from) to number(to-1).
func numbers(from, to int) (bodies []string) {
	for n := from; n < to; n++ {
		bodies = append(bodies, strconv.Itoa(n))
	}
	return bodies
}

// largeBody returns a body of at least size bytes in which a lost, repeated or misplaced frame shows.
func largeBody(size int) string {
	var b strings.Builder
	for b.Len() < size {
		fmt.Fprintf(&b, "%-255d\n", b.Len())
	}
	return b.String()
}

// body returns the string body of a received message.
func (d *delivery) body() string { return fmt.Sprint(d.message.Body) }

// header returns the header of a received message, with default values if it has none.
func (d *delivery) header() amqp.Header {
	if d.message.Header == nil {
		return amqp.Header{}
	}
	return *d.message.Header
}

func bodies(deliveries []*delivery) (list []string) {
	for _, d := range deliveries {
		list = append(list, d.body())
	}
	return list
}
