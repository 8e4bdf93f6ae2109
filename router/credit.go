package router

import (
	"math/rand/v2"
	"sync"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/credit"
)

// The credit of an incoming link has one of these sources:
//
//	Link                        Source of its credit                       Code
//	plain address or anonymous  the link's account, as its messages end    returnCredit
//	from another router         the arrival of its messages                replenishRouterCredit
//	routed                      the receiver at the far end, unchanged     grantRoutedCredit
//	to or from a queue          the offers of its broker links             updateCredit
//
// "From another router" means inLink.fromRouter: an inter-router link, or an anonymous link on an
// edge connection. An edge router's proxy link for one address uses its account. So does a client's
// anonymous link, even for messages to queues.
//
// The engine then applies two bounds, which change none of the sources. The commit gate sets a
// floor, so that a transaction can send all its messages (package commitgate). A rate limit sets a
// ceiling, which takes precedence (package ratelimit).

// usesAccount reports whether the link is open and regains credit as its own messages are settled
// or dropped, through its credit.Account, instead of from a queue or a remote receiver.
func (in *inLink) usesAccount() bool {
	return in.isPacedHere() && !in.usesQueue()
}

// isPacedHere reports whether the end of a message frees credit on the link. A routed link only
// relays its receiver's credit (RT L26), and another router regains credit when a message arrives.
func (in *inLink) isPacedHere() bool { return !in.closed && !in.fromRouter && !in.isRouted() }

// returnCredit handles the credit of n messages that have ended. It adds the credit to the sender's
// account and grants what is due. A link to or from a queue has its credit recomputed instead.
func (lc *lockedConn) returnCredit(in *inLink, n uint32) {
	if !in.usesAccount() {
		lc.resizeWindow(in)
		if n > 0 && in.isPacedHere() {
			lc.updateCredit(in)
		}
		return
	}
	in.credit.Add(n)
	lc.resizeWindow(in)
	lc.updateFlight(in, n > 0)
	window := credit.Window{Size: in.capacity, Extra: in.extraWindow(), Unused: in.amqp.CreditOut(), IsEdge: in.isOnEdgeConn()}
	switch due := in.limitByBytes(in.credit.Due(window, n)); {
	case due == 0:
	case in.congested():
		lc.waitForMemory(in)
	default:
		lc.payCredit(in, due)
	}
}

// minLargeCredit is the unused credit that a sender may have however large its messages are, so that it
// need not wait for a round trip after each.
const minLargeCredit = 4

// limitByBytes returns how much of the due credit a sender may get now (RT E46c). While presettled messages
// of a client's sender wait for their consumers, its unused credit is renewed only up to windowBytes. The router can then
// stop the sender without a pause, and the bytes in its socket stay within the CPU caches. The rest of the
// credit follows as messages arrive (noteArrivals), and all of it when none waits.
func (in *inLink) limitByBytes(due uint32) uint32 {
	if !in.isLimitedByBytes() {
		return due
	}
	most := max(in.window.MessagesIn(windowBytes), minLargeCredit)
	return min(due, most-min(most, in.amqp.CreditOut()))
}

// isLimitedByBytes reports whether a client's sender has presettled messages that hold credit, and its whole credit
// would exceed windowBytes. Unsettled messages do not count: their consumer may settle none until more have arrived,
// while the sender waits for the credit for a whole batch.
func (in *inLink) isLimitedByBytes() bool {
	isLarge := in.window.BytesOf(int(in.capacity)) > windowBytes
	return isLarge && in.conn.opts.Role == RoleNormal && in.held() > in.pending()+in.unrouted()
}

// payCredit grants the sender n credit, and deducts it from the credit that the router owes the
// link.
func (lc *lockedConn) payCredit(in *inLink, n uint32) {
	in.credit.Remove(n)
	lc.grantCredit(in, n)
	if in.credit.Balance() < 0 && !in.window.watched {
		in.window.watched = true
		lc.r.postCall(func(co *core) { co.watchEnlargement(in, co.now()) })
	}
}

// grantCredit gives the sender n credit unconditionally.
func (lc *lockedConn) grantCredit(in *inLink, n uint32) {
	in.amqp.Grant(n)
	if in.carriesHeartbeats {
		lc.timeEcho(in)
	}
	in.noCreditSince = 0
	in.blocked = false
}

