package queuelink

import (
	"slices"

	"qdrouter/amqp"
)

// propertyFull is a flow property of an anonymous sender's broker link (QUEUE 3.5). From the
// broker, it means that the shard is at its hard limit. From the client's router, it means that
// every other online shard is.
const propertyFull amqp.Symbol = "qd.full"

// propertyStopping is a flow property of a sender's broker link. It means that the client's router
// is stopping and has the only copy of some messages, so the broker should accept them beyond the
// queue's limits (CFG A28c).
const propertyStopping amqp.Symbol = "qd.stopping"

// ReleasedAtLimit is the outcome of limitPolicy release on a link that can be resumed. Its one
// field tells it from the release of a router that lacks memory (QUEUE 9.3). Clients do not get the
// field. The encoding equals [StateClientReleased], which occurs only on consumers' links.
var ReleasedAtLimit = amqp.Raw{0, 0x53, amqp.CodeReleased, 0xc0, 2, 1, 0x41}

// ReleasedWithoutRoute is the outcome with which a router releases a message that it could give to no
// consumer (QUEUE 12.4a). Only a qdrouter gets its one field.
var ReleasedWithoutRoute = amqp.Raw{0, 0x53, amqp.CodeReleased, 0xc0, 2, 1, 0x42}

// More flow properties of a sender's broker link.
const (
	propertyWindow amqp.Symbol = "qd.window" // the credit that the sender needs to fill its path (QUEUE 3.18)
	propertyLeft   amqp.Symbol = "qd.left"   // the sender has closed, and may continue on another connection (RT F90)
)

// MaxWindow bounds the credit that a sender may request from a broker with qd.window, so that the
// set of its enqueued messages in flight ([Numbers]) fits into half a default frame.
const MaxWindow = 1 << 13

// SetProperty gives the link's flows a property, or with nil removes it, and schedules a flow.
func SetProperty(l *amqp.Link, name amqp.Symbol, value any) {
	var all amqp.Map
	if l.FlowProperties != nil {
		decoded, _ := l.FlowProperties.Value()
		all = slices.DeleteFunc(decoded.(amqp.Map), func(e amqp.MapEntry) bool { return e.Key == name })
	}
	if value != nil {
		all = append(all, amqp.MapEntry{Key: name, Value: value})
	}
	l.FlowProperties = nil
	if len(all) > 0 {
		l.FlowProperties = new(amqp.Raw(amqp.AppendValue(nil, all)))
	}
	l.FlowDue()
}

func setFlag(l *amqp.Link, name amqp.Symbol, on bool) (changed bool) {
	changed = on != (l.FlowProperties != nil && Lookup(*l.FlowProperties, name) != nil)
	if changed && on {
		SetProperty(l, name, true)
	} else if changed {
		SetProperty(l, name, nil)
	}
	return changed
}

// SetWindow gives the link's flows the property qd.window, the credit that the sender needs to fill
// its path.
func SetWindow(l *amqp.Link, credit uint32) { SetProperty(l, propertyWindow, int32(credit)) }

// WindowOf returns the credit that a sender requests in the flow property qd.window, or 0.
func WindowOf(f *amqp.Flow) uint32 {
	n, _ := Lookup(f.Properties, propertyWindow).Int()
	return uint32(min(max(n, 0), MaxWindow))
}

// SetLeft adds the property qd.left to the link's flows, which says that the sender has closed.
func SetLeft(l *amqp.Link) { setFlag(l, propertyLeft, true) }

// HasLeft reports whether a flow says that the sender has closed (qd.left).
func HasLeft(f *amqp.Flow) bool { return Lookup(f.Properties, propertyLeft) != nil }

// SetFull adds the property qd.full, which reports a queue at its hard limit, to the link's flows,
// or removes it. If that is a change, it schedules a flow and reports true.
func SetFull(l *amqp.Link, full bool) (changed bool) { return setFlag(l, propertyFull, full) }

// SetStopping adds the property qd.stopping to the link's flows, which says that the client's
// router is stopping.
func SetStopping(l *amqp.Link) { setFlag(l, propertyStopping, true) }

// IsStopping reports whether a flow says that the client's router is stopping (qd.stopping).
func IsStopping(f *amqp.Flow) bool { return Lookup(f.Properties, propertyStopping) != nil }

// IsFull reports whether a flow has the property qd.full, which reports a queue at its hard limit.
func IsFull(f *amqp.Flow) bool { return Lookup(f.Properties, propertyFull) != nil }

// propertyMulticast is a property of the flows on an edge router's proxy link, and of its attach. True
// says that the link's address is multicast, and false that it must not become multicast (RT F6a).
const propertyMulticast amqp.Symbol = "qd.multicast"

// MulticastProperties returns the properties of an attach that has only qd.multicast.
func MulticastProperties(multicast bool) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Map{{Key: propertyMulticast, Value: multicast}})
}

// SetMulticast gives the link's flows the property qd.multicast, or removes it unless isStated is
// set. If that is a change, it schedules a flow.
func SetMulticast(l *amqp.Link, multicast, isStated bool) {
	var present amqp.Raw
	if l.FlowProperties != nil {
		present = *l.FlowProperties
	}
	switch was, wasStated := MulticastOf(present); {
	case isStated && (!wasStated || was != multicast):
		SetProperty(l, propertyMulticast, multicast)
	case wasStated && !isStated:
		SetProperty(l, propertyMulticast, nil)
	}
}

// MulticastOf returns the value of qd.multicast in the properties of a flow or attach, if they have it.
func MulticastOf(properties amqp.Raw) (multicast, isStated bool) {
	if len(properties) == 0 {
		return false, false
	}
	value, _ := Lookup(properties, propertyMulticast).Value()
	multicast, isStated = value.(bool)
	return multicast, isStated
}
