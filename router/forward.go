package router

import (
	"bytes"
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

// appendMulticastLegs appends a destination for every consumer of a multicast address. Their number is fixed before the first
// copy is handed over, so an early outcome cannot be mistaken for the last.
func (r *Router) fanOut(m *message, a *entry, f *forwarding, legs []leg) []leg {
	start := len(legs)
	for _, chunk := range f.outs.chunks {
		for _, out := range chunk {
			if out.conn == m.back {
				continue
			}
			legs = append(legs, leg{m: m, a: a, out: out})
		}
	}
	if len(f.remotes) > 0 && !a.controlOnly && a.dist != Flood && !m.tooFar(r) { // the core forwards an advertisement itself, after processing it
		legs = r.nextHops(m, a, f, legs, start)
	}
	if m.in.beyond != nil && a != m.in.beyond {
		legs = m.ascend(a, legs, start)
	}
	for _, s := range f.subs {
		legs = append(legs, leg{m: m, a: a, sub: s})
	}
	if m.d != nil && len(legs) > start {
		m.d.fanOut(legs[start:])
	}
	return legs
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

// nextLocalConsumer picks a local consumer round robin, or returns nil if there is none.
func (m *message) nearest(a *entry, f *forwarding) (out *outLink) {
	n := f.outs.len()
	if n == 0 {
		return nil
	}
	first, looked := int(a.next.Add(1))%n, 0
	for i := range min(n, searchLinks) { // prefer a link that is not stalled, if one is among the next few
		next := f.outs.at((first + i) % n)
		switch {
		case next.conn == m.back:
			continue
		case !next.stalled.Load():
			return next
		case out == nil:
			out = next
		}
		if looked++; looked == 8 {
			return out
		}
	}
	return out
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
	return m.in.control && m.notes.hops > 2*r.radius()+4
}

// closestRemote rotates over the cheapest of the routers that have consumers (RT F28).
func (r *Router) closestRemote(m *message, a *entry, f *forwarding) *outLink {
	if m.tooFar(r) {
		return nil
	}
	least, count := int32(0), 0
	for _, n := range f.remotes {
		rt := n.route.Load()
		if rt.via == nil {
			continue
		}
		switch {
		case count == 0 || rt.cost < least:
			least, count = rt.cost, 1
		case rt.cost == least:
			count++
		}
	}
	if count == 0 {
		return nil
	}
	k := int(a.next.Add(1)) % count
	for _, n := range f.remotes {
		if rt := n.route.Load(); rt.via != nil && rt.cost == least {
			if k == 0 {
				return m.linkTo(rt.via, a)
			}
			k--
		}
	}
	return nil
}

// chooseBalanced picks the consumer of a balanced address, and returns the in-flight counter if that consumer is remote. It picks
// the link with the fewest undelivered and unsettled deliveries (RT F21, F24), comparing only a sample of many links (F26b). The
// load of a remote router is the number of deliveries in flight to its next hop plus the path cost (F22).
//
// Within one read it may keep its choice for a run of messages, so that dispositions cover ranges (RT F26a). It does not do so
// where costs have to be compared for each message.
func (r *Router) choose(m *message, a *entry, f *forwarding) (*outLink, *atomic.Int64) {
	in := m.in
	if f.outs.len() == 1 && len(f.remotes) == 0 {
		if out := f.outs.at(0); out.conn != m.back {
			return out, nil
		}
		return nil, nil
	}
	in.balanced++
	if in.run > 0 && in.runTo != nil && in.runAddr == a {
		if out := in.runTo; (in.backlogRun || (out.credit.Load() > 0 && out.load.Load() < out.capacity)) && !out.stalled.Load() {
			in.run--
			return out, in.runTrack
		}
	}
	n := f.outs.len()
	var best *outLink
	var track *atomic.Int64
	var least int64
	bestFits, idle := false, false
	eligible := 0
	if n > 0 {
		k := int(a.next.Load()) % n
		looked, limit := 0, min(n, searchLinks)
		var chunk []*outLink // from the k-th on
		for looked < limit && (looked < weighLinks || !bestFits) {
			if len(chunk) == 0 {
				if k == n {
					k = 0
				}
				chunk = f.outs.from(k)
			}
			out := chunk[0]
			chunk = chunk[1:]
			k++
			looked++
			if out.conn == m.back {
				continue
			}
			load := out.load.Load()
			fits := load < out.capacity && !out.stalled.Load()
			if fits {
				eligible++
			}
			if best == nil || (fits && !bestFits) || (fits == bestFits && int64(load) < least) {
				best, least, bestFits = out, int64(load), fits
				if load == 0 && fits {
					idle = true
					break
				}
			}
		}
		if idle || looked < n { // RT F26, F26b
			a.next.Store(uint32(k)) // n wraps around to the first link
		}
		eligible += n - looked // links that were not examined count as eligible
	}
	if !idle {
		origin := m.origin(r)
		for _, n := range f.remotes {
			rt := n.route.Load()
			if rt.via == nil || !rt.origins.Has(origin) {
				continue
			}
			out := m.linkTo(rt.via, a)
			if out == nil {
				continue
			}
			inFlight := a.underWay(rt.via)
			load := inFlight.Load()
			fits := load < int64(out.capacity) && !out.stalled.Load()
			if fits {
				eligible++
			}
			load += int64(rt.cost)
			if best == nil || (fits && !bestFits) || (fits == bestFits && load < least) {
				best, track, least, bestFits = out, inFlight, load, fits
			}
		}
	}
	in.run, in.backlogRun, in.runTo, in.runAddr, in.runTrack = 0, false, best, a, track
	if eligible > 0 && (len(f.remotes) == 0 || (n == 0 && len(f.remotes) == 1)) {
		in.run = max(1, min(maxRun, in.inRead/(4*eligible))) - 1
	}
	if n > fewConsumers && best != nil && len(f.remotes) == 0 {
		in.lengthenRun(n, int(least), bestFits)
	}
	return best, track
}

// lengthenRun sends more deliveries in a row to the chosen one of many consumers, where that leaves the shares fair.
// Settlements then keep their ranges, and fewer consumers are compared (RT F26c).
func (in *inLink) lengthenRun(consumers, load int, eligible bool) {
	// Each consumer would get this many of the read anyway.
	if share := min(maxRun, in.inRead/consumers); share > 1 && in.balanced <= in.inRead-in.inRead%(share*consumers) {
		in.run = max(in.run, share-1)
	}
	// The least loaded consumer has a backlog, so all have one.
	run := min(maxRun, load/2)
	if eligible {
		run = min(run, int(in.runTo.capacity)-load)
	}
	if run > in.run+1 {
		in.run, in.backlogRun = run-1, true
	}
}

// For one message, maxComparedLinks consumers are compared. If none of them is eligible, the search continues up to
// maxSearchedLinks (RT F26b).
const (
	weighLinks  = 128
	searchLinks = 1024
)

// fewConsumers is the number of consumers up to which a read has enough messages for all, so runs are not lengthened (RT F26c).
const fewConsumers = 16

// maxRun limits the consecutive deliveries of one read that go to the same consumer (RT F26a).
const maxRun = 32

// inFlightTo returns the counter of the address's unsettled deliveries to a neighbour.
func (a *entry) underWay(via *neighbour) *atomic.Int64 {
	index := via.index.Load()
	if v, ok := a.outstanding.Load(index); ok {
		return v.(*atomic.Int64)
	}
	v, _ := a.outstanding.LoadOrStore(index, new(atomic.Int64))
	return v.(*atomic.Int64)
}

// ingressRouter returns the index of the router where m entered the network: 0 for this router or an unknown one (RT F23).
func (m *message) origin(r *Router) int {
	if !m.notes.hasIngress {
		return 0
	}
	i, _ := r.originOf(m.notes.ingress)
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

// appendNextHops appends one destination for each next hop towards the routers that have consumers of a multicast (RT F31 to F34).
func (r *Router) nextHops(m *message, a *entry, f *forwarding, legs []leg, start int) []leg {
	first := len(legs)
	origin := 0
	if a.dist == Multicast && m.notes.hasIngress {
		var ok bool
		if origin, ok = r.originOf(m.notes.ingress); !ok {
			return legs // RT F33
		}
	}
	if m.notes.hops > 0 && m.notes.passed([]byte(r.node)) {
		return legs
	}
next:
	for _, n := range f.remotes {
		rt := n.route.Load()
		if rt.via == nil || (a.dist == Multicast && !rt.origins.Has(origin)) {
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
		if id := rt.via.id.Load(); id != nil && m.notes.hops > 0 && m.notes.passed([]byte(r.opts.Area+"/"+*id)) {
			continue
		}
		legs = append(legs, leg{m: m, a: a, out: out})
	}
	return legs
}

// isDuplicate reports whether m is a multicast that did not arrive by the shortest path from its origin. Routers of 1.19 send such
// duplicates where there is more than one path (IR 3.4, 5.6).
func (r *Router) isDuplicate(m *message, a *entry) bool {
	near := m.in.near
	if a.dist != Multicast || near == nil || m.in.control || !m.notes.hasIngress {
		return false
	}
	if m.notes.hops > 1 && m.notes.passed([]byte(r.node)) {
		return true
	}
	id := near.id.Load()
	if id == nil {
		return false
	}
	nodes := *r.nodesView.Load()
	origin, via := nodes[string(routerID(m.notes.ingress))], nodes[*id]
	if origin == nil || via == nil {
		return false
	}
	inbound := origin.route.Load().info.Inbound
	return inbound > 0 && inbound != via.index
}

// traceContains reports whether the trace annotation lists a router.
func (n *annotations) passed(entry []byte) bool {
	it, err := amqp.IterList(n.trace)
	if err != nil {
		return false
	}
	for {
		e, ok := it.Next()
		if !ok {
			return false
		}
		if t, _ := stringText(e); bytes.Equal(t, entry) {
			return true
		}
	}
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
func (m *message) sendOn(h *hop) { m.onward, m.notes.to, m.notes.phase = true, h.to, h.phase }

// composeCopy fills in the parts of a copy of m for an outgoing link: either the unchanged message, or the message with a rewritten
// annotations section.
func (r *Router) compose(m *message, out *outLink, o *op, b *batch) {
	strip := out.conn.o.StripOut
	if strip && !m.notes.routers && (m.notes.user > 0 || !m.sections.Present()) {
		o.parts[0] = m.payload
		o.owned = m.owned
		return
	}
	if m.in.auditName != nil {
		m.notes.requester = m.in.auditName
	}
	if in := m.in; !strip && in.conn != nil && !in.anon && !m.onward && !m.sections.Present() { // identical for every such message of the link
		if in.annotated == nil {
			to, phase := m.sentTo()
			in.annotated = m.notes.annotated(nil, to, phase, r.node)
		}
		o.parts[0], o.parts[1], o.parts[2] = m.payload[:m.insertAt], in.annotated, m.payload[m.insertAt:]
		return
	}
	start := len(b.arena)
	if strip {
		b.arena = m.notes.stripped(b.arena)
	} else {
		to, phase := m.sentTo()
		b.arena = m.notes.annotated(b.arena, to, phase, r.node)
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
		return m.notes.to, m.notes.phase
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
	return m.notes.to, phase // if nil, the message's own "to" field applies
}
