package router

import (
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/amqp"
)

// A leg is one destination of a message: an outgoing link or an in-process subscriber.
type leg struct {
	m     *message // the message to send; an exchange replaces the one received
	a     *entry   // nil on a routed link
	out   *outLink
	sub   *subscriber   // set instead of out for an in-process subscriber
	copy  *copyState    // set for an unsettled multicast
	track *atomic.Int64 // counts the unsettled deliveries towards the neighbour (RT F25)
}

// routeMessage forwards a complete message to its destinations. If it has none, the router settles or drops it.
func (c *reader) route(m *message) {
	legs := c.plan(m, c.b.legs[:0])
	if m.span != nil {
		m.span.goesTo(m, legs)
	}
	if len(legs) == 0 {
		m.countLoss()
		c.lose(m.in, m.d, m.loss())
		return
	}
	c.send(m, legs, nil)
	if m.passed && m.d != nil {
		c.b.inState(m.d, amqp.StateAccepted, true, false)
	}
	if len(legs) > len(c.b.legs) {
		c.b.legs = legs // keep the grown slice; routeBuffered clears it
	}
}

// planLegs appends the destinations of a message, which may be incomplete: the consumers of its address, the bindings of an
// exchange, or else the fallback (RT F43).
func (c *reader) plan(m *message, legs []leg) []leg {
	a, f := m.to, m.fwd
	switch {
	case m.refusal != nil:
		if m.in.pair != nil { // the receiver will not see it, so its credit is unused
			c.b.unused(m.in)
		}
		return legs
	case m.in.pair != nil:
		return append(legs, leg{m: m, out: m.in.pair.out})
	case m.via != nil:
		return append(legs, leg{m: m, out: m.via.out})
	case a == nil: // unknown address
		return legs
	case a.dist == Multicast && c.r.isDuplicate(m, a):
		return legs // released is the weakest outcome, so it cannot override those of the other copies
	case f.exchange == nil:
		legs = c.r.legs(m, a, f, legs)
	case f.paths() == 0:
		f.exchange.drop()
	default:
		legs = c.r.through(m, legs, c.b.second)
	}
	if len(legs) == 0 {
		h := m.fallback()
		if h == nil {
			return legs
		}
		m.sendOn(h)
		if legs = c.r.legs(m, h.addr, h.addr.fwd.Load(), legs); len(legs) == 0 {
			return legs
		}
		a.RedirectedToFallback.Add(1)
		c.r.redirected.Add(1)
	}
	c.countIngress(m.in, a)
	return legs
}

// distribute appends the destinations that the distribution of a selects: all consumers, or a single one. A destination may be the
// link to the next hop towards a router with consumers.
func (r *Router) legs(m *message, a *entry, f *forwarding, legs []leg) []leg {
	switch {
	case a.dist == Multicast || a.dist == Flood:
		return r.fanOut(m, a, f, legs)
	case len(f.subs) > 0: // closest: a subscriber in this process is nearest (RT F28)
		i := int(a.next.Add(1)) % len(f.subs)
		return append(legs, leg{m: m, a: a, sub: f.subs[i]})
	}
	var out *outLink
	var track *atomic.Int64
	if a.dist != Closest {
		out, track = r.choose(m, a, f)
	} else if out = m.nearest(a, f); out == nil {
		out = r.closestRemote(m, a, f)
	}
	if out == nil {
		return legs
	}
	return append(legs, leg{m: m, a: a, out: out, track: track})
}

// sendCopies sends a message to each destination. p is non-nil for a message of several frames that is streamed.
func (c *reader) send(m *message, legs []leg, p *partial) {
	var creditTo *inLink // for a presettled message: regains its credit when the first copy has been sent
	if m.d == nil && m.in.pair == nil && (m.via == nil || m.in.anon) {
		creditTo = m.in
	}
	for i := range legs {
		l := &legs[i]
		if l.sub != nil {
			if c.hand(l, creditTo) {
				creditTo = nil
			}
			continue
		}
		var s *stream
		if p != nil {
			s = c.streamTo(l, p)
		}
		c.r.sendCopy(l, s, creditTo, c.b)
		creditTo = nil
	}
	if creditTo != nil {
		c.b.credit(creditTo, false)
	}
}

