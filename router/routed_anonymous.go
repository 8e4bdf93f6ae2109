package router

import (
	"cmp"
	"fmt"
	"hash/maphash"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/edgeproto"
	"qdrouter/router/internal/incident"
)

// An anonymous sender gets the far half of a routed link for each link-routed address that it sends
// to (RT L41). Its messages then keep their order with the session's routed links and commits.

// A routedTarget is a link that the router attaches to carry one anonymous sender's messages to one
// link-routed address. It acts as the onward half of a routed link. The core owns it.
type routedTarget struct {
	key     targetKey
	link    *Link
	ended   bool
	closing bool // the detach is sent once the queued messages have been sent

	// usedIn is the latest connReader.round in which a message was routed to the target. The lock
	// of the sender's connection guards it.
	usedIn uint32
}

type targetKey struct {
	in   *inLink
	to   string      // the address as the client wrote it
	kind amqp.Symbol // the capability for the far half's target, such as "queue"; or ""
}

const (
	keptRoutedTargets = 256  // targets of one sending connection beyond which idle targets are closed
	maxRoutedTargets  = 1024 // limit for one sending connection, including targets that are closing
	maxClosingTargets = 4096 // limit on closing targets to one connection, which outlive their senders
)

var errTooManyTargets = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: fmt.Sprintf("the connection's anonymous messages are waiting for %d link-routed addresses", maxRoutedTargets)}

// mayTakeLinkRoute reports whether message routing has no destination for a client's anonymous
// message, and there may be a link route.
func (m *message) mayTakeLinkRoute() bool {
	isUndecided := m.in.toQueues && m.route == nil && (m.refusal == nil || sameRaw(m.refusal, rejectUnavailable))
	lacksDestination := isUndecided && (m.to == nil || !m.to.deliverable())
	return lacksDestination && m.in.conn.r.mayHaveLinkRoutes()
}

func (r *Router) mayHaveLinkRoutes() bool {
	return r.linkRoutes.hadDestination.Load() || r.linkRoutes.configured.Load() > 0
}

// routeAnonymous sets m.routed or m.refusal if a link route matches the message's address. It may
// wait for the core, and for a lookup.
func (cr *connReader) routeAnonymous(m *message, s *amqp.Sections) {
	in := m.in
	to, _, _ := s.To(m.payload)
	if in.notRoutedAt != cr.b.second || len(in.notRouted) >= maxAnonymous {
		in.notRouted = nil
		in.notRoutedAt = cr.b.second
	}
	enlisted := isTransactional(m.state) && cr.routed.routesCoordinator.Load()
	question := maphash.Bytes(hashSeed, to) + uint64(oneIf(enlisted))
	if in.notRouted[question] || isDynamicAddress(to) {
		return
	}
	key := targetKey{in, string(to), destinationKind(m.sections.Value(m.payload))}
	t := cr.lock().routes.targets[key]
	if t != nil {
		t.usedIn = cr.round
	}
	cr.unlock()
	var refusal *amqp.Error
	if t == nil {
		t, refusal = cr.openRoutedTarget(key, enlisted)
	}
	switch {
	case t != nil:
		m.routed = t.link.out
		m.to = nil
		m.refusal = nil
	case refusal != nil:
		m.refusal = amqp.AppendRejected(nil, refusal)
	case in.notRouted == nil:
		in.notRouted = map[uint64]bool{question: true}
	default:
		in.notRouted[question] = true
	}
}

// destinationKind returns the target capability with which JMS would attach to a message's
// destination, given the message's annotations. Without the capability, Artemis would create a
// topic.
func destinationKind(annotations amqp.Raw) amqp.Symbol {
	kinds := [...]amqp.Symbol{"queue", "topic", "temporary-queue", "temporary-topic"}
	if i, ok := queuelink.Lookup(annotations, "x-opt-jms-dest").Int(); ok && i >= 0 && i < int64(len(kinds)) {
		return kinds[i]
	}
	return ""
}

