package router

import (
	"time"

	"qdrouter/amqp"
)

// Small messages never stall the link of a frozen consumer, because all unsettled deliveries fit
// into the socket buffer. Such a consumer is unresponsive: it has credit left, its last flow does
// not cover all that was sent, and its session has received no frame for half a second. It may only
// be busy, so it keeps its deliveries and gets more until its credit ends or its link stalls. But
// it no longer blocks a publisher that also has other consumers (RT F36b):
//
//   - a copy of a multicast that another consumer has accepted is settled;
//   - any other delivery stays unsettled, and its publisher gets the credit for it in advance.
//
// Only a router nearer to the publisher may know of other consumers. It is notified by an unsettled
// disposition without a state, which Qpid Dispatch 1.19 ignores.

// responsiveness is the part of an outgoing link that detects a frozen consumer: one that has
// credit left, has not confirmed all sent deliveries in a flow, and whose session has been silent
// for half a second. The connection's mutex guards it.
type responsiveness struct {
	suspectSince   int64       // when the checks for an unresponsive consumer began; 0 = the link is not checked
	nextCheck      int64       // time of the next check
	bypassedAt     int64       // when a publisher last continued without this consumer
	confirmedCount amqp.Serial // the delivery-count in the peer's latest flow
}

// noteResponse records the time and delivery-count of a consumer's flow frame, which show that the
// consumer is responsive.
func (out *outLink) noteResponse(f *amqp.Flow, now int64) {
	out.response.confirmedCount = amqp.Serial(f.DeliveryCount.V)
	out.sess.lastResponseAt = now
}

// A copyResponse says whether the router still expects a timely outcome for one copy of a delivery.
type copyResponse uint8

const (
	copyAwaited      copyResponse = iota
	copyUnresponsive              // its consumer is unresponsive; the multicast counts it
	copyReported                  // also reported to the incoming link, and charged to the outgoing connection
	copyOrphaned                  // its incoming link has ended, so no publisher waits for it
)

const (
	// minBypassInterval is the shortest pause between two checks of an unresponsive link, in
	// nanoseconds. bypassCostPerDelivery is added for each of its deliveries, so that the checks
	// take a bounded share of the CPU.
	minBypassInterval     = int64(2 * time.Millisecond)
	bypassCostPerDelivery = int64(500 * time.Nanosecond)
	// advancedDeliveryBytes is the memory charged for a delivery whose credit was returned in
	// advance.
	advancedDeliveryBytes = 128
)

// canBlockOtherConsumers reports whether waiting for this copy can keep its publisher from sending
// to other consumers. A balanced address cannot, because it prefers less loaded consumers; but the
// address of a publisher on another router is unknown.
func (dc *deliveryCopy) canBlockOtherConsumers() bool {
	in := dc.d.in
	if in == nil {
		return false
	}
	hasFixedConsumer := dc.out.isRouted() || in.leadsToBroker() || dc.out.usesQueue()
	if hasFixedConsumer || (!dc.isUnicast() && dc.out.peerIsRouteContainer()) {
		return false
	}
	a := in.addr.Load()
	return a == nil || a.distribution() != Balanced || in.isOnEdgeConn() || !dc.isUnicast()
}

// peerIsRouteContainer reports whether the link's peer is a broker. Its copy of a multicast is
// always awaited, because the publisher takes "accepted" to mean "stored".
func (out *outLink) peerIsRouteContainer() bool { return out.conn.opts.Role == RoleRouteContainer }

// fewUnsettled is the number of unsettled deliveries that are assumed not to block a publisher on
// another router, whose credit is unknown here.
const fewUnsettled = linkCapacity / 16

// watchUnresponsive starts checking the link if the copy that was just sent can block its
// publisher.
func (lc *lockedConn) watchUnresponsive(out *outLink, dc *deliveryCopy, now int64) {
	if dc.canBlockOtherConsumers() && (!dc.d.in.conn.opts.Role.OfRouters() || out.sess.out.Len() > fewUnsettled) {
		lc.addSuspect(out, now, roundUpToPoll(now+unwritableAfter))
	}
}

