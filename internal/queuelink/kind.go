package queuelink

import "qdrouter/amqp"

// propertyTopic is the link property by which a router tells a broker whether it expects the name
// to be a topic or a queue (QUEUE 3.1).
const propertyTopic amqp.Symbol = "qd.is-topic"

// WithExpectedKind returns the properties of a broker link, extended by whether its router expects
// a topic or a queue.
func WithExpectedKind(properties amqp.Raw, topic bool) amqp.Raw {
	return withProperty(properties, propertyTopic, topic)
}

// ParseExpectedKind reads from link properties whether the router expects a topic or a queue.
// stated is false if the property is missing.
func ParseExpectedKind(properties amqp.Raw) (topic, stated bool) {
	topic, stated = property(properties, propertyTopic).(bool)
	return topic, stated
}
