package client

import (
	"fmt"
	"math"
	"strconv"
	"strings"

	"qdrouter/amqp"
)

// Text returns a message with a string body and an empty header and properties.
func Text(body string) *amqp.Message {
	return &amqp.Message{Header: &amqp.Header{}, Properties: &amqp.Properties{}, Body: body}
}

// Durable returns a durable message with a string body.
func Durable(body string) *amqp.Message {
	m := Text(body)
	m.Header.Durable = true
	return m
}

// Addressed returns a copy of a message with the "to" property set.
func Addressed(m *amqp.Message, to string) *amqp.Message {
	clone, properties := *m, amqp.Properties{}
	if m.Properties != nil {
		properties = *m.Properties
	}
	properties.To = amqp.Some(to)
	clone.Properties = &properties
	return &clone
}

// Number returns a durable message that has n as its body and as the application property "n".
func Number(n int) *amqp.Message {
	m := Durable(strconv.Itoa(n))
	m.ApplicationProperties = amqp.Map{{Key: "n", Value: int32(n)}}
	return m
}

// Numbered returns the messages number(0) to number(count-1).
func Numbered(count int) (messages []*amqp.Message) {
	for n := range count {
		messages = append(messages, Number(n))
	}
	return messages
}

// Numbers returns the bodies of the messages number(from) to number(to-1).
func Numbers(from, to int) (bodies []string) {
	for n := from; n < to; n++ {
		bodies = append(bodies, strconv.Itoa(n))
	}
	return bodies
}

// LargeBody returns a body of at least size bytes in which a lost, repeated or misplaced frame shows.
func LargeBody(size int) string {
	var b strings.Builder
	for b.Len() < size {
		fmt.Fprintf(&b, "%-255d\n", b.Len())
	}
	return b.String()
}

// Body returns the string body of a received message.
func (d *Delivery) Body() string { return fmt.Sprint(d.Message.Body) }

// Header returns the header of a received message, with default values if it has none.
func (d *Delivery) Header() amqp.Header {
	if d.Message.Header == nil {
		return amqp.Header{}
	}
	return *d.Message.Header
}

// Bodies returns the string bodies of received messages.
func Bodies(deliveries []*Delivery) (list []string) {
	for _, d := range deliveries {
		list = append(list, d.Body())
	}
	return list
}

// Durations in milliseconds. A test waits for the short one, and never for an hour.
const (
	ShortDelay = 100
	Hour       = 3_600_000
)

// Annotated returns a durable message with one message annotation.
func Annotated(body string, key amqp.Symbol, value any) *amqp.Message {
	m := Durable(body)
	m.MessageAnnotations = amqp.Map{{Key: key, Value: value}}
	return m
}

// Delayed returns a message with a delivery delay.
func Delayed(body string, milliseconds int64) *amqp.Message {
	return Annotated(body, "x-opt-delivery-delay", milliseconds)
}

// Grouped returns durable messages whose group-id is the first letter of their body.
func Grouped(bodies ...string) (messages []*amqp.Message) {
	for _, body := range bodies {
		m := Durable(body)
		m.Properties.GroupID = amqp.Some(body[:1])
		messages = append(messages, m)
	}
	return messages
}

// Quotes returns durable messages whose property "symbol" is the first letter of their body.
func Quotes(bodies ...string) (messages []*amqp.Message) {
	for _, body := range bodies {
		m := Durable(body)
		m.ApplicationProperties = amqp.Map{{Key: "symbol", Value: body[:1]}}
		messages = append(messages, m)
	}
	return messages
}

// Closing makes a message the last of its group.
func Closing(m *amqp.Message) *amqp.Message {
	m.Properties.GroupSequence = amqp.Some(uint32(math.MaxUint32))
	return m
}

// ExpectDeliveryCount checks the delivery-count in the header of a received message.
func ExpectDeliveryCount(d *Delivery, want uint32) {
	d.Link.T.Helper()
	if got := d.Header().DeliveryCount; got != want {
		d.Link.T.Errorf("message %q has delivery-count %d, want %d", d.Body(), got, want)
	}
}

// ExpectTopics checks that deliveries name the given topics.
func ExpectTopics(got []*Delivery, want ...string) {
	for i, d := range got {
		annotation, _ := d.Message.MessageAnnotations.Get(amqp.Symbol("x-opt-topic"))
		if to := d.Message.Properties.To.V; annotation != want[i] || to != want[i] {
			d.Link.T.Errorf("%q has the topic %v and is to %q, want %q", d.Body(), annotation, to, want[i])
		}
	}
}

// InGroup returns a durable message of a message group.
func InGroup(group, body string) *amqp.Message {
	m := Durable(body)
	m.Properties.GroupID = amqp.Some(group)
	return m
}
