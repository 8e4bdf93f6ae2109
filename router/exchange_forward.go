package router

import (
	"slices"
	"sync"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/router/internal/annotation"
)

// exchangeView is the snapshot of an exchange that readers use. Only its counters change.
type exchangeView struct {
	x         *exchange // the live exchange, used for its counters
	bindings  []*binding
	alternate *hop

	// The fields below are built on first use, because each added binding creates a new view.
	compiled sync.Once
	topics   *address.Topics
	hops     []*hop  // the distinct next hops
	hopOf    []int32 // for each binding, its index in hops
}

func (v *exchangeView) compile() {
	v.topics = address.NewTopics(v.x.cfg.Method)
	v.hopOf = make([]int32, len(v.bindings))
	index := make(map[*addressEntry]int32, len(v.bindings))
	for i, y := range v.bindings {
		if y.deleted.Load() {
			continue
		}
		v.topics.Add(y.cfg.Key, int32(i))
		h, ok := index[y.hop.addr]
		if !ok {
			h = int32(len(v.hops))
			index[y.hop.addr] = h
			v.hops = append(v.hops, y.hop)
		}
		v.hopOf[i] = h
	}
}

// match returns the distinct next hops of the bindings that match subject, and increments the
// counters of those bindings (RT X2, X7).
func (v *exchangeView) match(subject []byte) (hops []*hop) {
	v.compiled.Do(v.compile)
	var few [16]int32
	found := v.topics.Match(subject, few[:0])
	for i, y := range found {
		v.bindings[y].matched.Add(1)
		found[i] = v.hopOf[y]
	}
	slices.Sort(found)
	for _, h := range slices.Compact(found) {
		hops = append(hops, v.hops[h])
	}
	return hops
}

// needsWholeMessage reports whether a message must be complete before it enters the exchange,
// because a next hop is an in-process subscriber or another exchange (RT F62).
func (v *exchangeView) needsWholeMessage() bool {
	v.compiled.Do(v.compile)
	return (v.alternate != nil && v.alternate.needsWholeMessage()) || slices.ContainsFunc(v.hops, (*hop).needsWholeMessage)
}

func (h *hop) needsWholeMessage() bool {
	f := h.addr.fwd.Load()
	return len(f.subs) > 0 || f.exchange != nil
}

// An exchangeWalk follows one message through an exchange, and through any further exchanges that
// its bindings lead to.
type exchangeWalk struct {
	*connReader
	subject    []byte
	hasSubject bool        // the message has a subject
	path       []*exchange // the exchanges on the current path, which are not entered again
	legs       []leg       // the result: the copies to send, apart from queueLegs
	direct     []*message  // the messages in legs that go to the own address of an exchange (RT X3)

	d         *delivery // the sender's delivery; nil if the message is presettled
	queueLegs []leg     // the copies for embedded queues
	queueDown bool      // one of the destinations is an embedded queue that cannot be reached
}

// routeThroughExchange appends the destinations that the exchange at m's address selects for m.
// The sender of an unsettled message gets their combined outcome (RT X5). If one of them is an
// embedded queue that is down, nothing is sent, so that the sender can repeat the message without
// causing duplicates.
func (cr *connReader) routeThroughExchange(m *message, legs []leg) []leg {
	p := exchangeWalk{connReader: cr, legs: legs, d: m.d}
	p.readSubject(m)
	p.enterExchange(m, m.to, m.fwd)
	if p.queueDown {
		clear(p.legs[len(legs):])
		return legs
	}
	p.legs = append(p.legs, p.queueLegs...)
	if cr.needsExternalRollback(m) {
		p.omitMonitors(len(legs))
	}
	if m.d != nil && len(p.legs) > len(legs) {
		m.d.awaitHops(p.legs[len(legs):], p.direct)
	}
	return p.legs
}

// omitMonitors prepares p.legs[first:] for a transaction of an external broker. If the message has a
// next hop, it removes the copies for consumers of an exchange's own address, which could not roll
// them back (RT L42). A copy that leads to a broker stays. So does one that another router's exchange
// would evaluate, and refusalOfLegs decides on it. The outcomes of all remaining copies count,
// because the commit must be whole.
func (p *exchangeWalk) omitMonitors(first int) {
	direct := p.direct
	p.direct = nil
	isForHop := func(l leg) bool { return !slices.Contains(direct, l.m) }
	if !slices.ContainsFunc(p.legs[first:], isForHop) {
		return
	}
	kept := slices.DeleteFunc(p.legs[first:], func(l leg) bool {
		switch {
		case isForHop(l):
			return false
		case l.leadsToRouter():
			return l.m.notes.Exchanges == annotation.Evaluated && !p.r.isWaypoint(l.a.key.Text())
		}
		return l.out == nil || !l.out.external
	})
	p.legs = p.legs[:first+len(kept)]
}

// needsExternalRollback reports whether m may belong to a transaction of an external broker, and
// must not reach a consumer unless that commits. A message to a dynamic address is exempt.
func (cr *connReader) needsExternalRollback(m *message) bool {
	return m.state != nil && cr.routed.routesCoordinator.Load() && isTransactional(m.state) && !m.isDynamic()
}