// addSuspect schedules a check, no later than due, of whether the link's consumer has gone silent
// with unsettled deliveries.
func (lc *lockedConn) addSuspect(out *outLink, now, due int64) {
	if out.response.suspectSince == 0 {
		out.response.suspectSince = now
		lc.slow.suspects = append(lc.slow.suspects, out)
	}
	out.response.nextCheck = earlierDeadline(out.response.nextCheck, due)
	lc.scheduleSlowCheck(due)
}

// roundUpToPoll rounds a time up to the poll interval, so that many links are checked together.
func roundUpToPoll(at int64) int64 { return at + slowPollInterval - at%slowPollInterval }

// noteRemoteUnresponsive marks a copy whose consumer another router has reported as unresponsive,
// and schedules the check that unblocks its publisher.
func (lc *lockedConn) noteRemoteUnresponsive(dc *deliveryCopy, now int64) {
	if dc.markUnresponsive() {
		dc.out.response.bypassedAt = now
		lc.addSuspect(dc.out, now, now+minBypassInterval)
	}
}

// markUnresponsive records that the copy's consumer is unresponsive. It reports whether that is new
// and can affect a publisher.
func (dc *deliveryCopy) markUnresponsive() bool {
	if dc.silence != copyAwaited || !dc.canBlockOtherConsumers() {
		return false
	}
	dc.silence = copyUnresponsive
	if !dc.isUnicast() {
		dc.d.multicast.unresponsive.Add(1)
	}
	return true
}

// clearUnresponsive undoes the accounting of markUnresponsive and reportUnresponsive. It does not
// reset dc.silence, and must be called only for a copy that was marked.
func (dc *deliveryCopy) clearUnresponsive() {
	if dc.silence == copyReported {
		dc.out.conn.account.Charge(-advancedDeliveryBytes)
	}
	if !dc.isUnicast() {
		dc.d.multicast.unresponsive.Add(-1)
	}
}

// checkSuspects checks for an unresponsive consumer on the watched links that are due, and returns
// the time of the next check, or 0 if there is none.
func (lc *lockedConn) checkSuspects(now int64, b *batch) (next int64) {
	kept := lc.slow.suspects[:0]
	for _, out := range lc.slow.suspects {
		if now >= out.response.nextCheck {
			out.response.nextCheck = lc.checkResponsiveness(out, now, b)
		}
		if out.response.nextCheck == 0 {
			out.response.suspectSince = 0
			continue
		}
		kept, next = append(kept, out), earlierDeadline(next, out.response.nextCheck)
	}
	clear(lc.slow.suspects[len(kept):])
	lc.slow.suspects = kept
	return next
}

// checkResponsiveness checks whether a link's consumer is unresponsive, and returns the time of its
// next check, or 0 if it needs no more checks. The link is checked more often while publishers are
// bypassing it.
func (lc *lockedConn) checkResponsiveness(out *outLink, now int64, b *batch) (next int64) {
	since, passed := lc.heardSince(max(out.response.suspectSince, out.sess.lastResponseAt)), false
	switch {
	case out.closed, out.first == nil && out.queue.n == 0 && now-out.response.bypassedAt > unwritableAfter:
		return 0
	case lc.opts.Role.OfRouters():
		passed = lc.bypassUnresponsive(out, now-out.response.suspectSince, b)
	case out.response.confirmedCount == out.amqp.DeliveryCount():
		return 0
	case now-since < unwritableAfter:
		return roundUpToPoll(since + unwritableAfter)
	case out.amqp.Credit() > 0:
		passed = lc.bypassUnresponsive(out, now-since, b)
	case out.response.bypassedAt > since: // its credit ran out while it was unresponsive
		passed = lc.bypassUnresponsive(out, now-since, b)
		passed = lc.bypassQueued(out, b) || passed
	}
	if passed {
		out.response.bypassedAt = now
	}
	next = now + bypassCostPerDelivery*int64(out.counts.Unsettled+out.counts.Undelivered)
	if idle := now - out.response.bypassedAt; idle < unwritableAfter {
		return next + max(idle, minBypassInterval)
	}
	return roundUpToPoll(next + unwritableAfter)
}

