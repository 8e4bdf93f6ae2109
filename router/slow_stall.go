package router

import (
	"sync/atomic"
	"time"

	"qdrouter/router/internal/incident"
	"qdrouter/router/internal/slowconsumer"
)

// A link stalls when the head of its queue cannot leave: the consumer grants no credit, does not
// renew the session window, or does not read. The queued deliveries would eventually hold all the
// credit of their publishers, which also have messages for other consumers. Package slowconsumer
// decides the link's state, and this file acts on it (RT F36a, F93).
//
// Deliveries that have been sent stay with the consumer. Of the queued ones:
//
//   - presettled deliveries return their publisher's credit, and are dropped on overload, once the
//     link sheds;
//   - unsettled copies of a multicast are settled for their publisher once the link is unwritable;
//   - streamed messages no longer close their publisher's session window, and a copy that grows too
//     large is aborted;
//   - other unsettled deliveries are released in the end, if their publisher can send nothing else.

// Times in nanoseconds.
const (
	stallAfter       = slowconsumer.StallAfter
	unwritableAfter  = slowconsumer.UnwritableAfter
	abandonAfter     = slowconsumer.AbandonAfter
	slowPollInterval = slowconsumer.PollInterval

	// releaseInterval is the pause between scans of a queue that keeps receiving deliveries to
	// release. scanCostPerDelivery is added for each queued delivery, so that the scans take a
	// bounded share of the CPU.
	releaseInterval     = int64(20 * time.Millisecond)
	scanCostPerDelivery = int64(20 * time.Microsecond)
)

// slowWatch is the part of a connection that watches for slow consumers. The connection's mutex
// guards it.
type slowWatch struct {
	stalls           []*outLink // links to check for a stall
	suspects         []*outLink // links to check for an unresponsive consumer
	unackedBytes     int        // bytes in the socket that the peer's host had not accepted at the last check
	socketProgressAt int64      // when unackedBytes was last seen to change
	writtenAt        int64      // when the socket to a router last took data

	pausedAt   int64 // from when the reader's current pause is not in unreported; 0 = the reader is not paused
	unreported int64 // nanoseconds of the reader's pauses that reportPause has yet to report
}

// stop forgets the links of a connection that has ended.
func (w *slowWatch) stop() { w.stalls, w.suspects = nil, nil }

// stallTracker is the part of an outgoing link that tracks whether its queued deliveries cannot
// leave, because the consumer grants no credit or session window, or does not read.
type stallTracker struct {
	state atomic.Uint32 // a slowconsumer.State; written with the connection's mutex held

	// Guarded by the connection's mutex.
	othersFlowing bool  // another consumer of the address was receiving at the last scan
	sheds         bool  // the stalled link's presettled deliveries hold no credit, and are dropped on overload
	watched       bool  // the link is in the connection's list of links to check
	blockedAt     int64 // when the session window or the socket began to block the queue; 0 = neither does
	nextQueueScan int64 // the queue is not scanned again before this time
	nextSlowEvent int64 // no SlowConsumer event is recorded before this time
	undroppable   int   // number of deliveries at the head of the queue that an overload could not drop
	scannedBytes  int   // the lowest queuedBytes since the last overload scan
}

func (out *outLink) slowState() slowconsumer.State { return slowconsumer.State(out.stall.state.Load()) }

// isStalled reports whether the link's queued deliveries have been unable to leave for so long that
// distribution should prefer other consumers. It needs no lock.
func (out *outLink) isStalled() bool { return out.slowState() != slowconsumer.Flowing }

// resume records that the session window and the socket accept data again. If canSend is set,
// because the link also has or had credit, the link is flowing again. Otherwise a slow link remains
// stalled.
func (s *stallTracker) resume(canSend bool) {
	s.blockedAt = 0
	s.sheds = s.sheds && !canSend
	if state := slowconsumer.State(s.state.Load()); state != slowconsumer.Flowing {
		s.state.Store(uint32(state.Resume(canSend)))
	}
}

// noteDequeued records that the head of the queue has left, and how many bytes remain.
func (s *stallTracker) noteDequeued(queuedBytes int) {
	s.undroppable, s.scannedBytes = max(0, s.undroppable-1), min(s.scannedBytes, queuedBytes)
}