// readSubject finds the subject of m. It returns false if more of the message must arrive first. A
// malformed message has no subject.
func (p *exchangeWalk) readSubject(m *message) bool {
	s, err := amqp.WalkMessage(m.payload, amqp.DepthProperties, false)
	if err == amqp.ErrNeedMore {
		return false
	}
	if err == nil {
		p.subject, p.hasSubject, err = s.Subject(m.payload)
	}
	p.hasSubject = p.hasSubject && err == nil
	return true
}

// enterExchange sends m to the consumers of the exchange's own address and to the next hops of the
// matching bindings, or else to the alternate (RT X2 to X4). It reports whether any copy was sent.
// It sends nothing if the exchange is already on the path, or if m has reached
// annotation.MaxExchanges.
func (p *exchangeWalk) enterExchange(m *message, a *addressEntry, f *forwarding) bool {
	v := f.exchange
	x := v.x
	if slices.Contains(p.path, x) {
		return false
	}
	x.received.Add(1)
	if m.notes.Exchanges >= annotation.MaxExchanges {
		x.dropped.Add(1)
		return false
	}
	p.path = append(p.path, x)
	wasDown := p.queueDown
	isQueue, sent := p.addQueueLegs(m, a, f)
	direct, first := *m, len(p.legs)
	if !isQueue && f.outs.len()+len(f.subs)+len(f.remotes) > 0 {
		direct.d = nil // awaitHops registers the copies for all destinations together
		p.direct = append(p.direct, &direct)
		sent = p.addLegs(&direct, a, f)
	}
	toRouter := a.distribution() != Multicast && slices.ContainsFunc(p.legs[first:], leg.leadsToRouter)
	if p.hasSubject {
		for _, h := range v.match(p.subject) {
			forwarded := p.sendToHop(m, h)
			sent = sent || forwarded
			if forwarded && toRouter { // the next router may have the same exchange, and must not apply it again
				direct.notes.Exchanges = annotation.Evaluated
			}
		}
	}
	if !sent && v.alternate != nil {
		down := p.queueDown
		p.queueDown = wasDown // the alternate stands in for a queue that is down
		sent = p.sendToHop(m, v.alternate)
		if !sent {
			p.queueDown = p.queueDown || down
		} else if !p.queueDown {
			x.diverted.Add(1)
		}
	}
	if sent && !p.queueDown {
		x.forwarded.Add(1)
	} else {
		x.dropped.Add(1)
	}
	p.path = p.path[:len(p.path)-1]
	return sent
}

// sendToHop sends a copy to a next hop, as a message that originates at this router (RT X2). It
// reports whether the hop has a destination.
func (p *exchangeWalk) sendToHop(m *message, h *hop) bool {
	next := *m
	next.d = nil // awaitHops registers the copies for all destinations together
	next.excludedConn = nil
	next.redirectTo(h)
	next.notes.HasIngress = false
	next.notes.Ingress = nil
	next.notes.Trace = nil
	next.notes.Hops = 0
	next.notes.Uplink = 0
	if m.in.fromRouter || m.in.isOnEdgeConn() {
		next.notes.Exchanges++
	}
	f := h.addr.fwd.Load()
	if f.exchange != nil {
		return p.enterExchange(&next, h.addr, f)
	}
	next.route = p.routeToHop(m, p.d == nil, h)
	if next.route != nil && !p.admitCopy(next.route, p.d == nil) {
		p.queueDown = p.d != nil
		return false
	}
	if next.route != nil {
		p.queueLegs = append(p.queueLegs, leg{m: &next})
		return true
	}
	if isQueue, sent := p.addQueueLegs(&next, h.addr, f); isQueue {
		return sent
	}
	return f.paths() > 0 && p.addLegs(&next, h.addr, f)
}

// addLegs adds the destinations of the address a to the copies to send, and reports whether there
// are any.
func (p *exchangeWalk) addLegs(m *message, a *addressEntry, f *forwarding) bool {
	n := len(p.legs)
	p.legs = p.r.distribute(m, a, f, p.legs)
	return len(p.legs) > n
}

// countDropped counts a message that arrived while the exchange had no destination (RT X4, X7).
func (v *exchangeView) countDropped() {
	v.x.received.Add(1)
	v.x.dropped.Add(1)
}

// addQueueLegs appends the destinations of m at a to p.queueLegs, if a is an embedded queue and the
// sender waits for an outcome. isQueue reports whether both are true, and sent whether a
// destination was found. It sets p.queueDown if a live queue has none.
func (p *exchangeWalk) addQueueLegs(m *message, a *addressEntry, f *forwarding) (isQueue, sent bool) {
	if p.d == nil {
		return false, false
	}
	isQueue, live := p.r.core.catalog.QueueAt(a.key)
	if !isQueue {
		return false, false
	}
	n := len(p.queueLegs)
	if f.outs.len()+len(f.subs)+len(f.remotes) > 0 {
		next := *m
		next.d = nil
		p.queueLegs = p.r.distribute(&next, a, f, p.queueLegs)
	}
	sent = len(p.queueLegs) > n
	p.queueDown = p.queueDown || (live && !sent)
	return true, sent
}
