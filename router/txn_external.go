package router

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/txn"
)

// A commit at an external broker must apply all of the transaction's messages and acknowledgements
// (its "work"), or fail (RT L42). Work on a routed link that shares the coordinator's connection
// stays in order with the commit; see routed_commit.go. This file watches the outcomes of all work,
// at each router on the route to the coordinator.

var (
	rejectSecondBroker = rejection(queuelink.UnknownID, txn.SecondBroker)
	rejectNoRollback   = rejection(amqp.ErrCondNotAllowed, txn.NoRollback)
)

// A sendID names a delivery, also after its link has ended.
type sendID struct {
	sess *session
	id   amqp.Serial
}

// A heldCommand is a commit that waits for outcomes, or a later message to its coordinator.
type heldCommand struct {
	message
	request *queuelink.Request
}

// noteDeclared records the transaction with which a coordinator has answered d. d may be nil.
func (lc *lockedConn) noteDeclared(d *delivery, id string) {
	if d == nil || !d.in.isRouted() || !d.in.pair.toCoordinator {
		return
	}
	p := d.in.pair
	if sess := d.in.sess; sess.lostCoordinator {
		sess.lostCoordinator = false
		lc.watchSkipped(sess)
	}
	lc.ensureTransactions().external.Declare(id, p, func(other *linkPair) bool { return other.out.conn == p.out.conn })
}

func (lc *lockedConn) failExternal(id, reason string) {
	lc.ensureTransactions().external.Fail(id, reason)
}

// forgetDeclared forgets the transactions and held commands of a link that has ended. Its
// coordinator rolls them back.
func (lc *lockedConn) forgetDeclared(in *inLink) {
	if !in.isRouted() || !in.pair.toCoordinator || lc.transactions == nil {
		return
	}
	for _, h := range in.pair.heldCommands {
		lc.account.Charge(-len(h.payload))
	}
	in.pair.heldCommands = nil
	lc.transactions.external.ForgetOf(in.pair)
	in.sess.lostCoordinator = lc.remote.Load().traits.TransactsBySession
}

// An externalTransaction is the result of looking up a transaction that was declared at an external
// broker. coordinator is nil if no such transaction is open.
type externalTransaction struct {
	id          string
	coordinator *linkPair
	sole        bool // no other broker has declared the id
}

func (lc *lockedConn) externalOf(state amqp.Raw) (t externalTransaction) {
	if lc.transactions != nil && !lc.transactions.external.IsEmpty() && isTransactional(state) {
		t.id, _ = queuelink.ParseState(state)
		t.coordinator, t.sole = lc.transactions.external.Coordinator(t.id)
	}
	return t
}

// excludes reports whether the link far, which the router has attached, cannot take part in the
// transaction because it does not end at the coordinator's connection. It is false if both lead to
// other routers, because their paths may meet again.
func (t externalTransaction) excludes(far *link) bool {
	return t.sole && far.conn != t.coordinator.out.conn && (far.external || t.coordinator.out.external)
}

// excludesHostOf reports whether a client's own link to an external queue cannot take part in the
// transaction, because it is known to end at another connection than the coordinator's. bl may be
// nil.
func (t externalTransaction) excludesHostOf(bl *brokerLink) bool {
	return t.sole && bl.isPrivate() && t.coordinator.broker != "" && !bl.queueHost.IsOn(t.coordinator.broker)
}

// routedLink returns the outgoing link of the link route that carries a message, or nil.
func (m *message) routedLink() *outLink {
	if m.in.isRouted() {
		return m.in.pair.out
	}
	return m.routed
}

// admitExternalWork refuses transactional work on a routed link that leads away from its
// coordinator. Work whose outcome the commit awaits travels unsettled.
func (lc *lockedConn) admitExternalWork(m *message) {
	switch t, out := lc.externalOf(m.state), m.routedLink(); {
	case t.coordinator == nil || m.refusal != nil || m.isWatchedElsewhere():
	case out != nil && t.excludes(&out.link):
		m.refusal = rejectSecondBroker
	case m.settled && m.orderIn(t) != txn.InOrder:
		m.settled = false
	}
}