// Limits on the queued presettled deliveries that hold no publisher's credit, in addition to the
// link's capacity (RT F93). More may come from another router: its link has that much credit, and a
// consumer several hops away must survive a burst. As many may come from this router: a request's
// credit returns before its reply is sent, so no credit limits the replies that wait.
const (
	overloadBytes       = 8 << 20
	overloadFromRouters = 128_000 // eight times routerCapacity
)

// overloadByteLimit returns how many bytes of presettled deliveries may be queued. A link that does
// not shed gets more, because it will catch up with a burst. So does the only consumer of an
// address during a short pause, unless memory is tight.
func (lc *lockedConn) overloadByteLimit(out *outLink) int {
	pauses := out.slowState() == slowconsumer.Unwritable && !out.stall.othersFlowing && !lc.r.budget.Tight()
	if out.stall.sheds && !pauses {
		return overloadBytes
	}
	return max(overloadBytes, int(lc.r.budget.Limit.Load()/12))
}

// observe returns the facts from which package slowconsumer decides a link's state. The link's
// queue must not be empty.
func (lc *lockedConn) observe(out *outLink) slowconsumer.Observation {
	o := slowconsumer.Observation{NextScan: out.stall.nextQueueScan, ToRouter: out.isInterRouter(), IsUnicast: out.addr.hasOneConsumerPerMessage()}
	out = out.linkAhead()
	if !out.queue.at(0).started && !out.isRateLimited() && out.noCreditSince != 0 {
		o.NoCreditSince = lc.heardSince(out.noCreditSince) + lc.networkPatience()
	}
	if out.stall.blockedAt != 0 {
		o.BlockedSince = lc.heardSince(lc.blockedSince(out))
	}
	return o
}

// blockedSince returns the time from which a link counts as blocked, which may be in the future.
// Socket space is freed in steps of a megabyte, so a change in the kernel's count of unacknowledged
// bytes also counts as progress. A link that waits for a fair turn is not blocked while its
// connection writes data.
func (lc *lockedConn) blockedSince(out *outLink) int64 {
	out = out.linkAhead()
	since := max(out.stall.blockedAt, lc.slow.socketProgressAt)
	if out.awaitsFairTurn() {
		since = max(since, lc.slow.writtenAt)
	}
	return since + lc.networkPatience()
}

// networkPatience returns the nanoseconds for which a link to another router may make no progress
// before it can count as slow. The other router handles its own slow consumers, so a short pause is
// attributed to the network. The result is 0 for any other peer.
func (lc *lockedConn) networkPatience() int64 {
	if !lc.opts.Role.OfRouters() {
		return 0
	}
	return int64(lc.withRoundTrips(slowconsumer.NetworkPause))
}

// noteBlocked records that the session window or the socket blocks the link's queue, and schedules
// a check for a slow consumer.
func (lc *lockedConn) noteBlocked(out *outLink, now int64) {
	if out.stall.blockedAt == 0 {
		out.stall.blockedAt = now
	}
	if !out.stall.watched {
		lc.watchForStall(out, now+slowPollInterval)
	}
}

// watchForStall schedules a check of the link at that time or earlier.
func (lc *lockedConn) watchForStall(out *outLink, at int64) {
	if !out.stall.watched {
		out.stall.watched = true
		lc.slow.stalls = append(lc.slow.stalls, out)
	}
	lc.scheduleSlowCheck(at)
}

// scheduleSlowCheck makes checkSlowConsumers run no later than at.
func (lc *lockedConn) scheduleSlowCheck(at int64) {
	if next := lc.slowCheckDue.Load(); next == 0 || at < next {
		lc.slowCheckDue.Store(at)
		lc.r.timers.wakeBy(lc.Conn, at)
	}
}

