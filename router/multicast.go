package router

import (
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// multicast combines the outcomes of the copies of one delivery, because the sender gets only one
// outcome (RT F36). initMulticast fixes the number of copies before the first is sent, addOutcome
// records the outcome of each, and the last copy to be settled settles the delivery.
type multicast struct {
	copies []deliveryCopy
	// undecided counts the copies without an outcome, and unsettled the copies that are not
	// settled. Both are set to the number of copies before the first copy is handed over.
	undecided, unsettled atomic.Int32
	unresponsive         atomic.Int32  // unsettled copies whose consumers are unresponsive
	strongest            atomic.Uint32 // the strongest outcome so far, as a strength constant

	hops *hopOutcomes // replaces strongest for the copies that an exchange sends; usually nil
}

// outcome returns the sender's outcome, once all copies have one.
func (m *multicast) outcome() amqp.Raw {
	if m.hops != nil {
		return m.hops.outcome()
	}
	return strengthState[m.strongest.Load()]
}

// initMulticast gives d one copy for each destination.
func (d *delivery) initMulticast(legs []leg) {
	n := len(legs)
	if d.multicast == nil {
		d.multicast = new(multicast)
	}
	d.isMulticast = true
	m := d.multicast
	if cap(m.copies) < n {
		m.copies = make([]deliveryCopy, n)
	} else {
		m.copies = m.copies[:n]
	}
	for i := range legs {
		m.copies[i].d = d
		legs[i].copy = &m.copies[i]
	}
	m.hops = nil
	m.strongest.Store(strengthNone)
	m.undecided.Store(int32(n))
	m.unsettled.Store(int32(n))
}

// cancelMulticast undoes initMulticast for a delivery whose copies are not sent. d may be nil.
func (d *delivery) cancelMulticast() {
	if d != nil {
		d.isMulticast = false
	}
}

// Outcomes of a multicast by strength, weakest first (RT F36).
const (
	strengthNone uint32 = iota
	strengthReleased
	strengthModified
	strengthAccepted
	strengthRejected
)

var (
	stateModifiedFailed = amqp.Raw(amqp.AppendModified(nil, true, false, nil))
	statePlainRejected  = amqp.Raw(amqp.AppendRejected(nil, nil))
	strengthState       = [...]amqp.Raw{nil, queuelink.ReleasedWithoutRoute, stateModifiedFailed, amqp.StateAccepted, statePlainRejected}
)

func strengthOf(state amqp.Raw) uint32 {
	switch code, _ := amqp.StateCode(state); code {
	case amqp.CodeReleased:
		return strengthReleased
	case amqp.CodeModified:
		return strengthModified
	case amqp.CodeAccepted:
		return strengthAccepted
	case amqp.CodeRejected, amqp.CodeDeclared: // a declared state has no meaning here (RT F37)
		return strengthRejected
	}
	return strengthNone
}

// addOutcome records the outcome of one copy and reports whether all copies now have one.
func (m *multicast) addOutcome(dc *deliveryCopy, state amqp.Raw) bool {
	if m.hops != nil {
		m.hops.add(dc, state)
		return m.undecided.Add(-1) == 0
	}
	s := strengthOf(state)
	for {
		w := m.strongest.Load()
		if s <= w || m.strongest.CompareAndSwap(w, s) {
			return m.undecided.Add(-1) == 0
		}
	}
}

// appendMulticastLegs appends a destination for every consumer of a multicast address, and gives an
// unsettled delivery one copy for each (see initMulticast). Their number is fixed before the first
// copy is handed over, so an early outcome cannot be mistaken for the last.
func (r *Router) appendMulticastLegs(m *message, a *addressEntry, f *forwarding, legs []leg) []leg {
	start := len(legs)
	for _, chunk := range f.outs.chunks {
		for _, out := range chunk {
			if out.conn == m.excludedConn {
				continue
			}
			legs = append(legs, leg{m: m, a: a, out: out})
		}
	}
	if len(f.remotes) > 0 && !a.controlOnly && a.distribution() != Flood && !m.exceedsHopLimit(r) { // the core forwards an advertisement itself, after processing it
		legs = r.appendNextHops(m, a, f, legs, start)
	}
	if m.in.beyond != nil && a != m.in.beyond {
		legs = m.addUplinkLeg(a, legs, start)
	}
	for _, s := range f.subs {
		legs = append(legs, leg{m: m, a: a, sub: s})
	}
	r.markForUplink(m, a, legs[start:])
	if m.d != nil && len(legs) > start {
		m.d.initMulticast(legs[start:])
	}
	return legs
}

// appendNextHops appends one destination for each next hop towards the routers that have consumers
// of a multicast (RT F31 to F34).
func (r *Router) appendNextHops(m *message, a *addressEntry, f *forwarding, legs []leg, start int) []leg {
	first := len(legs)
	origin := 0
	if a.distribution() == Multicast && m.notes.HasIngress {
		var ok bool
		if origin, ok = r.routerIndex(m.notes.Ingress); !ok {
			return legs // the paths from an unknown ingress router are not known (RT F33)
		}
	}
	if m.notes.Hops > 0 && m.notes.TraceContains([]byte(r.node)) {
		return legs
	}
next:
	for _, n := range f.remotes {
		rt := n.route.Load()
		if rt.via == nil || (a.distribution() == Multicast && !rt.origins.Has(origin)) {
			continue
		}
		out := m.linkTo(rt.via, a)
		if out == nil {
			continue
		}
		for i := range legs[first:] {
			if legs[first+i].out.conn == out.conn {
				continue next
			}
		}
		if r.hasPassed(m, rt.via) {
			continue
		}
		legs = append(legs, leg{m: m, a: a, out: out})
	}
	return legs
}

// hasPassed reports whether the message's trace names a neighbour.
func (r *Router) hasPassed(m *message, via *neighbour) bool {
	id := via.id.Load()
	return id != nil && m.notes.Hops > 0 && m.notes.TraceContains([]byte(r.opts.Area+"/"+*id))
}

// isDuplicate reports whether m is a multicast that did not arrive by the shortest path from its
// origin. Routers of 1.19 send such duplicates where there is more than one path (IR 3.4, 5.6). At
// an edge router, a duplicate is a multicast that the edge router itself has sent and that has come
// back.
func (r *Router) isDuplicate(m *message, a *addressEntry) bool {
	if r.opts.Mode == Edge {
		return r.hasReturned(m, a)
	}
	near := m.in.neighbour
	if a.distribution() != Multicast || near == nil || m.in.control || !m.notes.HasIngress {
		return false
	}
	if m.notes.Hops > 1 && m.notes.TraceContains([]byte(r.node)) {
		return true
	}
	id := near.id.Load()
	if id == nil {
		return false
	}
	nodes := *r.nodesView.Load()
	origin, via := nodes[string(routerID(m.notes.Ingress))], nodes[*id]
	if origin == nil || via == nil {
		return false
	}
	inbound := origin.route.Load().info.Inbound
	return inbound > 0 && inbound != via.index
}