// noteZeroCredit records the time at which the sending end of the link ran out of credit, if it
// has.
func (l *link) noteZeroCredit(credit uint32, now int64) {
	if l.noCreditSince == 0 && credit == 0 {
		l.noCreditSince = now
	}
}

// replenishRouterCredit returns to another router the credit for deliveries that have started,
// whatever their outcome (RT E46). On data links it waits until a quarter of the window is owed:
// each flow wakes the other router, which still has plenty of credit.
func (cr *connReader) replenishRouterCredit(in *inLink) {
	if in.linkType != linkControl && in.owedCredit < cr.routerCapacity/4 {
		return
	}
	lc := cr.lock()
	if !in.closed {
		lc.grantCredit(in, in.owedCredit)
	}
	cr.unlock()
	cr.b.scheduleFlush(cr.Conn)
	in.owedCredit = 0
}

// withholdCredit handles the credit of n deliveries that found no route on a link with a target.
// The sender is drained, and the credit is held until the address has a consumer (RT E47). A peer
// that once ended a session in response to a drain is not drained again. The credit is returned as
// usual if the link is exempt, or if the address has become reachable.
func (lc *lockedConn) withholdCredit(in *inLink, n uint32) {
	a := in.addr.Load()
	isExempt := a == nil || in.isOnEdgeConn() || !in.usesAccount() // an anonymous link or edge router is never drained (RT E48)
	if isExempt || (!in.credit.IsWithheld() && !a.waitIfUnreachable(in)) {
		lc.returnCredit(in, n)
		return
	}
	in.credit.Add(n)
	lc.updateFlight(in, true)
	if !in.credit.IsWithheld() {
		in.credit.Hold(credit.NoConsumer)
		if in.conn.locked.rejectsDrain { // the sender uses up its remaining credit by resending
			return
		}
		in.amqp.Draining = true
		in.amqp.FlowDue()
	}
}

// releaseWithheldCredit ends the link's drain and passes the credit that was held back to
// returnCredit. It does nothing if the connection is about to close.
func (lc *lockedConn) releaseWithheldCredit(in *inLink) {
	if lc.creditStopped {
		return
	}
	in.endWithholding()
	withheld := in.credit.Pending()
	in.credit.Remove(withheld)
	lc.returnCredit(in, withheld) // also for 0, because an enlarged window may now lend credit again
}

// endWithholding ends the drain of a link that has a new destination, and stops withholding its
// credit for lack of a consumer or because the router stops.
func (in *inLink) endWithholding() {
	in.credit.Release(credit.NoConsumer | credit.Stopping)
	in.amqp.Draining = false
}

// waitingLinks lists the links whose credit is withheld until their address has a consumer (RT E44,
// E47). Only these links are visited when a consumer attaches, so consumers that come and go cost
// the other senders nothing.
type waitingLinks struct {
	mu    sync.Mutex // may be taken while a connection is locked, never the reverse
	links []*inLink
}

// waitIfUnreachable adds a link to the waiting list and returns true, unless the address is
// reachable by now. The core makes an address reachable before it empties the list, so no link is
// left behind.
func (a *addressEntry) waitIfUnreachable(in *inLink) bool {
	w := &a.waiting
	w.mu.Lock()
	defer w.mu.Unlock()
	if a.reachable() || (!in.fallback && a.deliverable()) {
		return false
	}
	w.addLocked(in)
	return true
}

func (w *waitingLinks) add(in *inLink) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.addLocked(in)
}

func (w *waitingLinks) addLocked(in *inLink) {
	w.links = append(w.links, in)
	in.waitingIndex = len(w.links)
}

// take removes up to n links and reports whether more remain.
func (w *waitingLinks) take(n int) (links []*inLink, more bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	rest := max(0, len(w.links)-n)
	links = append(links, w.links[rest:]...)
	for _, in := range links {
		in.waitingIndex = 0
	}
	clear(w.links[rest:])
	w.links = w.links[:rest]
	if rest == 0 {
		w.links = nil
	}
	return links, rest > 0
}