// bypassUnresponsive unblocks the publishers of the deliveries sent on a link that has been
// unresponsive for length nanoseconds. It reports whether it unblocked any.
func (lc *lockedConn) bypassUnresponsive(out *outLink, length int64, b *batch) (some bool) {
	unsettled := out.counts.Unsettled
	heldAfar := (length >= abandonAfter && unsettled > fewUnsettled) || unsettled >= uint64(min(out.capacity, linkCapacity))
	var run settleRun
	for next := out.first; next != nil; {
		dc := next
		next = dc.next
		if !lc.opts.Role.OfRouters() {
			dc.markUnresponsive()
		}
		needsNoBypass := dc.silence == copyAwaited || dc.isOrphan() || dc.terminal
		if needsNoBypass || (out.queue.n > 0 && out.queue.at(0).copy == dc) {
			continue
		}
		d := dc.d
		afar := d.in.conn.opts.Role.OfRouters()
		held := d.in.amqp.CreditOut() <= uint32(d.in.advancedUnsettled.Load()) || (afar && heldAfar)
		switch {
		case dc.isUnicast():
			mayBlockPublisher := afar || (held && d.laterOneIsSettled())
			some = (mayBlockPublisher && lc.reportUnresponsive(dc, b)) || some
		case !d.multicast.hasFinalOutcome():
			some = (afar && d.multicast.unresponsive.Load() >= d.multicast.unsettled.Load() && lc.reportUnresponsive(dc, b)) || some
		case held:
			some = true
			lc.noteSlowSettlements(out, 1, b.now)
			lc.dispose(out.sess, amqp.RoleSender, dc.id, dc.id, true, nil)
			b.scheduleFlush(lc.Conn)
			lc.settleCopy(&run, dc, codeAbandoned, b)
			b.reportOutcome(dc, stateModifiedFailed, true)
		}
	}
	lc.flushSettleRun(&run, b.second)
	return some
}

// bypassQueued settles the queued copies of multicasts that another consumer has accepted or
// rejected, and reports whether there were any. It does nothing if the link may queue no more (see
// canQueueMore).
func (lc *lockedConn) bypassQueued(out *outLink, b *batch) (some bool) {
	if !lc.canQueueMore(out) {
		return false
	}
	for it := range out.queue.all() {
		if it.skippable() && it.copy.d.multicast.hasFinalOutcome() {
			lc.skipCopy(out, it, b)
			some = true
		}
	}
	return some
}

// hasFinalOutcome reports whether a consumer has accepted or rejected its copy.
func (m *multicast) hasFinalOutcome() bool { return m.strongest.Load() >= strengthAccepted }

// laterOneIsSettled reports whether a delivery that the publisher sent after d has been settled.
func (d *delivery) laterOneIsSettled() bool {
	to := d.in.settledTo.Load()
	return to != 0 && d.id.Before(amqp.Serial(to-1))
}

// reportUnresponsive notifies the incoming link that a delivery waits only for unresponsive
// consumers, and reports whether it did. It does so once, and not while memory is scarce or this
// connection holds more than its share.
func (lc *lockedConn) reportUnresponsive(dc *deliveryCopy, b *batch) bool {
	if dc.silence == copyReported || lc.r.budget.Tight() || lc.account.Used.Load() >= lc.r.budget.Share() {
		return false
	}
	dc.silence = copyReported
	lc.account.Charge(advancedDeliveryBytes)
	w := b.workFor(dc.d.in.conn)
	w.credits = append(w.credits, inCredit{in: dc.d.in, unresponsive: amqp.Some(dc.d.id)})
	return true
}

// advanceCredit handles the notice, on the incoming connection, that a delivery waits only for
// unresponsive consumers. It forwards the notice if the peer is a router, and returns the credit of
// delivery id early unless that is a multicast. It does nothing if the delivery has ended
// meanwhile.
func (lc *lockedConn) advanceCredit(in *inLink, id amqp.Serial) {
	d := in.sess.in.Get(id)
	if d == nil {
		return
	}
	if lc.opts.Role.OfRouters() {
		lc.dispose(in.sess, amqp.RoleReceiver, id, id, false, nil)
	}
	if !d.isMulticast && !d.creditAdvanced {
		d.creditAdvanced = true
		in.window.large.remove(d.id)
		in.advancedUnsettled.Add(1)
		lc.returnCredit(in, 1)
	}
}
