package router

import (
	"iter"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/edgeproto"
)

// Local clients do not wait for an interior router that is absent or silent, so their links may be bound to an address that is
// link-routed. They get a proxy link only once the address is confirmed as plain, and are detached otherwise (EDGE 2.13). The interior
// router would link-route the proxy link, without the clients' selectors and subscriptions.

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

// clients yields the links of the side that a link route could have taken.
func (s addressSide) clients() iter.Seq[*link] {
	return func(yield func(*link) bool) {
		visit := func(l *link) bool { return l.own != nil || !l.conn.servesClients() || yield(l) }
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

// needsConfirmation reports whether s has clients, and an address that the interior router decides about.
func (e *edge) needsConfirmation(s addressSide) bool {
	text := s.a.key.Text()
	if e.r.routed.routing == nil || strings.HasPrefix(text, "_") || strings.HasPrefix(text, address.Temporary) || e.r.catalog.Lookup(text) != nil {
		return false
	}
	for range s.clients() {
		return true
	}
	return false
}

// confirmTimeout is when a lookup for attached clients is repeated. It is long, because a late answer is still needed.
const confirmTimeout = time.Minute

// confirm reports whether s may have a proxy link. If not, a check is in progress, which ends by reconciling the address.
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

// endCheck has the address reconciled in a later turn, because the uplink may be in the middle of a failover.
func (e *edge) endCheck(s addressSide) {
	delete(e.checks, s)
	e.r.postCall(func(r *core) { r.updateEdgeProxies(s.a) })
}

// reviewClients applies newly learned routes to the attached clients. A proxy link that the interior router had attached before it
// reported a route is an ordinary link, and RT L37 applies to it. all overrides that, for a route that has returned with its
// broker, and for the first report on an uplink, which says nothing about that order.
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
	e.detachInTurns(s, links)
}

func (e *edge) detachInTurns(s addressSide, links []*link) {
	for i, l := range links {
		if i == linksPerTurn {
			e.r.postCall(func(*core) { e.detachInTurns(s, links[i:]) })
			return
		}
		e.r.routed.tellToReattach(l, func() bool { return !l.removed && !l.l.Session.Ended() })
	}
	e.endCheck(s)
}