// openRoutedTarget creates the routedTarget for an address, with the checks that a sender's attach
// would get. Both results are nil if the address is not link-routed.
//
// enlisted is true for a message in an external broker's transaction. At an edge router, only such
// a message waits for an address lookup, because its transaction needs the uplink anyway.
func (cr *connReader) openRoutedTarget(key targetKey, enlisted bool) (t *routedTarget, refusal *amqp.Error) {
	var reply chan *amqp.Message
	cr.r.callCore(func(co *core) {
		t, refusal = co.routed.attachTarget(key, cr.round, func(q edgeproto.Question) bool {
			e, answer := co.edge, make(chan *amqp.Message, 1)
			known := e.judge(q) == edgeproto.WasRouted
			if known || enlisted { // for a known route, the answer only refreshes the cache
				e.lookups.call(e.newLookup(q, lookupTimeout, func(m *amqp.Message) { answer <- m }))
			}
			if enlisted && !known {
				reply = answer
			}
			return known
		})
	})
	if reply == nil {
		return t, refusal
	}
	var m *amqp.Message
	select {
	case m = <-reply:
	case <-cr.r.coreDone:
	}
	if m == nil {
		return nil, errRouteCutOff
	}
	known, _ := decodeLookupReply(m)
	cr.r.callCore(func(co *core) {
		t, refusal = co.routed.attachTarget(key, cr.round, func(edgeproto.Question) bool { return known })
	})
	return t, refusal
}

// attachTarget is the part of openRoutedTarget that runs in the core. round is the reader's current
// round. At an edge router, isRouted answers in place of the interior router whether the address is
// link-routed.
func (rl *routedLinks) attachTarget(key targetKey, round uint32, isRouted func(edgeproto.Question) bool) (*routedTarget, *amqp.Error) {
	in, c := key.in, key.in.conn
	a := &amqp.Attach{Name: "anonymous." + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{}, Target: &amqp.Target{Address: amqp.Some(key.to)}}
	if key.kind != "" {
		a.Target.Capabilities = amqp.AppendValue(nil, []amqp.Symbol{key.kind})
	}
	who := c.principal()
	p := who.CheckAttach(a, 0)
	if rl.routing == nil || in.removed {
		return nil, nil
	}
	isForbidden := p.Denied() != nil || who.CheckReserved(gateHost{c}, a, p.Name()) != nil
	if isForbidden || rl.isMessageRouted(p.Name()) || rl.skipsTemplateRoute(&in.link, a, p) {
		return nil, nil
	}
	d, a := rl.queryRoute(c, a, p.Name(), SaidNothing)
	if d != nil && d.Ask != "" && isRouted(edgeproto.Question{Address: d.Ask, Sends: true}) {
		d, a = rl.queryRoute(c, a, p.Name(), SaidRouted)
	}
	if d == nil || d.Ask != "" {
		return nil, nil
	}
	to, refusal := rl.destinationOf(d)
	if p.DeniedIfRouted() != nil {
		refusal = p.DeniedIfRouted().Err
	}
	if refusal != nil {
		return nil, refusal
	}
	rl.markOrigin(c, a, d)
	passTerms(to, d.Attach, a)
	t := &routedTarget{key: key, usedIn: round}
	if refusal := t.open(rl.core, to, d.Attach); refusal != nil {
		return nil, refusal
	}
	return t, nil
}

// open creates the link that carries an anonymous sender's messages to a link-routed address, and
// attaches it with a. Messages wait on it until the broker has answered.
func (t *routedTarget) open(co *core, to *Conn, a *amqp.Attach) *amqp.Error {
	in, c := t.key.in, t.key.in.conn
	// Close the idle targets. A target used in this round is not idle, although its load does not
	// count those messages yet.
	if c.routed.openTargets >= keptRoutedTargets {
		co.routed.closeTargets(c, func(o *routedTarget) bool { return o.usedIn != t.usedIn && o.link.out.load.Load() == 0 })
	}
	if c.routed.openTargets >= maxRoutedTargets {
		return errTooManyTargets
	}
	l, err := co.prepareLink(to.lock(), func(lc *lockedConn) (*session, error) { return lc.routedSession(in.sess) }, a, t)
	to.unlock()
	if err != nil {
		return refusalOfAttach(err)
	}
	t.link = l
	l.recordTermini(a) // checkCC needs the target before the answer
	c.routed.openTargets++
	in.sess.routed.Store(true)
	co.routed.pairLink(l, &linkPair{in: in, out: l.out, anonymous: true, owningAddr: string(address.MobileKey('0', t.key.to))}, true)
	lc := c.lock()
	if lc.routes.targets == nil {
		lc.routes.targets = map[targetKey]*routedTarget{}
	}
	lc.routes.targets[t.key] = t
	lc.unlock()
	co.routed.tryAddress(to, a, func() bool { return t.ended }, func(refusal *amqp.Error) {
		co.withConnLocked(to, func(lc *lockedConn, _ *batch) {
			if lc.dead || l.sess.s.Ended() || l.closed {
				refusal = cmp.Or(refusal, errLinkLost)
			}
			l.peerError = refusal
			if refusal == nil {
				l.amqp.Attach(a)
			}
		})
		if refusal != nil && !t.ended {
			t.Detached(true, refusal)
		}
	})
	return nil
}

