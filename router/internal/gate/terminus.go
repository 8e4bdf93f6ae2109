package gate

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A Terminus is the end of a link that is at the router: the target of a peer's sender, the source
// of its receiver.
type Terminus struct {
	Address      string
	Dynamic      bool
	Capabilities []amqp.Symbol
}

// TerminusOf returns the router's terminus in a peer's attach, or the zero value if the attach has
// none.
func TerminusOf(a *amqp.Attach) (t Terminus) {
	switch {
	case a.Role == amqp.RoleReceiver && a.Source != nil:
		return Terminus{a.Source.Address.V, a.Source.Dynamic, a.Source.Capabilities.Symbols()}
	case a.Role == amqp.RoleSender && a.Target != nil:
		return Terminus{a.Target.Address.V, a.Target.Dynamic, a.Target.Capabilities.Symbols()}
	}
	return t
}

// CapWaypoint is the capability of the links of a waypoint, an intermediate node such as a broker
// through which an address's messages pass. It may have a phase as a suffix (RT E37).
const CapWaypoint = "qd.waypoint"

// CapFallback marks a link as a fallback link (RT E38). Such a receiver takes the messages that
// have no consumer, and such a sender returns them to the address later.
const CapFallback amqp.Symbol = "qd.fallback"

// DynamicAddress returns the address by which a link with a dynamic terminus asks to be
// link-routed, or "". The address must be the first of the dynamic node properties (RT E35).
func DynamicAddress(a *amqp.Attach) string {
	var properties amqp.Raw
	if s := a.Source; a.Role == amqp.RoleReceiver && s != nil && s.Dynamic {
		properties = s.DynamicNodeProperties
	} else if t := a.Target; a.Role == amqp.RoleSender && t != nil && t.Dynamic {
		properties = t.DynamicNodeProperties
	}
	it, err := amqp.IterMap(properties)
	if err != nil {
		return ""
	}
	key, value, _ := it.Next()
	if name, _ := key.Text(); string(name) != "x-opt-qd.address" {
		return ""
	}
	address, _ := value.Text()
	return string(address)
}

// RequestedAddress returns the address that an attach asks for, as the peer wrote it. That is the
// queue of a broker link, the address by which a dynamic terminus asks to be link-routed, and
// [queuelink.AnyTopic] for a receiver without a source.
func RequestedAddress(a *amqp.Attach) string {
	t := TerminusOf(a)
	switch to, isBrokerLink := queuelink.ParseAddress(t.Address); {
	case a.Role == amqp.RoleReceiver && a.Source == nil:
		return queuelink.AnyTopic
	case t.Dynamic:
		return DynamicAddress(a)
	case isBrokerLink:
		return to.Queue
	}
	return t.Address
}

// InvalidAddress returns the refusal for an error of [address.Parse].
func InvalidAddress(err error) *amqp.Error {
	return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: err.Error()}
}

// isDirectoryAddress reports whether an address is reserved for routers' own use: for their links
// to brokers, or for advertising brokers and queues.
func isDirectoryAddress(text string) bool {
	return queuelink.Reserved(text) || queuelink.IsRecord(text)
}
