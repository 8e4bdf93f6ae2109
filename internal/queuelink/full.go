package queuelink

import (
	"slices"

	"qdrouter/amqp"
)

// propertyFull is a flow property of an anonymous sender's broker link (QUEUE 3.5). From the broker, it means that the shard is at its
// hard limit. From the client's router, it means that every other online shard is.
const propertyFull amqp.Symbol = "qd.full"

// propertyStopping is a flow property of a sender's broker link. The client's router stops, and has the only copy of messages (CFG A28c).
const propertyStopping amqp.Symbol = "qd.stopping"

// ReleasedAtLimit is the outcome of limitPolicy release on a link that can be resumed. Its one field tells it from the release of a router
// that lacks memory (QUEUE 9.3). Clients do not get the field.
var ReleasedAtLimit = amqp.Raw{0, 0x53, amqp.CodeReleased, 0xc0, 2, 1, 0x41}

const (
	flagFull = 1 << iota
	flagStopping
)

// flowProperties has the properties for each set of flags.
var flowProperties = []*amqp.Raw{nil, encodeFlags(propertyFull), encodeFlags(propertyStopping), encodeFlags(propertyFull, propertyStopping)}

func encodeFlags(names ...amqp.Symbol) *amqp.Raw {
	m := make(amqp.Map, len(names))
	for i, name := range names {
		m[i].Key, m[i].Value = name, true
	}
	return new(amqp.Raw(amqp.AppendValue(nil, m)))
}

func setFlag(l *amqp.Link, flag int, on bool) (changed bool) {
	flags := max(slices.Index(flowProperties, l.FlowProperties), 0)
	if on == (flags&flag != 0) {
		return false
	}
	l.FlowProperties = flowProperties[flags^flag]
	l.FlowDue()
	return true
}

// SetFull adds the property qd.full to the link's flows, or removes it. If that is a change, it schedules a flow and reports true.
func SetFull(l *amqp.Link, full bool) (changed bool) { return setFlag(l, flagFull, full) }

// SetStopping adds the property qd.stopping to the link's flows.
func SetStopping(l *amqp.Link) { setFlag(l, flagStopping, true) }

// IsStopping reports whether a flow has the property qd.stopping.
func IsStopping(f *amqp.Flow) bool { return Lookup(f.Properties, propertyStopping) != nil }

// IsFull reports whether a flow has the property qd.full.
func IsFull(f *amqp.Flow) bool { return Lookup(f.Properties, propertyFull) != nil }