// remove removes a link if it is listed.
func (w *waitingLinks) remove(in *inLink) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if in.waitingIndex == 0 {
		return
	}
	last := len(w.links) - 1
	moved := w.links[last]
	w.links[in.waitingIndex-1], moved.waitingIndex = moved, in.waitingIndex
	w.links[last] = nil
	w.links = w.links[:last]
	in.waitingIndex = 0
}

// congested reports whether memory is scarce and the link's messages would only add to a large
// backlog, at this router or beyond it. The link's connection must be locked.
func (in *inLink) congested() bool {
	if in.window.flight.WithholdsCredit(&in.conn.r.budget) {
		return true
	}
	if !in.conn.r.budget.Tight() {
		return false
	}
	if a := in.addr.Load(); a != nil {
		if f := a.fwd.Load(); f.exchange == nil {
			return f.congested(in)
		}
	}
	last := in.lastQueuedOn.Load()
	return last != nil && last.OverShare()
}

// congested reports whether every destination has a large backlog for the sender in. It samples at most
// maxComparedLinks local consumers.
func (f *forwarding) congested(in *inLink) bool {
	if len(f.subs) > 0 {
		return false
	}
	some := false
	if n := f.outs.len(); n > 0 {
		first := rand.IntN(n)
		for i := range min(n, maxComparedLinks) {
			if !f.outs.at((first + i) % n).conn.isCongestedFor(in) {
				return false
			}
		}
		some = true
	}
	for _, n := range f.remotes {
		if via := n.route.Load().via; via != nil {
			if !via.c.isCongestedFor(in) {
				return false
			}
			some = true
		}
	}
	return some
}

// waitForMemory puts the link on the list that grantMemoryWaiters serves, and requests a memory
// check. It does nothing if the link is already listed.
func (lc *lockedConn) waitForMemory(in *inLink) {
	if in.credit.WaitsForMemory() {
		return
	}
	in.credit.Hold(credit.Memory)
	r := in.conn.r
	r.memory.mu.Lock()
	r.memory.starved = append(r.memory.starved, in)
	isFirst := len(r.memory.starved) == 1
	r.memory.mu.Unlock()
	r.requestMemoryCheck()
	if isFirst { // the next check may have been a second away
		r.timers.wakeLoop()
	}
}

// creditPortion is the credit that a link gets at a time while memory is scarce.
func (in *inLink) creditPortion() uint32 { return max(1, in.capacity/16) }

// standing returns how the messages that the link's user has left compare with the user's quota.
func (in *inLink) standing() budget.Standing { return in.conn.r.budget.StandingOf(in.conn.quotaUser) }

// ration returns how much of its pending credit a sender may get now. While memory is scarce, that
// is at most its creditPortion. The portion is limited in bytes too, or else the sender of the
// largest messages would fill most of the backlog.
//
// A client's anonymous sender gets credit even if its queue is full, and its messages outlast it.
// Its window therefore does not grow while its user is over the quota for such messages.
func (in *inLink) ration() uint32 {
	all, n := &in.conn.r.budget, in.credit.Pending()
	if in.conn.r.isMemoryShort() {
		n = min(n, in.creditPortion(), in.window.MessagesIn(all.Share()/16))
	}
	if !in.toQueues {
		return n
	}
	switch in.standing() {
	case budget.FarOverQuota:
		return 0
	case budget.OverQuota:
		return uint32(oneIf(in.credit.Pending() >= in.capacity))
	}
	return n
}

// grantMemoryWaiters gives credit to senders that wait for memory and are no longer congested.
func (r *Router) grantMemoryWaiters() {
	m := &r.memory
	m.mu.Lock()
	list := m.starved
	m.starved = nil
	m.mu.Unlock()
	if len(list) == 0 {
		return
	}
	b := r.newBatch()
	still := list[:0]
	for _, in := range list {
		c := in.conn
		lc := c.lock()
		switch n := in.ration(); {
		case in.closed || in.credit.IsWithheld() || in.credit.Pending() == 0:
			in.credit.Release(credit.Memory)
		case n == 0 || in.congested():
			still = append(still, in)
		default:
			paid := in.limitByBytes(n)
			lc.payCredit(in, paid)
			b.scheduleFlush(c)
			if in.credit.Pending() > 0 && paid == n {
				still = append(still, in)
			} else {
				in.credit.Release(credit.Memory)
			}
		}
		c.unlock()
	}
	b.finish()
	clear(list[len(still):])
	m.mu.Lock()
	m.starved = append(still, m.starved...)
	m.mu.Unlock()
}

