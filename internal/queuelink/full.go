package queuelink

import "qdrouter/amqp"

// propertyFull is a flow property of an anonymous sender's broker link (QUEUE 3.5). From the broker, it means that the shard is at its
// hard limit. From the client's router, it means that every other online shard is.
const propertyFull amqp.Symbol = "qd.full"

var fullProperties amqp.Raw = amqp.AppendValue(nil, amqp.Map{{Key: propertyFull, Value: true}})

// SetFull adds the property qd.full to the link's flows, or removes it. If that is a change, it schedules a flow and reports true.
func SetFull(l *amqp.Link, full bool) (changed bool) {
	if full == (l.FlowProperties != nil) {
		return false
	}
	l.FlowProperties = nil
	if full {
		l.FlowProperties = &fullProperties
	}
	l.FlowDue()
	return true
}

// IsFull reports whether a flow has the property qd.full.
func IsFull(f *amqp.Flow) bool { return Lookup(f.Properties, propertyFull) != nil }
