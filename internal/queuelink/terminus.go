package queuelink

import (
	"qdrouter/amqp"
	"qdrouter/internal/selector"
)

// SplitFilters returns the filter that a queue applies from a source's filter set, as a set of its
// own, and the text of that selector. A queue applies one selector and nothing else; others reports
// whether the set had more.
func SplitFilters(set amqp.Raw) (applied amqp.Raw, text string, others bool) {
	if set.IsNull() {
		return nil, "", false
	}
	v, _ := set.Value()
	all, _ := v.(amqp.Map)
	for _, e := range all {
		filter, _ := e.Value.(amqp.Described)
		s, isText := filter.Value.(string)
		isSelector := filter.Descriptor == any(selector.Filter) || filter.Descriptor == any(selector.FilterCode)
		if isText && isSelector && applied == nil {
			applied, text = amqp.AppendValue(nil, amqp.Map{e}), s
		} else if e.Value != nil {
			others = true
		}
	}
	return applied, text, others
}

// SelectorFilter returns a filter set with one selector, in the form of JMS.
func SelectorFilter(text string) amqp.Raw {
	return amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("jms-selector"), Value: amqp.Described{Descriptor: selector.FilterCode, Value: text}}})
}

// SourceInForce returns the parts of a requested source that a queue honours (AMQP 1.0 part 3
// §3.5.3). The terminus ends with its link, whatever the durability of the queue and its messages.
func SourceInForce(asked *amqp.Source) *amqp.Source {
	s := &amqp.Source{
		Address: asked.Address, ExpiryPolicy: amqp.ExpiryLinkDetach, Dynamic: asked.Dynamic,
		DistributionMode: "move", DefaultOutcome: asked.DefaultOutcome,
		Outcomes:     keepSymbols(asked.Outcomes, "amqp:accepted:list", "amqp:rejected:list", "amqp:released:list", "amqp:modified:list"),
		Capabilities: capabilitiesInForce(asked.Capabilities, asked.Dynamic),
	}
	if asked.Dynamic {
		s.DynamicNodeProperties = NodeProperties(asked.DynamicNodeProperties, amqp.CodeDeleteOnClose)
	}
	if asked.DistributionMode == "copy" {
		s.DistributionMode = "copy"
	}
	s.Filter, _, _ = SplitFilters(asked.Filter)
	return s
}

// TargetInForce returns the parts of a requested target that a queue honours (AMQP 1.0 part 3
// §3.5.4).
func TargetInForce(asked *amqp.Target) *amqp.Target {
	t := &amqp.Target{
		Address: asked.Address, ExpiryPolicy: amqp.ExpiryLinkDetach, Dynamic: asked.Dynamic,
		Capabilities: capabilitiesInForce(asked.Capabilities, asked.Dynamic),
	}
	if asked.Dynamic {
		t.DynamicNodeProperties = NodeProperties(asked.DynamicNodeProperties, amqp.CodeDeleteOnClose)
	}
	return t
}

// NodeProperties returns the dynamic-node-properties for an attach response, or nil if asked is
// null. They contain only the node's lifetime policy, whose descriptor is lifetime.
func NodeProperties(asked amqp.Raw, lifetime uint64) amqp.Raw {
	if asked.IsNull() {
		return nil
	}
	return amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("lifetime-policy"), Value: amqp.Described{Descriptor: lifetime, Value: amqp.List{}}}})
}

func capabilitiesInForce(asked amqp.Raw, dynamic bool) amqp.Raw {
	if dynamic {
		return keepSymbols(asked, "queue", "temporary-queue")
	}
	return keepSymbols(asked, "queue")
}

// keepSymbols returns the supported symbols that were asked for, or nil.
func keepSymbols(asked amqp.Raw, supported ...amqp.Symbol) amqp.Raw {
	var kept []amqp.Symbol
	for _, s := range supported {
		if asked.HasSymbol(s) {
			kept = append(kept, s)
		}
	}
	if kept == nil {
		return nil
	}
	return amqp.AppendValue(nil, kept)
}

// Unavailable is the condition with which a broker refuses or ends a broker link for a temporary
// reason: the queue is not declared yet, is live at another site, or has lost its store. The
// client's router keeps its link and tries again.
const Unavailable amqp.Symbol = "qd:queue-unavailable"

// Waypoint is the link capability of the autolinks that a router attaches to its own broker for
// message-routed traffic. They do not count as producers or consumers.
const Waypoint amqp.Symbol = "qd.queue-waypoint"

// The link properties of a broker's attach.
const (
	propertyHost     amqp.Symbol = "qd.broker"
	propertyPosition amqp.Symbol = "qd.journal"
)

// Properties returns the properties of an attach that a broker sends to its router. position is nil
// except on a control link.
func Properties(host Host, position Position) amqp.Raw {
	m := amqp.Map{{Key: propertyHost, Value: string(host)}}
	if position != nil {
		m = append(m, amqp.MapEntry{Key: propertyPosition, Value: []byte(position)})
	}
	return amqp.AppendValue(nil, m)
}

// ParseProperties reads a broker's identity and its position in its commit journal from the
// properties of its attach. The host is empty when the peer is not an embedded broker.
func ParseProperties(properties amqp.Raw) (Host, Position) {
	if properties.IsNull() {
		return "", nil
	}
	v, _ := properties.Value()
	m, _ := v.(amqp.Map)
	h, _ := m.Get(propertyHost)
	p, _ := m.Get(propertyPosition)
	host, _ := h.(string)
	position, _ := p.([]byte)
	return Host(host), position
}
