package router

import (
	"iter"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/edgeproto"
	"qdrouter/router/internal/gate"
)

// edgeRouting is the LinkRouting of an edge router. It combines the router's own link routes with
// the routes learned from the interior router (EDGE 2.12).
type edgeRouting struct {
	LinkRouting
	e *edge
}

var errRouteCutOff = &amqp.Error{Condition: errNoRoute.Condition,
	Description: "the address is link-routed, and the edge router cannot reach its destination through an interior router: attach again later"}

// withLearnedRoutes returns the link routing of a router whose own link routes are in l. e is nil
// unless it is an edge router.
func (e *edge) withLearnedRoutes(l LinkRouting) LinkRouting {
	if e == nil || l == nil {
		return l
	}
	return edgeRouting{l, e}
}

// Route implements LinkRouting. It asks for a lookup only if the learned routes do not decide, and
// q.Uplink is set.
func (x edgeRouting) Route(q *LinkQuery) *RoutedLink {
	q.EdgeClient = !q.FromRouter
	d := x.LinkRouting.Route(q)
	if d == nil || d.Ask == "" {
		return d
	}
	switch v := x.e.judge(edgeproto.Question{Address: d.Ask, Sends: q.Attach.Role == amqp.RoleSender}); {
	case v == edgeproto.Routed:
		q.Uplink = x.e.active()
		q.Said = SaidRouted
	case q.Uplink != nil && (v == edgeproto.Unknown || v == edgeproto.WasRouted):
		return d
	case x.e.refusesUnanswered(v, q.Attach):
		return &RoutedLink{Refusal: errRouteCutOff}
	default:
		q.Said = SaidPlain
	}
	return x.LinkRouting.Route(q)
}

// judge returns whether an address is link-routed, according to the routes that interior routers
// have reported. It ignores a queue template's route for a name that the directory serves, and
// distrusts a route that this edge router itself has created at the interior router.
func (e *edge) judge(q edgeproto.Question) edgeproto.Verdict {
	v, key := e.learned.Judge(q)
	switch d := e.core.catalog; {
	case key != "" && d.IsTemplateRoute(key) && (queuelink.IsRouterName(q.Address) || d.Lookup(q.Address) != nil):
		return edgeproto.Plain
	case v == edgeproto.Routed && e.routes[key] != nil: // the route may be this router's own proxy, which is being deleted
		return edgeproto.WasRouted
	}
	return v
}

// refusesUnanswered reports whether an attach is refused when the interior router cannot say
// whether it is link-routed. It is refused if the verdict v says that a link route matches it or
// did so earlier, but not if v is Unknown. Transactions on embedded queues need no uplink, so their
// coordinator stays available.
func (e *edge) refusesUnanswered(v edgeproto.Verdict, a *amqp.Attach) bool {
	mayBeRouted := v != edgeproto.Unknown && v != edgeproto.Plain && v != edgeproto.WasPlain
	return mayBeRouted && (a.Coordinator == nil || !e.core.catalog.InUse())
}

// staleRoutePeriod is how long the routes of an earlier uplink are kept. An interior router that
// has restarted needs time to learn them from its neighbours and containers.
const staleRoutePeriod = 30 * time.Second

// startLearning checks whether the interior router's attach of the tracking link offers reports of
// link routes. If not, it lets the routes learned from earlier uplinks expire.
func (e *edge) startLearning(a *amqp.Attach) {
	if !a.OfferedCapabilities.HasSymbol(capLinkRoutes) {
		e.learned.Unlisted()
		e.expireStaleRoutes()
	}
}

func (e *edge) expireStaleRoutes() {
	c := e.active()
	e.core.after(staleRoutePeriod, func() {
		if c == e.active() {
			e.learned.DropStale()
		}
	})
}

// learnRoutes applies a report of the network's link routes from the active interior router.
func (e *edge) learnRoutes(report routeReport) {
	returned := false
	for key, state := range report.states {
		returned = e.learned.Set(key, state) || returned
		if state == edgeproto.RouteExists {
			e.core.linkRoutes.noteDestination()
		}
	}
	first := !report.more && !e.learned.Current()
	if first {
		e.learned.Listed(report.complete)
		e.expireStaleRoutes()
	}
	e.reviewClients(first || returned)
}

// A link of a local client may match a link route elsewhere in the network. If the learned routes
// do not decide that, the edge router asks the interior router before it answers the attach
// (IR 6.6).