// countIngress counts a delivery that an endpoint sent to an address (RT 6.2).
func (c *reader) countIngress(in *inLink, a *entry) {
	if in.near != nil {
		return
	}
	if !in.fallback { // RT F44
		c.b.counts(a).ingress++
	}
	if c.o.Role == RoleRouteContainer {
		a.IngressRouteContainer.Add(1)
	}
}

// A routingFailure describes how the router disposes of a message that has no destination.
type loss struct {
	outcome amqp.Raw
	noPath  bool // the address has no consumer, so credit is withheld (RT F41, E47, E48)
	dropped bool // there are consumers but none is reachable now; a presettled message counts as dropped (RT E49)
}

// countFailure counts the outcome of an unsettled message that has no destination.
func (m *message) countLoss() {
	if m.to != nil && m.d != nil {
		code, _ := amqp.StateCode(m.loss().outcome)
		m.to.came(code, 1)
	}
}

func (m *message) loss() loss {
	if m.refusal != nil { // an invalid message: its credit is returned at once (RT E46)
		return loss{outcome: m.refusal}
	}
	wanted := m.wanted()
	return loss{amqp.StateReleased, !wanted && !m.in.anon, wanted}
}

// settleUnroutable releases, rejects or drops a message that has no destination.
func (c *reader) lose(in *inLink, d *delivery, l loss) {
	switch {
	case d != nil:
		c.b.inState(d, l.outcome, true, l.noPath)
	case l.dropped:
		c.b.lost(in)
	default:
		c.b.credit(in, l.noPath)
	}
}

// linkTo returns the link that carries m to a neighbour: the control link, or the data link for its priority.
func (m *message) linkTo(via *neighbour, a *entry) *outLink {
	if m.in.control {
		return via.control.Load()
	}
	return via.dataLink(m.priority(a))
}

// priority returns the address's priority if it has one, otherwise that of the message header (RT F87, F88).
func (m *message) priority(a *entry) int {
	if a.priority >= 0 {
		return int(a.priority)
	}
	if m.header.Present() {
		s := amqp.Sections{Header: m.header}
		if p, ok := s.Priority(m.payload); ok {
			return min(int(p), priorities-1)
		}
	}
	return defaultPriority
}

// exceedsHopLimit reports whether a control message has travelled too far to be forwarded. The limit is higher than for data (RT
// E57), because the message may be about to correct the network radius itself.
func (m *message) tooFar(r *Router) bool {
	return m.in.control && m.notes.Hops > 2*r.radius()+4
}

// ingressRouter returns the index of the router where m entered the network: 0 for this router or an unknown one (RT F23).
func (m *message) origin(r *Router) int {
	if !m.notes.HasIngress {
		return 0
	}
	i, _ := r.originOf(m.notes.Ingress)
	return i
}

// sendCopy queues in b a copy of a message, or the start of a stream, for the destination's connection. A presettled copy returns
// one credit to creditTo when it has been sent.
func (r *Router) sendCopy(l *leg, s *stream, creditTo *inLink, b *batch) {
	m, a, out := l.m, l.a, l.out
	out.load.Add(1)
	o := b.op(out.conn)
	o.settled, o.out, o.format, o.at = m.settled, out, m.format, b.second
	if m.state != nil {
		o.state = m.state
	}
	if s != nil {
		o.kind, o.stream, o.last = opStream, s, !m.part
	}
	if m.span != nil {
		m.span.hold()
		o.span = m.span
	}
	if m.d != nil {
		st := l.copy
		if st == nil {
			st = &m.d.one[0]
		}
		o.copy, st.d, st.out = st, m.d, out
		if l.track != nil {
			l.track.Add(1)
			st.track = l.track
		}
	} else {
		o.in = creditTo
	}
	switch {
	case m.via != nil:
		r.composeDirect(m, o, b)
		return
	case a == nil: // a routed link forwards the message unchanged (RT 3.7)
		o.owned = m.owned
		o.parts[0], o.parts[2] = m.payload, m.tag
		return
	case out.near == nil: // RT F100
		if m.in.router {
			o.entered = int32(m.origin(r))
		}
		if !out.fallback { // RT F45
			b.counts(a).egress++
		}
		if out.conn.o.Role == RoleRouteContainer {
			a.EgressRouteContainer.Add(1)
		}
	case !m.in.control:
		b.counts(a).transit++
	}
	r.compose(m, out, o, b)
}