// isMessageRouted reports whether anonymous messages to a name stay in the address table although a
// link route may match it.
func (rl *routedLinks) isMessageRouted(name address.Name) bool {
	key, ok := rl.core.home.KeyOf(name, '0')
	return !ok || isDynamic(key) || rl.core.isWaypoint(key.Text()) || rl.core.catalog.Lookup(name.String()) != nil
}

// closeTargetsOf closes the links that have carried an ended anonymous sender's messages to
// link-routed addresses.
func (rl *routedLinks) closeTargetsOf(l *link) {
	if l.in != nil && l.in.toQueues {
		rl.closeTargets(l.conn, func(t *routedTarget) bool { return t.key.in == l.in })
	}
}

// closeTargets detaches the selected links that carry a connection's anonymous messages to
// link-routed addresses, after their waiting messages have been sent.
func (rl *routedLinks) closeTargets(c *Conn, selected func(*routedTarget) bool) {
	var closing []*routedTarget
	lc := c.lock()
	for key, t := range lc.routes.targets {
		if selected(t) {
			closing = append(closing, t)
			delete(lc.routes.targets, key)
		}
	}
	lc.unlock()
	for _, t := range closing {
		to := t.link.conn
		t.closing = true
		to.routed.closingTargets++
		if to.routed.closingTargets > maxClosingTargets {
			t.Detached(true, &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "too many closed senders wait for the broker's credit"})
		} else {
			t.link.detachAfterQueue(true, nil)
		}
	}
}

// Attached implements LinkOwner.
func (t *routedTarget) Attached(a *amqp.Attach) {
	if a.Target != nil { // after a refusal, the messages wait for the error in the detach
		t.link.recordTermini(a)
		t.link.noteTerms(a)
		t.link.putInService()
	}
}

// Detached implements LinkOwner.
func (t *routedTarget) Detached(closed bool, err *amqp.Error) {
	t.link.Detach(closed, nil)
	t.end(err)
}

// Lost implements LinkOwner.
func (t *routedTarget) Lost(bool) { t.end(t.link.noteLoss(t.link.up)) }

// end forgets an anonymous sender's link to a link-routed address, so that the next message
// attaches another. If presettled messages are lost, it detaches their sender.
func (t *routedTarget) end(err *amqp.Error) {
	co, in, out := t.link.core, t.key.in, t.link.out
	if t.ended {
		return
	}
	t.ended = true
	in.conn.routed.openTargets--
	out.conn.routed.closingTargets -= oneIf(t.closing)
	if lc := in.conn.lock(); lc.routes.targets[t.key] == t {
		delete(lc.routes.targets, t.key)
	}
	in.conn.unlock()
	out.conn.lock()
	dropped, why := out.counts.DroppedPresettled, cmp.Or(err, out.sess.reasonOfLoss(false))
	if in.removed { // a sender that has left gets no outcomes, so its unsent messages are lost too
		dropped += out.pair.unsent
	}
	out.conn.unlock()
	if dropped > 0 {
		co.NoteFailure(Failure{What: incident.MessagesDropped, Address: t.key.to, Count: dropped, Reason: why.Error()})
		co.routed.detachSender(in, why)
	}
}