// checkSlowConsumers checks the connection's links that may be stalled or unresponsive, if a check
// is due.
func (c *Conn) checkSlowConsumers(now int64) {
	if at := c.slowCheckDue.Load(); at == 0 || now < at {
		return
	}
	b := c.r.newBatch()
	lc := c.lock()
	if lc.writing {
		if n := lc.wire.Untaken(); n != lc.slow.unackedBytes {
			lc.slow.unackedBytes = n
			lc.slow.socketProgressAt = now
		}
	}
	kept, next := lc.slow.stalls[:0], earlierDeadline(lc.checkSuspects(now, b), lc.checkTracked(now, b))
	next = earlierDeadline(next, lc.reportPause(now))
	for _, out := range lc.slow.stalls {
		at := lc.checkStall(out, now, b)
		out.stall.watched = at != 0
		if !out.stall.watched {
			continue
		}
		kept, next = append(kept, out), earlierDeadline(next, at)
	}
	clear(lc.slow.stalls[len(kept):])
	lc.slow.stalls = kept
	c.slowCheckDue.Store(next)
	lc.unlock()
	b.finish()
}

// checkStall advances the state of one link and acts on it. It returns the time of the next check,
// or 0 if none is needed.
func (lc *lockedConn) checkStall(out *outLink, now int64, b *batch) (next int64) {
	if out.closed || out.queue.n == 0 {
		return 0
	}
	if out.usesQueue() { // the publisher of a queue's link has no other use for the credit
		return earlierDeadline(lc.returnUnsent(out, now, b), b.reportInTransit(out))
	}
	before, observed := out.slowState(), lc.observe(out)
	decision := before.Step(now, observed)
	out.stall.state.Store(uint32(decision.State))
	if decision.ScanQueue && !observed.ToRouter {
		out.stall.othersFlowing = out.addr != nil && out.addr.fwd.Load().hasFlowingConsumer()
	}
	if shedsAt := observed.ShedsAt(); out.isStalled() && !out.stall.sheds && shedsAt != 0 {
		if now >= shedsAt {
			lc.beginShedding(out, b)
		} else {
			decision.NextStep = earlierDeadline(decision.NextStep, shedsAt)
			lc.spareAllAnonymous(out, before, b)
		}
	}
	if !decision.ScanQueue {
		return decision.NextStep
	}
	if !observed.ToRouter {
		if decision.State == slowconsumer.Abandoned && before != slowconsumer.Abandoned {
			out.stall.undroppable = 0 // skipped copies can be dropped from now on
		}
		lc.unblockPublishers(out, b)
	}
	out.stall.nextQueueScan = now + scanCostPerDelivery*int64(out.queue.n)
	if now-observed.BlockedSince >= abandonAfter || out.stall.othersFlowing {
		if n := lc.releaseUnsent(out, now, b); n > 0 {
			lc.noteSlowSettlements(out, n, b.now)
			return out.stall.nextQueueScan + releaseInterval
		}
	}
	return roundUpToPoll(out.stall.nextQueueScan)
}

// spareAnonymous returns the credit of a presettled delivery on a stalled link that does not shed yet, if its sender
// may need that credit for other addresses, and there is space to keep the delivery. That applies to an anonymous
// sender, and to any sender at another router, of which this router knows nothing.
func (lc *lockedConn) spareAnonymous(out *outLink, it *queuedDelivery, b *batch) {
	mayBeAnonymous := it.creditTo.tracked || (it.creditTo.isSet() && it.creditTo.in.anonymous)
	if mayBeAnonymous && out.queuedBytes < lc.overloadByteLimit(out) && !lc.r.budget.Tight() {
		b.releaseHold(it.creditTo)
		it.creditTo, it.isSpared = creditHold{}, true
	}
}

// spareAllAnonymous calls spareAnonymous for the queue of a link that was flowing before its latest check.
func (lc *lockedConn) spareAllAnonymous(out *outLink, before slowconsumer.State, b *batch) {
	if before == slowconsumer.Flowing {
		for it := range out.queue.all() {
			lc.spareAnonymous(out, it, b)
		}
	}
}

// beginShedding returns the credit of the queued presettled deliveries of a stalled link, and drops
// those that exceed the limits.
func (lc *lockedConn) beginShedding(out *outLink, b *batch) {
	out.stall.sheds, out.stall.undroppable = true, 0
	for it := range out.queue.all() {
		if it.settled {
			b.releaseHold(it.creditTo)
			it.creditTo, it.isSpared = creditHold{}, false
		}
	}
	if lc.isOverloaded(out, int(out.capacity)+1) {
		lc.dropOverload(out, b)
	}
}

