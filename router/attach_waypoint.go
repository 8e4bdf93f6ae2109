package router

import (
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// refusalOfSource returns why a client cannot receive with the source s from an address that no embedded broker has, or nil (RT A24).
// The receivers of a waypoint share one link to the broker, so a selector would take the others' messages, and a browser would delete
// what it reads.
func (w *waypoints) refusalOfSource(s *amqp.Source, key address.Key) *amqp.Error {
	_, selector, _, _ := queuelink.TopicFilters(s.Filter)
	browses := s.DistributionMode == "copy" && !queuelink.SuggestsTopic(s) // a JMS subscriber asks for copies too
	if selector == "" && !browses {
		return nil
	}
	var request string
	switch cfg := w.r.configFor(key.Text()); {
	case !cfg.changesPhase():
		return nil
	case selector != "":
		request = "a selector"
	case cfg.Distribution == Multicast: // each receiver does get a copy
		return nil
	default:
		request = "browsing"
	}
	return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: fmt.Sprintf(
		"%s is not supported on %q: it is a waypoint, whose receivers share one link to the broker. Use a link route or an embedded queue for this address",
		request, key.Text())}
}

// checkSource returns refusalOfSource, unless the address may yet turn out to be an embedded queue or topic, which would adopt the link:
// the router has no neighbour, and no autolink for the address. The refusal then waits for the link's first message.
func (w *waypoints) checkSource(out *outLink, s *amqp.Source, key address.Key) *amqp.Error {
	refusal := w.refusalOfSource(s, key)
	if a := w.r.table[key]; w.r.opts.Mode == Standalone || len(w.r.open.routers) > 0 || (a != nil && a.refs > 0) {
		return refusal
	}
	out.lateRefusal = refusal
	return nil
}

// refuseLate ends a link that checkSource has let through, unless a queue has adopted it.
func (c *lockedConn) refuseLate(out *outLink, b *batch) {
	if out.direct == nil && !out.closed {
		c.closeOut(out, b)
		c.r.postCall(func(r *core) { r.detachReceiver(out, out.lateRefusal) })
	}
}