// LinkFlow handles a flow frame. Credit from a receiver sends the link's queued deliveries. drained
// is the credit that a sender has given up in a drain, which is returned to it or withheld. On a
// routed link, both are passed on to the other side.
func (fh frameHandler) LinkFlow(l *amqp.Link, f *amqp.Flow, drained uint32) {
	fh.locked.noteAnswer(l, f, fh.reader.b.now)
	fh.noteJoinStage(f, fh.reader.b)
	switch k := l.Owner.(type) {
	case *outLink:
		k.noteMulticastReport(f, fh.reader.b)
		if !k.isRouted() && queuelink.Acquires(f) {
			l.Fail(queuelink.ErrAcquisition)
			return
		}
		fh.locked.handleReceiverFlow(k, f, fh.reader.b)
	case *inLink:
		k.noteMulticastReport(f, fh.reader.b)
		fh.locked.handleSenderFlow(k, f, drained, fh.reader.b)
	}
	if f.Echo {
		fh.reader.b.scheduleFlush(fh.Conn)
	}
}

// handleReceiverFlow records a receiver's credit, and sends the deliveries that it allows.
func (lc *lockedConn) handleReceiverFlow(out *outLink, f *amqp.Flow, b *batch) {
	out.noteRateLimit(f, b)
	if out.amqp.Credit() > 0 {
		out.noCreditSince = 0
		out.blocked = false
	} else if out.noCreditSince == 0 {
		out.noCreditSince = b.now
	}
	out.drainAnswered = false
	out.noteResponse(f, b.now)
	if out.isRouted() {
		lc.passAcquisition(out, f, b)
		lc.passCredit(out, b)
	}
	if out.usesQueue() {
		out.noteQueueFlow(f, b)
	}
	if out.onCredit != nil && out.amqp.Credit() > 0 {
		b.post(event{kind: eventCall, call: out.onCredit})
	}
	if out.up {
		lc.ensureOutputBuffer()
		lc.sendQueued(out, b)
		b.scheduleFlush(lc.Conn)
	}
	out.reportBacklog()
}

// handleSenderFlow handles a sender's flow, in which it has given up drained credit.
func (lc *lockedConn) handleSenderFlow(in *inLink, f *amqp.Flow, drained uint32, b *batch) {
	if in.usesQueue() {
		in.noteFull(f, b)
		in.relayProperties(f, b)
	}
	if bl := in.brokerLink; bl != nil {
		bl.reviewRevocation(lc, f, b)
	}
	if drained == 0 {
		return
	}
	in.skipped.Add(drained)
	switch {
	case in.usesQueue() || in.isRouted():
		lc.passDrained(in, drained, b)
		if in.usesQueue() {
			b.scheduleFlush(lc.Conn)
		}
	case in.credit.IsWithheld():
		in.credit.Add(drained)
		in.noteZeroCredit(in.amqp.CreditOut(), b.now)
	default:
		lc.returnCredit(in, drained)
	}
}

// answerDrain uses up the remaining credit, as the peer's drain asks. The peer gets a flow even if
// no credit is left (RT E50).
func (lc *lockedConn) answerDrain(out *outLink, now int64) {
	out.amqp.Drained()
	out.drainAnswered = true
	out.credit.Store(0)
	out.noteZeroCredit(0, now)
}

// passDrained reports that the sender on in has given up n credit in a drain. The report goes to
// the receiver that the link feeds: a queue's consumer, or the other half of a routed link.
func (lc *lockedConn) passDrained(in *inLink, n uint32, b *batch) {
	if in.usesQueue() {
		lc.senderDrained(in, n, b)
		return
	}
	b.addLinkEvent(in.pair.out.conn, routedLinkEvent{kind: linkEventDrained, out: in.pair.out, n: n})
}

// publishCredit updates the copy of the link's credit that balancing reads.
func (out *outLink) publishCredit(credit uint32) { out.credit.Store(int32(min(credit, 1<<30))) }