// SlowConsumerSettlements returns how many deliveries the router has settled on behalf of slow
// consumers.
func (r *Router) SlowConsumerSettlements() uint64 { return r.slowSettlements.Load() }

// slowEventInterval is the shortest time between two SlowConsumer events of one link.
const slowEventInterval = int64(10 * time.Second)

// noteSlowSettlements records that the router has settled n deliveries on behalf of the link's
// consumer.
func (lc *lockedConn) noteSlowSettlements(out *outLink, n int, now int64) {
	lc.r.slowSettlements.Add(uint64(n))
	lc.noteSlowConsumer(out, "the consumer does not read or settle, so the router settles its deliveries to unblock the senders", now)
}

const slowDropReason = "the consumer does not keep up, so the router drops presettled messages or multicast copies for it"

// noteSlowConsumer records a SlowConsumer event, unless the link has a recent one.
func (lc *lockedConn) noteSlowConsumer(out *outLink, reason string, now int64) {
	if now < out.stall.nextSlowEvent {
		return
	}
	out.stall.nextSlowEvent = now + slowEventInterval
	f := lc.peerEvent(incident.SlowConsumer, reason)
	f.Link = out.amqp.Name
	f.Direction = "out"
	f.Address = out.source
	lc.r.NoteEvent(f)
	lc.r.opts.Problems.Note((*incident.Failure)(&f).Problem(lc.remote.Load().tenant))
}

// canSkipCopy reports whether a multicast may be settled without this consumer's outcome (RT F36a).
// The link must be unwritable and must not lead to a broker, and another consumer must be
// receiving. Until the link is abandoned there must also be space to queue the copy, so that a
// short pause loses nothing.
func (lc *lockedConn) canSkipCopy(out *outLink) bool {
	state := out.slowState()
	blocksOthers := state >= slowconsumer.Unwritable && out.stall.othersFlowing
	return blocksOthers && !out.peerIsRouteContainer() && (state == slowconsumer.Abandoned || lc.canQueueMore(out))
}

// canQueueMore reports whether the link can queue deliveries beyond its publishers' credit without
// dropping any.
func (lc *lockedConn) canQueueMore(out *outLink) bool {
	return out.queuedBytes < overloadBytes && !lc.r.budget.Tight()
}

// exemptsStream reports whether the queued part of a streamed message no longer counts against its
// publisher's session window.
func (lc *lockedConn) exemptsStream(out *outLink, s *stream) bool {
	isDropping := out.slowState() >= slowconsumer.Unwritable && out.stall.sheds && s.settled && !lc.awaitsTurn(out, lc.r.now())
	return isDropping || (s.multicast && lc.canSkipCopy(out))
}

// unblockPublishers lets the publishers of an unwritable link continue. It settles the queued
// multicast copies that may be skipped, ends the backpressure of exempt streams, and drops any
// overload.
func (lc *lockedConn) unblockPublishers(out *outLink, b *batch) {
	for it := range out.queue.all() {
		if lc.canSkipCopy(out) && it.skippable() {
			lc.skipCopy(out, it, b)
		}
		if s := it.stream; s != nil && lc.exemptsStream(out, s) {
			s.endBackpressure(b)
		}
	}
	if out.stall.sheds && lc.isOverloaded(out, int(out.capacity)+1) {
		lc.dropOverload(out, b)
	}
}

// skippable reports whether the delivery is an unsent copy of a multicast whose publisher waits for
// the outcome.
func (it *queuedDelivery) skippable() bool {
	return !it.started && it.copy != nil && !it.copy.isUnicast() && it.copy.d.in != nil
}

// skipCopy settles a queued copy for its publisher (RT F36a). The copy stays in the queue as a
// presettled delivery.
func (lc *lockedConn) skipCopy(out *outLink, it *queuedDelivery, b *batch) {
	lc.noteSlowSettlements(out, 1, b.now)
	dc := it.copy
	dc.releaseInFlight()
	it.settled = true
	it.waived = true
	it.copy = nil
	b.reportOutcome(dc, stateModifiedFailed, true)
}