// isWatchedElsewhere reports whether the tracking of external brokers' transactions can ignore a
// message's outcome: the message is for an embedded queue, or this router only relays it between
// the client's router and an external queue.
func (m *message) isWatchedElsewhere() bool {
	return m.via != nil && !(m.via.private && m.in.conn.servesClients())
}

// orderIn returns how the discharge of t is ordered with the message: whether it must wait for the
// message's outcome. It never waits for the consumer of a dynamic address, which may settle only after
// the commit. Nor does it wait for a message-routed delivery from another router, which gets no outcome
// if it is orphaned.
func (m *message) orderIn(t externalTransaction) txn.Order {
	switch out := m.routedLink(); {
	case out != nil && out.conn != t.coordinator.out.conn:
		return txn.Apart
	case out != nil && out.pair.anonymous, out == nil && m.in.conn.servesClients() && !m.isDynamic():
		return txn.Awaited
	}
	return txn.InOrder
}

// isAwaited reports whether a discharge needs a delivery's outcome. Its sender's settlement is then
// ignored.
func (lc *lockedConn) isAwaited(d *delivery) bool {
	return lc.transactions != nil && lc.transactions.external.IsAwaited(sendID{d.in.sess, d.id})
}

// refusesAcknowledgement reports whether a transactional state would go to a second broker. It then
// fails the transaction, or detaches the consumer if the coordinator's link does not pass this
// router.
func (lc *lockedConn) refusesAcknowledgement(dc *deliveryCopy, state amqp.Raw, b *batch) bool {
	in, out := dc.d.in, dc.out
	if in == nil || dc.terminal {
		return false
	}
	mayBeFromExternal := in.external || out.isRouted() || in.brokerLink.isPrivate()
	if !mayBeFromExternal {
		return false
	}
	t := lc.externalOf(state)
	if t.sole && in.brokerLink.isPrivate() {
		in.brokerLink.noteTransactedAck(t.coordinator, b)
	}
	switch {
	case t.excludes(&in.link), t.excludesHostOf(in.brokerLink):
		lc.failExternal(t.id, txn.SecondBroker)
	case !in.lacksCoordinator(state):
		return false
	case out.isRouted():
		err := &amqp.Error{Condition: queuelink.UnknownID, Description: txn.SecondBroker}
		b.postOutLinkEnd(event{kind: eventCall, link: &out.link, call: func(co *core) { co.detachReceiver(out, err) }})
	}
	return true
}

// refusalOfLegs returns the rejection for a message of an external transaction that would reach a
// consumer which cannot roll it back, or nil. Each router lets such a message continue only to a
// broker, or towards the coordinator, where the next router decides again. A waypoint leads to a
// broker on any path. A dynamic address is exempt, so that a transacted service can reply.
func (cr *connReader) refusalOfLegs(m *message, legs []leg) amqp.Raw {
	if !cr.needsExternalRollback(m) {
		return nil
	}
	t := cr.lock().externalOf(m.state)
	cr.unlock()
	for _, l := range legs {
		switch out := l.out; {
		case out == nil:
			return rejectNoRollback
		case t.coordinator != nil && out.conn == t.coordinator.out.conn:
		case out.external && t.excludes(&out.link):
			return rejectSecondBroker
		case out.external:
		case !out.conn.opts.Role.OfRouters() || !cr.r.isWaypoint(l.a.key.Text()):
			return rejectNoRollback
		}
	}
	return nil
}

