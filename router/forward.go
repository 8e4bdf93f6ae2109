package router

import (
	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/annotation"
)

// A leg is one destination of a message: an outgoing link, an in-process subscriber, or a queue
// that an exchange has selected. For such a queue, out and sub are nil and m.route is set.
type leg struct {
	m        *message      // the message to send; after an exchange, not the message that was received
	a        *addressEntry // the destination address; nil on a routed link or a path to a queue
	out      *outLink
	sub      *subscriber   // set instead of out for an in-process subscriber
	copy     *deliveryCopy // tracks this destination's copy of an unsettled multicast; otherwise nil
	inFlight *remoteLoad   // counts the unsettled deliveries towards the neighbour (RT F25)
}

// routeMessage forwards a complete message to its destinations. If it has none, the router settles
// or drops it.
func (cr *connReader) routeMessage(m *message) {
	if (m.held || m.in.isRouted()) && cr.postpones(m) {
		return
	}
	legs := cr.planLegs(m, cr.b.legs[:0])
	if len(cr.taps) > 0 {
		cr.tapMessage(m, legs)
	}
	if m.state != nil {
		cr.trackExternalWork(m, legs)
	}
	if m.span != nil {
		m.span.recordLegs(m, legs)
	}
	if len(legs) == 0 {
		cr.countFailure(m)
		cr.settleUnroutable(m.in, m.d, m.routingFailure())
		return
	}
	cr.sendCopies(m, legs, nil)
	if len(legs) > len(cr.b.legs) {
		cr.b.legs = legs // keep the grown slice; routeBuffered clears it
	}
}

// postpones reports whether a complete message is not to be routed now, because it waits in its sender's
// outbox or is a routed transaction's command that must wait. It shows a message in an
// outbox to the taps.
func (cr *connReader) postpones(m *message) bool {
	if !m.held {
		return m.in.pair.toCoordinator && cr.holdCommand(m)
	}
	if len(cr.taps) > 0 {
		cr.tapMessage(m, nil)
	}
	return true
}

// planLegs appends the destinations of a message, which may be incomplete: the consumers of its
// address, the bindings of an exchange, or else the fallback, to which it redirects m (RT F43). It
// updates the address's counters. A refused message gets no destination, and on a routed link its
// credit is refunded.
func (cr *connReader) planLegs(m *message, legs []leg) []leg {
	a, f := m.to, m.fwd
	switch {
	case m.refusal != nil:
		if m.in.isRouted() { // the receiver will not see it, so its credit is unused
			cr.b.refundRoutedCredit(m.in)
		}
		return legs
	case m.in.isRouted():
		return append(legs, leg{m: m, out: m.in.pair.out})
	case m.routed != nil:
		return append(legs, leg{m: m, out: m.routed})
	case m.via != nil:
		return append(legs, leg{m: m, out: m.via.out})
	case a == nil: // unknown address
		return legs
	case a.distribution() == Multicast && cr.r.isDuplicate(m, a):
		return legs // released is the weakest outcome, so it cannot override those of the other copies
	case f.exchange == nil, m.notes.Exchanges == annotation.Evaluated:
		legs = cr.r.distribute(m, a, f, legs)
	case f.paths() == 0:
		f.exchange.countDropped()
	default:
		legs = cr.routeThroughExchange(m, legs)
	}
	if len(legs) == 0 {
		h := m.usableFallback()
		if h == nil {
			return legs
		}
		m.redirectTo(h)
		legs = cr.r.distribute(m, h.addr, h.addr.fwd.Load(), legs)
		if len(legs) == 0 {
			return legs
		}
		a.RedirectedToFallback.Add(1)
		cr.r.redirected.Add(1)
	}
	if m.state != nil {
		if m.refusal = cr.refusalOfLegs(m, legs); m.refusal != nil {
			m.d.cancelMulticast()
			clear(legs)
			return legs[:0]
		}
	}
	cr.countIngress(m.in, a)
	cr.countOffered(m, a)
	return legs
}

