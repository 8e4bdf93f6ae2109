package queuelink

import "qdrouter/amqp"

// propertyTopic is the link property by which a broker link states whether its router takes the name for a topic (QUEUE 3.1).
const propertyTopic amqp.Symbol = "qd.is-topic"

// WithExpectedKind returns the properties of a broker link with that statement added.
func WithExpectedKind(properties amqp.Raw, topic bool) amqp.Raw {
	v, _ := properties.Value()
	m, _ := v.(amqp.Map)
	return amqp.AppendValue(nil, append(m, amqp.MapEntry{Key: propertyTopic, Value: topic}))
}

// ParseExpectedKind reads the statement. stated is false if the link makes none.
func ParseExpectedKind(properties amqp.Raw) (topic, stated bool) {
	v, _ := properties.Value()
	m, _ := v.(amqp.Map)
	v, _ = m.Get(propertyTopic)
	topic, stated = v.(bool)
	return topic, stated
}