// hasConsumer reports whether the message has a possible destination, including the fallback.
func (m *message) wanted() bool {
	if m.in.pair != nil {
		return m.refusal == nil
	}
	return m.via != nil || m.fwd.paths() > 0 || m.fallback() != nil
}

// usableFallback returns the address's fallback if it is reachable and the message may use it, otherwise nil. A duplicate multicast
// may not, because another copy is delivered.
func (m *message) fallback() *hop {
	h := m.fwd.fallback
	if h == nil || m.in.fallback || !h.addr.reachable() || m.in.conn.r.isDuplicate(m, m.to) {
		return nil
	}
	return h
}

// redirectTo makes the annotations of the message's copies name h as their address.
func (m *message) sendOn(h *hop) { m.onward, m.notes.To, m.notes.Phase = true, h.to, h.phase }

// composeCopy fills in the parts of a copy of m for an outgoing link: either the unchanged message, or the message with a rewritten
// annotations section.
func (r *Router) compose(m *message, out *outLink, o *op, b *batch) {
	strip := out.conn.o.StripOut
	if strip && !m.notes.HasRouterEntries && (m.notes.UserEntries > 0 || !m.sections.Present()) {
		o.parts[0] = m.payload
		o.owned = m.owned
		return
	}
	if m.in.auditName != nil {
		m.notes.Requester = m.in.auditName
	}
	if in := m.in; !strip && in.conn != nil && !in.anon && !m.onward && !m.sections.Present() { // identical for every such message of the link
		if in.annotated == nil {
			to, phase := m.sentTo()
			in.annotated = m.notes.AppendAnnotated(nil, to, phase, r.node)
		}
		o.parts[0], o.parts[1], o.parts[2] = m.payload[:m.insertAt], in.annotated, m.payload[m.insertAt:]
		return
	}
	start := len(b.arena)
	if strip {
		b.arena = m.notes.AppendStripped(b.arena)
	} else {
		to, phase := m.sentTo()
		b.arena = m.notes.AppendAnnotated(b.arena, to, phase, r.node)
	}
	head, tail := m.insertAt, m.insertAt
	if m.sections.Present() {
		head, tail = m.sections.Start, m.sections.End
	}
	o.parts[0], o.parts[1], o.parts[2] = m.payload[:head], b.arena[start:len(b.arena):len(b.arena)], m.payload[tail:]
}

// outgoingAddress returns the x-opt-qd.to and x-opt-qd.phase of an outgoing copy (RT F1, F2).
func (m *message) sentTo() (to []byte, phase byte) {
	if m.onward {
		return m.notes.To, m.notes.Phase
	}
	a := m.to
	if !m.in.anon {
		a = m.in.addr.Load()
	}
	if a != nil && a.key.Class() == address.Mobile && a.key[1] != '0' {
		phase = a.key[1] - '0'
	}
	if !m.in.anon {
		return m.in.template, phase
	}
	if a != nil && a.key.Class() == address.Mobile && m.in.conn.remote.Load().tenant != "" {
		return []byte(a.key.Text()), phase // RT E43
	}
	return m.notes.To, phase // if nil, the message's own "to" field applies
}
