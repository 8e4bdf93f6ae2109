package router

import (
	"slices"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// An exchange sends to an embedded queue as an anonymous sender does, through a queueBinding of the
// link on which the message arrived (RT X5a). The copy therefore waits through an outage, and is
// stored once.
//
// A full queue pauses the sender. A queue that has been unavailable for timing.SendPatience gets no
// copies until it is available again.

// queueCopies tracks the copies that exchanges have sent to queues for one incoming link. One
// message can have several copies, so they get delivery ids of their own, on a link and session
// that exist only in the router. The lock of the link's connection guards the ids.
type queueCopies struct {
	in      inLink
	sess    session
	nextID  amqp.Serial
	pending amqp.Unsettled[queueCopy]
}

type queueCopy struct {
	d        *delivery
	of       *deliveryCopy // the matching copy of the sender's delivery; nil if the message is presettled
	creditTo *inLink       // the sender whose credit a presettled copy holds; otherwise nil
}

// noteAvailability records for exchanges whether the binding's queue has an online broker. The
// deadline of an outage counts from its start, which may be before the binding was created.
func (qb *queueBinding) noteAvailability(available bool) {
	switch route := qb.anonymous; {
	case route == nil:
	case available:
		route.downAt.Store(0)
	default:
		route.downAt.CompareAndSwap(0, max(qb.core.now()+int64(timing.SendPatience-qb.outageSoFar()), 1))
	}
}

// outageSoFar returns the time since the last of the queue's live brokers went offline, or 0 if
// none has.
func (qb *queueBinding) outageSoFar() (shortest time.Duration) {
	q, found := qb.core.catalog.Lookup(qb.name), false
	for i := 0; q != nil && !queuelink.IsTemporary(qb.name) && i < len(q.Holders); i++ {
		h := &q.Holders[i]
		if h.Role == directory.Live && len(h.Online) == 0 && (!found || qb.core.catalog.UnreachedFor(h) < shortest) {
			shortest, found = qb.core.catalog.UnreachedFor(h), true
		}
	}
	return shortest
}

// admitCopy reports whether an exchange may send a copy of a message to the queue of route, which
// it may unless the queue has been unavailable for too long. A refused presettled copy is counted
// as dropped.
func (cr *connReader) admitCopy(route *anonymousRoute, settled bool) bool {
	downAt := route.downAt.Load()
	admitted := downAt == 0 || cr.b.now < downAt
	if settled && !admitted {
		defer cr.lock().unlock()
		route.kept.CountDrop("an exchange skips the queue, which has been unavailable for too long")
	}
	return admitted
}

func (in *inLink) ensureQueueCopies() *queueCopies {
	if in.queueCopies == nil {
		q := &queueCopies{}
		q.sess.conn = in.conn
		q.sess.s = in.sess.s
		q.sess.queueCopies = q
		q.in.conn, q.in.amqp, q.in.sess, q.in.fromRouter, q.in.closed = in.conn, in.amqp, &q.sess, in.isFromBroker(), true
		in.queueCopies = q
	}
	return in.queueCopies
}

// isOfExchange reports whether the link is that of a queueCopies, and so carries an exchange's copies.
func (in *inLink) isOfExchange() bool { return in.sess != nil && in.sess.queueCopies != nil }

// feedsQueue reports whether a next hop is an embedded queue or topic.
func (v *exchangeView) feedsQueue(r *Router) bool {
	v.compiled.Do(v.compile)
	isQueue := func(h *hop) bool { return h != nil && h.mayBeQueue(r) }
	return isQueue(v.alternate) || slices.ContainsFunc(v.hops, isQueue)
}

func (h *hop) mayBeQueue(r *Router) bool {
	d := r.core.catalog
	return d.InUse() && h.phase == 0 && h.addr.key.Class() == address.Mobile && d.MayServe(h.addr.key.Text())
}

// routeToHop returns the route to the queue at h for a copy of m, or nil if the copy must use the
// address table. Presettled messages from another router always use the table, because no credit
// would bound them while they wait.
func (cr *connReader) routeToHop(m *message, settled bool, h *hop) (route *anonymousRoute) {
	suitsOutbox := !m.incomplete && m.state == nil && m.in.conn == cr.Conn && m.in.sess != nil
	if !suitsOutbox || (settled && !cr.servesClients()) || !h.mayBeQueue(cr.r) {
		return nil
	}
	cache := &m.in.ensureQueueCopies().in
	route = cr.cachedRoute(cache, h.to)
	if route != nil || cache.addresses[string(h.to)] != nil {
		return route
	}
	l := &m.in.link
	cr.r.callCore(func(co *core) {
		takesMessages := func(holder directory.Holder) bool { return holder.Role != directory.Draining }
		if q := co.catalog.Lookup(h.addr.key.Text()); q != nil && (len(q.Holders) == 0 || slices.ContainsFunc(q.Holders, takesMessages)) {
			route = co.bindAnonymous(l, address.NameOf(h.addr.key.Text()), cr.round)
		}
	})
	if cache.routes == nil || len(cache.routes) >= maxAnonymous {
		cache.routes, cache.addresses = map[string]*anonymousRoute{}, map[string]*addressEntry{}
	}
	cache.routes[string(h.to)] = route
	if route == nil {
		cache.addresses[string(h.to)] = h.addr
	}
	return route
}

// sendToQueue passes an exchange's copy to the queue of l.m.route. The router retains the copy
// until the queue settles it, and sends it at once if a link to the broker is available.
func (cr *connReader) sendToQueue(l *leg, creditTo *inLink) {
	m, q, lc := l.m, l.m.in.queueCopies, cr.lock()
	if l.copy == nil && creditTo == nil { // every presettled copy holds credit, so that the slowest queue sets the pace
		creditTo = m.in
		creditTo.credit.Remove(1)
	}
	m.in = &q.in
	m.id = q.nextID
	m.settled = l.copy == nil
	q.nextID++
	entry := queueCopy{of: l.copy, creditTo: creditTo}
	if buffer := lc.assignBrokerLink(m, cr.b); buffer == nil {
		entry.finish(m.refusal, cr.b)
	} else {
		if !m.settled {
			m.d = lc.newDelivery(m, cr.b)
		}
		lc.keep(buffer, m, cr.b)
		entry.d = m.d
		q.pending.Put(m.id, entry)
	}
	lc.unlock()
	if m.via != nil {
		cr.r.sendCopy(&leg{m: m, out: m.via.out}, nil, creditHold{}, cr.b)
	}
}

// settleQueueCopies applies the queues' outcomes to an exchange's copies. It replaces
// applyInDisposition for the session of a queueCopies.
func (lc *lockedConn) settleQueueCopies(r *inDisposition, b *batch) {
	pending := &r.sess.queueCopies.pending
	for id := r.first; r.settled && id != r.last+1; id++ {
		d, outcome := pending.Get(id).d, r.state
		if d == nil || (d.kept && lc.takeBack(d, outcome, b.now)) {
			continue
		}
		if d.kept {
			d.takeKept().End(outcome)
		}
		pending.Take(id).finish(outcome, b)
	}
}

func (q queueCopy) finish(outcome amqp.Raw, b *batch) {
	if q.of != nil {
		b.reportOutcome(q.of, outcome, true)
		return
	}
	code, _ := amqp.StateCode(outcome)
	b.returnOwnedCredit(q.creditTo, code)
}