// trackExternalWork fails the external transaction, if any, of a message without a destination, and
// otherwise watches for its outcome.
func (cr *connReader) trackExternalWork(m *message, legs []leg) {
	if !cr.routed.routesCoordinator.Load() || m.isWatchedElsewhere() {
		return
	}
	lc := cr.lock()
	defer lc.unlock()
	switch t := lc.externalOf(m.state); {
	case t.coordinator == nil:
	case len(legs) == 0:
		lc.transactions.external.Refuse(t.id, m.routingFailure().outcome)
	case m.d != nil:
		lc.transactions.external.Watch(t.id, sendID{m.in.sess, m.id}, m.orderIn(t))
	}
}

// noteExternalOutcome records the disposition r for watched messages of external transactions, and
// sends the commits that were waiting for it.
func (lc *lockedConn) noteExternalOutcome(r *inDisposition, b *batch) {
	all := &lc.transactions.external
	for id := r.first; id != r.last+1 && !all.IsEmpty(); id++ {
		lc.releaseCommands(all.Answer(sendID{r.sess, id}, r.state, r.settled), b)
	}
}

// endExternalWork stops watching a delivery that will get no outcome.
func (lc *lockedConn) endExternalWork(sess *session, id amqp.Serial, b *batch) {
	if lc.transactions != nil {
		lc.releaseCommands(lc.transactions.external.End(sendID{sess, id}), b)
	}
}

// releaseCommands forwards the commits, and the commands behind them, that a link to an external
// coordinator has delayed for outcomes that have now arrived. p may be nil.
func (lc *lockedConn) releaseCommands(p *linkPair, b *batch) {
	for p != nil && len(p.heldCommands) > 0 && !lc.awaitsOutcomes(p.heldCommands[0].request) {
		h := p.heldCommands[0]
		p.heldCommands[0], p.heldCommands = nil, p.heldCommands[1:]
		lc.account.Charge(-len(h.payload))
		lc.vetoCommit(&h.message, h.request, b)
		lc.r.sendCopy(&leg{m: &h.message, out: p.out}, nil, creditHold{}, b)
	}
}

// awaitsOutcomes reports whether a request discharges a transaction whose work is in flight.
func (lc *lockedConn) awaitsOutcomes(request *queuelink.Request) bool {
	return request != nil && !request.Declare && lc.transactions != nil && lc.transactions.external.Awaits(request.ID)
}

// holdCommand holds a message to an external coordinator if it must wait for outcomes or behind an
// earlier held message, and reports whether it did. Otherwise it applies vetoCommit.
func (cr *connReader) holdCommand(m *message) bool {
	if m.refusal != nil {
		return false
	}
	p, request := m.in.pair, queuelink.RequestIn(m.payload)
	lc := cr.lock()
	defer lc.unlock()
	if len(p.heldCommands) == 0 && !lc.awaitsOutcomes(request) {
		lc.vetoCommit(m, request, cr.b)
		return false
	}
	h := &heldCommand{*m, request}
	h.payload, h.tag, h.owned, h.span = bytes.Clone(m.payload), bytes.Clone(m.tag), true, nil
	p.heldCommands = append(p.heldCommands, h)
	lc.account.Charge(len(h.payload))
	return true
}

// vetoCommit ends the router's part in a transaction, whose discharge m is about to be forwarded.
// If that is a commit and failExternal has marked the transaction, it rewrites m as a rollback and
// rejects the client's delivery.
func (lc *lockedConn) vetoCommit(m *message, request *queuelink.Request, b *batch) {
	if request == nil || request.Declare || lc.transactions == nil {
		return
	}
	reason := lc.transactions.external.Discharge(request.ID)
	if request.Fail || reason == "" {
		return
	}
	m.payload, m.tag, m.owned = queuelink.RollbackRequest(request.ID), bytes.Clone(m.tag), true
	if m.d != nil {
		b.addInDisposition(m.d, rejection(queuelink.Rollback, reason), true, false)
		m.d = &delivery{id: m.id, arrivedAt: b.second} // the coordinator's answer is discarded
	}
}