// distribute appends the destinations that the distribution of a selects: all consumers, or a
// single one. A destination may be the link to the next hop towards a router with consumers.
func (r *Router) distribute(m *message, a *addressEntry, f *forwarding, legs []leg) []leg {
	switch {
	case a.distribution() == Multicast || a.distribution() == Flood:
		return r.appendMulticastLegs(m, a, f, legs)
	case len(f.subs) > 0: // closest: a subscriber in this process is nearest (RT F28)
		i := int(a.next.Add(1)) % len(f.subs)
		return append(legs, leg{m: m, a: a, sub: f.subs[i]})
	}
	var out *outLink
	var track *remoteLoad
	if a.distribution() != Closest {
		if out, track = r.chooseBalanced(m, a, f); out == nil && m.settled {
			out = r.detour(m, a, f)
		}
	} else if out = m.nextLocalConsumer(a, f); out == nil {
		out = r.closestRemote(m, a, f)
	}
	if out == nil {
		return legs
	}
	return append(legs, leg{m: m, a: a, out: out, inFlight: track})
}

// sendCopies sends a message to each destination, and arranges the return of a presettled message's
// credit. p is non-nil for a message of several frames that is streamed.
func (cr *connReader) sendCopies(m *message, legs []leg, p *partialDelivery) {
	var creditTo creditHold // for a presettled message: the credit that the first copy holds
	returnsCreditWhenSent := m.d == nil && !m.in.isRouted() && (m.via == nil || m.in.anonymous || m.rationed)
	if returnsCreditWhenSent {
		creditTo = m.takeHold(legs)
		if len(legs) > 1 && cr.r.opts.Mode == Edge {
			rateLimitedFirst(legs)
		}
	}
	for i := range legs {
		l := &legs[i]
		if l.out == nil && l.m.route != nil {
			cr.sendToQueue(l, creditTo.in)
			creditTo = creditHold{}
			continue
		}
		if l.sub != nil {
			if cr.deliverLocal(l, creditTo.in) {
				creditTo = creditHold{}
			}
			continue
		}
		if l.a != nil && l.a.key.Class() == address.Edge {
			l.out.conn.noteRequest(l.m)
		}
		var s *stream
		if p != nil {
			s = cr.newStream(l, p)
		}
		m.in.window.noteCopyTo(l.out.conn, creditTo.isSet() && l.a.hasOneConsumerPerMessage())
		if len(l.m.payload) >= minLargeSize || p != nil {
			cr.countLarge(l, &creditTo)
		}
		cr.r.sendCopy(l, s, creditTo, cr.b)
		creditTo = creditHold{}
	}
	if creditTo.isSet() { // no copy has taken it
		cr.b.releaseHold(creditTo)
	}
}

// countOffered counts m as offered to the address a, which may be nil, and arranges for its outcome
// to be counted there too. At most one router in the network counts a message: the sender's router,
// or an interior router that is certain that the sender's edge router has not counted it.
func (cr *connReader) countOffered(m *message, a *addressEntry) {
	if a == nil || !(cr.servesClients() || cr.isUncountedAtEdge(m)) {
		return
	}
	counts := cr.b.countsFor(a)
	counts.offered++
	if m.d == nil || m.d.in == nil {
		counts.presettled++
	} else {
		m.d.account = &a.SenderOutcomes
	}
}

// isUncountedAtEdge reports whether an edge router has certainly relayed m for an anonymous sender
// without counting it. It has counted a multicast that its own consumers got too. A message with
// an address annotation may be a named sender's, on a streaming link, so the edge router marks
// those that it has not counted, such as a tenant's.
func (cr *connReader) isUncountedAtEdge(m *message) bool {
	isRelayed := m.in.anonymous && cr.opts.Role == RoleEdge && cr.r.opts.Mode == Interior
	return isRelayed && (m.notes.IsUncounted || (m.notes.To == nil && m.notes.Uplink == 0))
}

// countIngress counts a delivery that an endpoint sent to an address (RT 6.2).
func (cr *connReader) countIngress(in *inLink, a *addressEntry) {
	if in.isInterRouter() || cr.opts.Broker != "" {
		return
	}
	if !in.fallback { // messages from a fallback destination do not count as ingress (RT F44)
		cr.b.countsFor(a).addIngress(cr.opts.Role)
	}
	if cr.opts.Role == RoleRouteContainer {
		a.IngressRouteContainer.Add(1)
	}
}

// A routingFailure describes how the router disposes of a message that has no destination.
type routingFailure struct {
	outcome amqp.Raw
	noPath  bool // the address has no consumer, so credit is withheld (RT F41, E47, E48)
	dropped bool // there are consumers but none is reachable now; a presettled message counts as dropped (RT E49)
}

