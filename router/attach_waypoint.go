package router

import (
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// refusalAtWaypoint returns why a client cannot receive with the source s from an address that no embedded broker has, or nil (RT A24).
// The receivers of a waypoint share one link to the broker, so a selector would take the others' messages, and a browser would delete
// what it reads.
func (r *core) refusalAtWaypoint(s *amqp.Source, key address.Key) *amqp.Error {
	_, selector, _, _ := queuelink.TopicFilters(s.Filter)
	browses := s.DistributionMode == "copy" && !queuelink.SuggestsTopic(s) // a JMS subscriber asks for copies too
	if selector == "" && !browses {
		return nil
	}
	var request string
	switch cfg := r.configFor(key.Text()); {
	case cfg == nil || cfg.IngressPhase == cfg.EgressPhase || r.mayBeEmbedded(key):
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

// mayBeEmbedded reports whether a waypoint may yet turn out to be an embedded queue or topic, which would adopt its links: the router
// still waits for its first neighbour, and has no autolink for the address.
func (r *core) mayBeEmbedded(key address.Key) bool {
	if a := r.table[key]; a != nil && a.refs > 0 {
		return false
	}
	return r.join.isolated || (r.join.holdsSubscribers && len(r.open.routers) == 0)
}