// Timeouts for address lookups and for link route management requests. Conn.withRoundTrips extends
// them.
const (
	lookupTimeout       = 3 * time.Second
	routeRequestTimeout = 10 * time.Second
)

// A pendingAttach is a client's link that waits for the interior router to say whether it is
// link-routed. Frames that the client sends in the meantime are kept (EDGE 2.2).
type pendingAttach struct {
	core      *core
	l         *link
	attach    *amqp.Attach
	permit    gate.Permit
	question  edgeproto.Question
	cancelled bool
}

// lookupUplink returns the connection on which the interior router is asked about the links of c,
// or nil if it is not asked (EDGE 2.1).
func (e *edge) lookupUplink(c *Conn) *Conn {
	if e == nil || c.opts.Role == RoleEdge || !e.lookups.ready() {
		return nil
	}
	return e.active()
}

// startLookup asks the interior router whether a link to address is link-routed. The attach is
// answered when the reply arrives.
func (e *edge) startLookup(l *link, a *amqp.Attach, p gate.Permit, address string) {
	x := &pendingAttach{core: e.core, l: l, attach: a.Clone(), permit: p, question: edgeproto.Question{Address: address, Sends: l.in != nil}}
	l.own = &Link{core: e.core, owner: x, link: l}
	e.lookups.call(e.newLookup(x.question, lookupTimeout, x.resume))
}

// newLookup returns a request that asks the interior router q. The answer is recorded in e.learned
// before onReply is called.
func (e *edge) newLookup(q edgeproto.Question, timeout time.Duration, onReply func(*amqp.Message)) *rpcCall {
	return &rpcCall{timeout: timeout, encode: func(replyTo, id string) []byte {
		request := lookupRequest{replyTo: replyTo, id: id, address: q.Address, sends: q.Sends}
		return request.encode()
	}, onReply: func(m *amqp.Message) {
		if m != nil {
			known, _ := decodeLookupReply(m)
			e.learned.Answered(q, known)
			if known {
				e.core.linkRoutes.noteDestination()
			}
		}
		onReply(m)
	}}
}

// resume continues the attach with m, the reply to the lookup. It refuses the link if a link route
// matches but has no destination. If m is nil, the link is handled as if there were no uplink.
func (x *pendingAttach) resume(m *amqp.Message) {
	if x.cancelled {
		return
	}
	known, served := false, false
	if m != nil {
		known, served = decodeLookupReply(m)
	}
	co, l := x.core, x.l
	l.own = nil
	said := SaidPlain
	if served {
		said = SaidRouted
	}
	switch {
	case (m == nil || co.edge.learned.Doubts(x.question)) && co.edge.refusesUnanswered(co.edge.judge(x.question), x.attach):
		co.refuseAttach(l, x.attach, errRouteCutOff, "")
	case known && !served:
		co.refuseAttach(l, x.attach, errNoRoute, "")
	case !co.routed.attach(l, x.attach, x.permit, said):
		if m != nil {
			co.edge.answeredPlain = x.question
		}
		co.attachEndpoint(l, x.attach, x.permit)
		co.edge.answeredPlain = edgeproto.Question{}
	}
	co.scheduleFlush(l.conn)
}

// Attached implements LinkOwner.
func (x *pendingAttach) Attached(*amqp.Attach) {}

// Detached implements LinkOwner. The client has given up, and its attach must be answered before
// its detach.
func (x *pendingAttach) Detached(bool, *amqp.Error) {
	x.cancelled = true
	lc := x.l.conn.lock()
	if !lc.dead && !x.l.amqp.Session.Ended() {
		x.core.sendRefusal(lc, x.l, x.attach, nil)
	}
	lc.unlock()
	x.core.scheduleFlush(x.l.conn)
}

// Lost implements LinkOwner.
func (x *pendingAttach) Lost(bool) { x.cancelled = true }

// Local clients do not wait for an interior router that is absent or silent, so their links may be
// bound to an address that is link-routed. They get a proxy link only once the address is confirmed
// as plain, and are detached otherwise (EDGE 2.13). The interior router would link-route the proxy
// link, without the clients' selectors and subscriptions.

// An addressSide stands for the clients that send to an address, or for those that receive from it.
type addressSide struct {
	a     *addressEntry
	sends bool
}