// countFailure counts a message that has no destination, and records it as unroutable for the
// operator. It skips a message whose outcome is a transactional state.
func (cr *connReader) countFailure(m *message) {
	code, _ := amqp.StateCode(m.routingFailure().outcome)
	if code == amqp.CodeTransactionalState {
		return
	}
	cr.countOffered(m, m.to)
	cr.noteUnroutable(m, code == amqp.CodeRejected)
	if m.settled {
		cr.noteUndeliverable(m)
	}
	if m.to != nil && m.d != nil {
		addOutcomes(&m.to.Outcomes, code, 1)
	}
}

// routingFailure returns how to dispose of m if it has no destination: with its refusal if it has
// one, and otherwise as released.
func (m *message) routingFailure() routingFailure {
	if m.refusal != nil { // an invalid message: its credit is returned at once (RT E46)
		return routingFailure{outcome: m.refusal}
	}
	wanted := m.hasConsumer()
	return routingFailure{queuelink.ReleasedWithoutRoute, !wanted && !m.in.anonymous, wanted}
}

// settleUnroutable releases, rejects or drops a message that has no destination, and returns or
// withholds its credit, as l says. d is nil for a presettled message.
func (cr *connReader) settleUnroutable(in *inLink, d *delivery, l routingFailure) {
	switch {
	case d != nil:
		cr.b.addInDisposition(d, l.outcome, true, l.noPath)
	case l.dropped:
		cr.b.dropPresettled(in)
	default:
		cr.b.returnCredit(in, l.noPath)
	}
}

// linkTo returns the link that carries m to a neighbour: the control link, or the data link for its
// priority. It returns nil if the neighbour has no such link.
func (m *message) linkTo(via *neighbour, a *addressEntry) *outLink {
	if m.in.control {
		return via.control.Load()
	}
	return via.dataLink(priorityOf(a, m.header, m.payload))
}

// priorityOf returns the priority with which a message travels between routers: the address's if it
// has one, otherwise the message header's, otherwise the default (RT F87, F88). a may be nil.
func priorityOf(a *addressEntry, header amqp.Range, payload []byte) int {
	if a != nil && a.priority >= 0 {
		return int(a.priority)
	}
	if header.Present() {
		s := amqp.Sections{Header: header}
		if p, ok := s.Priority(payload); ok {
			return min(int(p), priorities-1)
		}
	}
	return defaultPriority
}

// exceedsHopLimit reports whether a control message has travelled too far to be forwarded. The
// limit is well above the network radius, because the message may be about to correct that radius.
// Data has another limit: see Router.hopLimit.
func (m *message) exceedsHopLimit(r *Router) bool {
	return m.in.control && m.notes.Hops > 2*r.radius()+4
}

// ingressRouter returns the index of the router where m entered the network: 0 for this router or
// an unknown one (RT F23).
func (m *message) ingressRouter(r *Router) int {
	if !m.notes.HasIngress {
		return 0
	}
	i, _ := r.routerIndex(m.notes.Ingress)
	return i
}

// sendCopy queues in b a copy of a message for the destination's connection, or the start of the
// stream s if that is not nil. It adds to the link's load and the address's counters. A presettled
// copy holds the credit creditTo until it has been sent.
func (r *Router) sendCopy(l *leg, s *stream, creditTo creditHold, b *batch) {
	m, a, out := l.m, l.a, l.out
	out.load.Add(1)
	o := b.addTransfer(out.conn)
	o.settled = m.settled
	o.out = out
	o.format = m.format
	o.arrivedAt = b.second
	o.own = m.in.conn == nil
	o.from = m.in.sess
	o.address = a
	if m.state != nil {
		o.state = m.state
	}
	if s != nil {
		o.kind = transferStreamStart
		o.stream = s
		o.last = !m.incomplete
	}
	if m.span != nil {
		m.span.ref()
		o.span = m.span
	}
	if m.d != nil {
		dc := l.copy
		if dc == nil {
			dc = &m.d.single[0]
		}
		o.copy = dc
		dc.d = m.d
		dc.out = out
		if l.inFlight != nil {
			l.inFlight.Add(1)
			dc.inFlight = l.inFlight
		}
	} else {
		o.creditTo = creditTo
	}
	switch {
	case m.via != nil:
		r.composeForQueue(m, o, b)
		return
	case a == nil: // a routed link forwards the message unchanged (RT 3.7)
		o.owned = m.owned
		o.parts[0], o.parts[2] = m.payload, m.tag
		return
	case out.conn.opts.Broker != "": // the message is counted when a consumer gets it
	case !out.isInterRouter(): // the message leaves the network here (RT F100)
		if m.in.fromRouter {
			o.ingressRouter = int32(m.ingressRouter(r))
		}
		if !out.fallback { // deliveries to a fallback destination do not count as egress (RT F45)
			b.countsFor(a).egress++
		}
		if out.conn.opts.Role == RoleRouteContainer {
			a.EgressRouteContainer.Add(1)
		}
	case !m.in.control:
		b.countsFor(a).transit++
	}
	if out.conn.opts.Role.OfRouters() {
		o.senderNumber = m.senderNumber()
	}
	r.composeCopy(m, out, o, b)
}

