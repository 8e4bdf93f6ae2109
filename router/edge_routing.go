package router

import (
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/edgeproto"
)

// edgeRouting adds the link routes that an edge router has learned to its own (EDGE 2.12).
type edgeRouting struct {
	LinkRouting
	e *edge
}

var errRouteCutOff = &amqp.Error{Condition: errNoRoute.Condition,
	Description: "the address is link-routed, and the edge router cannot reach its destination through an interior router: attach again later"}

// withLearnedRoutes returns the link routing of a router whose own link routes are in l. e is nil unless it is an edge router.
func (e *edge) withLearnedRoutes(l LinkRouting) LinkRouting {
	if e == nil || l == nil {
		return l
	}
	return edgeRouting{l, e}
}

// Route implements LinkRouting. It asks for a lookup only if the learned routes do not decide, and q.Uplink is set.
func (x edgeRouting) Route(q *LinkQuery) *RoutedLink {
	q.EdgeClient = !q.FromRouter
	d := x.LinkRouting.Route(q)
	if d == nil || d.Ask == "" {
		return d
	}
	switch v := x.e.judge(edgeproto.Question{Address: d.Ask, Sends: q.Attach.Role == amqp.RoleSender}); {
	case v == edgeproto.Routed:
		q.Uplink, q.Said = x.e.active(), SaidRouted
	case q.Uplink != nil && (v == edgeproto.Unknown || v == edgeproto.WasRouted):
		return d
	case x.e.refusesUnanswered(v, q.Attach):
		return &RoutedLink{Refusal: errRouteCutOff}
	default:
		q.Said = SaidPlain
	}
	return x.LinkRouting.Route(q)
}

// Matches implements TemplateRouting, for the router's own link routes.
func (x edgeRouting) Matches(sends bool, name string) (address.Key, bool) {
	if own, ok := x.LinkRouting.(TemplateRouting); ok {
		return own.Matches(sends, name)
	}
	return "", false
}

// judge returns the verdict of the learned routes, except where this router knows better.
func (e *edge) judge(q edgeproto.Question) edgeproto.Verdict {
	v, key := e.learned.Judge(q)
	switch d := e.r.catalog; {
	case key != "" && d.IsTemplateRoute(key) && (queuelink.IsRouterName(q.Address) || d.Lookup(q.Address) != nil):
		return edgeproto.Plain
	case v == edgeproto.Routed && e.routes[key] != nil: // it may be this router's own proxy, which is being deleted
		return edgeproto.WasRouted
	}
	return v
}

// refusesUnanswered reports whether an attach with the verdict v is refused when no lookup decides it. Transactions on embedded
// queues need no uplink, so their coordinator stays available.
func (e *edge) refusesUnanswered(v edgeproto.Verdict, a *amqp.Attach) bool {
	return v != edgeproto.Unknown && v != edgeproto.Plain && v != edgeproto.WasPlain && (a.Coordinator == nil || !e.r.catalog.InUse())
}

// staleRoutePeriod is how long the routes of an earlier uplink are kept. An interior router that has restarted needs time to learn
// them from its neighbours and containers.
const staleRoutePeriod = 30 * time.Second

// startLearning handles the interior router's answer on the tracking link.
func (e *edge) startLearning(a *amqp.Attach) {
	if !a.OfferedCapabilities.HasSymbol(capLinkRoutes) {
		e.learned.Unlisted()
		e.expireStaleRoutes()
	}
}

func (e *edge) expireStaleRoutes() {
	c := e.active()
	e.r.after(staleRoutePeriod, func() {
		if c == e.active() {
			e.learned.DropStale()
		}
	})
}

// learnRoutes applies a report from the active interior router.
func (e *edge) learnRoutes(report routeReport) {
	returned := false
	for key, state := range report.states {
		if returned = e.learned.Set(key, state) || returned; state == edgeproto.RouteExists {
			e.r.linkRoutes.noteDestination()
		}
	}
	first := !report.more && !e.learned.Current()
	if first {
		e.learned.Listed(report.complete)
		e.expireStaleRoutes()
	}
	e.reviewClients(first || returned)
}