func (s addressSide) question() edgeproto.Question {
	return edgeproto.Question{Address: s.a.key.Text(), Sends: s.sends}
}

func (s addressSide) confirmed() *bool {
	if s.sends {
		return &s.a.tracking.sendersConfirmed
	}
	return &s.a.tracking.receiversConfirmed
}

// clients yields the clients' links on this side of the address, to which a link route could have
// applied.
func (s addressSide) clients() iter.Seq[*link] {
	return func(yield func(*link) bool) {
		visit := func(l *link) bool { return l.hasOwner() || !l.conn.servesClients() || yield(l) }
		if !s.sends {
			for i := range s.a.outs.len() {
				if !visit(&s.a.outs.at(i).link) {
					return
				}
			}
			return
		}
		for in := range s.a.ins {
			if !visit(&in.link) {
				return
			}
		}
	}
}

// needsConfirmation reports whether s has clients, and its address could be link-routed at the
// interior router.
func (e *edge) needsConfirmation(s addressSide) bool {
	text := s.a.key.Text()
	if e.core.routed.routing == nil || strings.HasPrefix(text, "_") || strings.HasPrefix(text, address.Temporary) || e.core.catalog.Lookup(text) != nil {
		return false
	}
	for range s.clients() {
		return true
	}
	return false
}

// confirmTimeout is the time after which an unanswered lookup for attached clients is repeated. It
// is long, because a late answer is still needed.
const confirmTimeout = time.Minute

// confirm reports whether the edge router may attach a link to the interior router for the clients
// s, which requires that their address is not link-routed. After a false result a check is in
// progress, at whose end the address's links are updated.
func (e *edge) confirm(s addressSide) bool {
	if *s.confirmed() || !e.needsConfirmation(s) {
		return true
	}
	if _, busy := e.checks[s]; busy {
		return false
	}
	q := s.question()
	switch {
	case q == e.answeredPlain || e.judge(q) == edgeproto.Plain:
		*s.confirmed() = true
		return true
	case e.lookups.refused:
		return true
	}
	e.checks[s] = e.newLookup(q, confirmTimeout, func(m *amqp.Message) {
		if m != nil {
			if known, _ := decodeLookupReply(m); known {
				e.detachMisrouted(s)
				return
			}
			*s.confirmed() = true
		}
		e.endCheck(s)
	})
	e.lookups.call(e.checks[s])
	return false
}

// endCheck ends the check of whether the address of s is link-routed. It updates the address's
// proxy links in a later core event, because the uplink may be in the middle of a failover.
func (e *edge) endCheck(s addressSide) {
	delete(e.checks, s)
	e.core.postCall(func(co *core) { co.updateEdgeProxies(s.a) })
}

// reviewClients applies newly learned routes to the attached clients, and detaches the clients
// whose address is link-routed. It skips a proxy link that the interior router had attached before
// it reported the route: that is an ordinary link, which the interior router detaches if necessary
// (RT L37).
//
// If all is set, no proxy link is skipped. This is for a route that has returned with its broker,
// and for the first report on an uplink, which does not show whether the route or the link came
// first.
func (e *edge) reviewClients(all bool) {
	for s, lookup := range e.checks {
		if lookup != nil && e.judge(s.question()) == edgeproto.Plain {
			lookup.finish(nil)
		}
	}
	for a, p := range e.proxies {
		for _, l := range [...]*proxyLink{&p.receiver, &p.sender} {
			s := addressSide{a, l == &p.sender}
			if _, busy := e.checks[s]; !busy && (all || !l.Present()) && e.judge(s.question()) == edgeproto.Routed {
				e.detachMisrouted(s)
			}
		}
	}
}

// detachMisrouted detaches the clients of s, whose address is link-routed.
func (e *edge) detachMisrouted(s addressSide) {
	var links []*link
	if e.needsConfirmation(s) {
		links = slices.Collect(s.clients())
	}
	*s.confirmed(), e.checks[s] = false, nil
	e.detachInPortions(s, links)
}

func (e *edge) detachInPortions(s addressSide, links []*link) {
	for i, l := range links {
		if i == linksPerStep {
			e.core.postCall(func(*core) { e.detachInPortions(s, links[i:]) })
			return
		}
		e.core.routed.tellToReattach(l, func() bool { return !l.removed && !l.amqp.Session.Ended() })
	}
	e.endCheck(s)
}