// hasFlowingConsumer reports whether a consumer of the address is receiving. It samples only the
// first few local links.
func (f *forwarding) hasFlowingConsumer() bool {
	for i := range min(f.outs.len(), maxComparedLinks) {
		if !f.outs.at(i).isStalled() {
			return true
		}
	}
	return len(f.remotes)+len(f.subs) > 0
}

// exceedsStreamLimit reports whether n more bytes of a streamed message that no longer slows its
// publisher are too much to queue.
func (lc *lockedConn) exceedsStreamLimit(out *outLink, n int) bool {
	return out.queuedBytes+n > max(maxStreamBacklog, lc.overloadByteLimit(out)) || !lc.account.Fits(n)
}

// isOverloaded reports whether the queue has most deliveries or more, or exceeds overloadByteLimit
// without its head, and may contain deliveries to drop. After a scan that could not shorten the
// queue, it must grow by a quarter or by half of overloadBytes before the next, which keeps the
// cost per delivery low.
func (lc *lockedConn) isOverloaded(out *outLink, most int) bool {
	n := out.queue.len()
	if n-out.stall.undroppable < max(1, out.stall.undroppable/4) && out.queuedBytes-out.stall.scannedBytes < overloadBytes/2 {
		return false
	}
	if n >= most {
		return true
	}
	bound := lc.overloadByteLimit(out)
	return out.queuedBytes > bound && out.queuedBytes-out.queue.at(0).bytes() > bound
}

// nearsOverload reports whether the queue exceeds half of the lowest limit that isOverloaded applies,
// in deliveries or in bytes. waitingBytes is the size of the queued deliveries that count.
func (out *outLink) nearsOverload(waitingBytes int) bool {
	return out.queue.len() > int(out.capacity)/2 || waitingBytes > overloadBytes/2
}

// releaseUnsent releases the unsent deliveries of a blocked link whose publishers cannot continue,
// and returns their number. A closed session window counts only if the session could otherwise reach another
// consumer. Deliveries from another router wait twice as long, because the state of
// their publisher is unknown here.
func (lc *lockedConn) releaseUnsent(out *outLink, now int64, b *batch) int {
	return lc.removeQueuedIf(out, b, func(it *queuedDelivery) bool {
		if it.started || it.settled || it.copy == nil || it.copy.d.in == nil {
			return false
		}
		in, stood := it.copy.d.in, now-lc.blockedSince(out)
		switch {
		case !it.copy.isUnicast() && (stood < abandonAfter || out.peerIsRouteContainer() || out.followsPausedStream()): // a released copy of a multicast is not sent again
			return false
		case in.conn.opts.Role.OfRouters():
			return out.stall.othersFlowing || !it.copy.isUnicast() || stood >= 2*abandonAfter
		}
		hasOtherUse := out.stall.othersFlowing || in.anonymous || in.sess.inLinks.Load() > 1 || !it.copy.isUnicast()
		return in.amqp.CreditOut() == 0 || (in.sess.streams.closed.Load() && hasOtherUse)
	})
}

// isOverloadedWithoutCredit reports whether the queued deliveries that hold no credit exceed the
// limits of isOverloaded by themselves. If any of them comes from this or another router, the
// larger limit overloadFromRouters applies to all. If the link is not overloaded, the next scan is
// postponed.
func (lc *lockedConn) isOverloadedWithoutCredit(out *outLink, most int) bool {
	n, bytes := out.queue.len(), out.queuedBytes
	for it := range out.queue.all() {
		if !it.isDroppable() {
			n, bytes = n-1, bytes-it.bytes()
		} else if it.relayed || it.own {
			most = max(most, overloadFromRouters)
		}
	}
	if n >= most || bytes > lc.overloadByteLimit(out) {
		return true
	}
	out.postponeOverloadScan()
	return false
}

// postponeOverloadScan records that a scan has found nothing more to drop.
func (out *outLink) postponeOverloadScan() {
	out.stall.undroppable, out.stall.scannedBytes = out.queue.len(), out.queuedBytes
}