// hasConsumer reports whether the message has a possible destination, including the fallback.
func (m *message) hasConsumer() bool {
	if m.in.isRouted() || m.routed != nil {
		return m.refusal == nil
	}
	return m.via != nil || m.held || m.fwd.paths() > 0 || m.usableFallback() != nil
}

// usableFallback returns the address's fallback if it is reachable and the message may use it,
// otherwise nil. A duplicate multicast may not, because another copy is delivered.
func (m *message) usableFallback() *hop {
	h := m.fwd.fallback
	if h == nil || m.in.fallback || !h.addr.reachable() || m.in.conn.r.isDuplicate(m, m.to) {
		return nil
	}
	return h
}

// redirectTo makes the annotations of the message's copies name h as their address.
func (m *message) redirectTo(h *hop) { m.redirected, m.notes.To, m.notes.Phase = true, h.to, h.phase }

// composeCopy fills in o.parts with a copy of m for an outgoing link: either the unchanged message,
// or the message with a rewritten annotations section. That section is built in b.arena or cached
// on the incoming link.
func (r *Router) composeCopy(m *message, out *outLink, o *outTransfer, b *batch) {
	strip := out.conn.opts.StripOut
	alreadyStripped := strip && !m.notes.HasRouterEntries && (m.notes.UserEntries > 0 || !m.sections.Present())
	if alreadyStripped {
		o.parts[0] = m.payload
		o.owned = m.owned
		return
	}
	if m.in.toAgent {
		m.in.conn.signRequest(&m.notes)
	}
	if in := m.in; !strip && m.usesLinkAnnotations() { // the annotations depend only on the link, so they can be cached
		if in.cachedAnnotations == nil {
			to, phase := m.outgoingAddress()
			in.cachedAnnotations = m.notes.AppendAnnotated(nil, to, phase, r.node)
		}
		o.parts[0], o.parts[1], o.parts[2] = m.payload[:m.insertAt], in.cachedAnnotations, m.payload[m.insertAt:]
		return
	}
	start := len(b.arena)
	if strip {
		b.arena = m.notes.AppendStripped(b.arena)
	} else {
		to, phase := m.outgoingAddress()
		b.arena = m.notes.AppendAnnotated(b.arena, to, phase, r.node)
	}
	head, tail := m.insertAt, m.insertAt
	if m.sections.Present() {
		head, tail = m.sections.Start, m.sections.End
	}
	o.parts[0], o.parts[1], o.parts[2] = m.payload[:head], b.arena[start:len(b.arena):len(b.arena)], m.payload[tail:]
}

// usesLinkAnnotations reports whether m goes to its link's target and has no annotations of its
// own, so that its outgoing annotations depend only on the link.
func (m *message) usesLinkAnnotations() bool {
	toLinkTarget := m.in.conn != nil && !m.in.anonymous && !m.redirected
	return toLinkTarget && !m.sections.Present() && m.notes.Exchanges == 0 && m.notes.Uplink == 0
}

// outgoingAddress returns the x-opt-qd.to and x-opt-qd.phase of an outgoing copy (RT F1, F2).
func (m *message) outgoingAddress() (to []byte, phase byte) {
	if m.redirected {
		return m.notes.To, m.notes.Phase
	}
	a := m.to
	if !m.in.anonymous {
		a = m.in.addr.Load()
	}
	if a != nil && a.key.Class() == address.Mobile && a.key[1] != '0' {
		phase = a.key[1] - '0'
	}
	if !m.in.anonymous {
		return m.in.targetAddress, phase
	}
	if a != nil && a.key.Class() == address.Mobile && m.in.conn.remote.Load().tenant != "" {
		return []byte(a.key.Text()), phase // the address with its tenant prefix (RT E43)
	}
	return m.notes.To, phase // if nil, the message's own "to" field applies
}
