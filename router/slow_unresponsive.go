package router

import (
	"time"

	"qdrouter/amqp"
)

// Small messages never stall the link of a frozen consumer, because all unsettled deliveries fit into the socket buffer. Such a
// consumer is unresponsive: it has credit left, its last flow does not cover all that was sent, and its session has received no
// frame for half a second. It may only be busy, so it keeps its deliveries and gets more until its credit ends or its link stalls.
// But it no longer blocks a publisher that also has other consumers (RT F36b):
//
//   - a copy of a multicast that another consumer has accepted is settled;
//   - any other delivery stays unsettled, and its publisher gets the credit for it in advance.
//
// Only a router nearer to the publisher may know of other consumers. It is notified by an unsettled disposition without a state,
// which Qpid Dispatch 1.19 ignores.

// responsiveness is the part of an outgoing link that detects an unresponsive consumer. The connection's mutex guards it.
type silence struct {
	heeded   int64       // when the link was added to the connection's suspects; 0 = it is not one
	due      int64       // time of the next check
	passedAt int64       // when a publisher last continued without this consumer
	readTo   amqp.Serial // the delivery-count in the peer's latest flow
}

// A copyResponse says whether the router still expects a timely outcome for one copy of a delivery.
type copySilence uint8

const (
	copyAwaited  copySilence = iota
	copySilent               // its consumer is unresponsive; the multicast counts it
	copyReported             // also reported to the incoming link, and charged to the outgoing connection
	copyOrphaned             // its incoming link has ended, so no publisher waits for it
)

const (
	// minBypassInterval is the shortest pause between two checks of an unresponsive link, in nanoseconds. bypassCostPerDelivery is
	// added for each of its deliveries, so that the checks take a bounded share of the CPU.
	passEvery = int64(2 * time.Millisecond)
	passEach  = int64(500 * time.Nanosecond)
	// advancedDeliveryBytes is the memory charged for a delivery whose credit was returned in advance.
	deliveryOctets = 128
)

// canBlockOtherConsumers reports whether waiting for this copy can keep its publisher from sending to other consumers. A balanced
// address cannot, because it prefers less loaded consumers; but the address of a publisher on another router is unknown.
func (st *copyState) shares() bool {
	in := st.d.in
	if in == nil || in.pair != nil || in.far != nil || st.out.direct != nil || (!st.alone() && st.out.stores()) {
		return false
	}
	a := in.addr.Load()
	return a == nil || a.dist != Balanced || in.edge != nil || !st.alone()
}

// leadsToBroker reports whether the link's peer is a broker. Its copy of a multicast is always awaited, because the publisher takes
// "accepted" to mean "stored".
func (out *outLink) stores() bool { return out.conn.o.Role == RoleRouteContainer }

// fewUnsettled deliveries are assumed not to block a publisher on another router, whose credit is unknown here.
const fewUnsettled = linkCapacity / 16

// watchUnresponsive starts checking the link if the copy that was just sent can block its publisher.
func (c *sender) heed(out *outLink, st *copyState, now int64) {
	if st.shares() && (!st.d.in.conn.o.Role.OfRouters() || out.sess.out.Len() > fewUnsettled) {
		c.heedAt(out, now, onTheBeat(now+standAfter))
	}
}

// addSuspect schedules a responsiveness check of the link no later than due.
func (c *sender) heedAt(out *outLink, now, due int64) {
	if out.heeded == 0 {
		out.heeded = now
		c.heeded = append(c.heeded, out)
	}
	out.due = sooner(out.due, due)
	c.lookBy(due)
}

// roundUpToPoll rounds a time up to the poll interval, so that many links are checked together.
func onTheBeat(at int64) int64 { return at + moveEvery - at%moveEvery }

// noteRemoteUnresponsive handles another router's notice that the consumer of a copy is unresponsive.
func (c *sender) silentAfar(st *copyState, now int64) {
	if st.fallSilent() {
		st.out.passedAt = now
		c.heedAt(st.out, now, now+passEvery)
	}
}

// markUnresponsive records that the copy's consumer is unresponsive. It reports whether that is new and can affect a publisher.
func (st *copyState) fallSilent() bool {
	if st.silence != copyAwaited || !st.shares() {
		return false
	}
	st.silence = copySilent
	if !st.alone() {
		st.d.many.silent.Add(1)
	}
	return true
}

// clearUnresponsive undoes the accounting of markUnresponsive and reportUnresponsive.
func (st *copyState) endSilence() {
	if st.silence == copyReported {
		st.out.conn.account.Charge(-deliveryOctets)
	}
	if !st.alone() {
		st.d.many.silent.Add(-1)
	}
}

// checkSuspects checks the suspect links that are due, and returns the time of the next check, or 0 if there is none.
func (c *sender) lookAtSilences(now int64, b *batch) (next int64) {
	kept := c.heeded[:0]
	for _, out := range c.heeded {
		if now >= out.due {
			out.due = c.lookAtSilence(out, now, b)
		}
		if out.due == 0 {
			out.heeded = 0
			continue
		}
		kept, next = append(kept, out), sooner(next, out.due)
	}
	clear(c.heeded[len(kept):])
	c.heeded = kept
	return next
}

// checkResponsiveness checks one link and returns the time of its next check, or 0 if it is no longer a suspect. The link is
// checked more often while publishers are bypassing it.
func (c *sender) lookAtSilence(out *outLink, now int64, b *batch) (next int64) {
	since, passed := max(out.heeded, out.sess.heardAt), false
	switch {
	case out.closed, out.first == nil && out.queue.n == 0 && now-out.passedAt > standAfter:
		return 0
	case c.o.Role.OfRouters():
		passed = c.passOver(out, now-out.heeded, b)
	case out.readTo == out.l.DeliveryCount():
		return 0
	case now-since < standAfter:
		return onTheBeat(since + standAfter)
	case out.l.Credit() > 0:
		passed = c.passOver(out, now-since, b)
	case out.passedAt > since: // its credit ran out while it was unresponsive
		passed = c.passOver(out, now-since, b)
		passed = c.passOverQueue(out, b) || passed
	}
	if passed {
		out.passedAt = now
	}
	next = now + passEach*int64(out.counts.Unsettled+out.counts.Undelivered)
	if idle := now - out.passedAt; idle < standAfter {
		return next + max(idle, passEvery)
	}
	return onTheBeat(next + standAfter)
}

// bypassUnresponsive unblocks the publishers of the deliveries sent on a link that has been unresponsive for length nanoseconds. It
// reports whether it unblocked any.
func (c *sender) passOver(out *outLink, length int64, b *batch) (some bool) {
	unsettled := out.counts.Unsettled
	heldAfar := (length >= giveUpAfter && unsettled > fewUnsettled) || unsettled >= uint64(min(out.capacity, linkCapacity))
	var run settling
	for next := out.first; next != nil; {
		st := next
		next = st.next
		if !c.o.Role.OfRouters() {
			st.fallSilent()
		}
		if st.silence == copyAwaited || st.orphan() || st.terminal || (out.queue.n > 0 && out.queue.at(0).copy == st) {
			continue
		}
		d := st.d
		afar := d.in.conn.o.Role.OfRouters()
		held := d.in.l.CreditOut() <= uint32(d.in.ahead.Load()) || (afar && heldAfar)
		switch {
		case st.alone():
			some = ((afar || (held && d.overtaken())) && c.report(st, b)) || some
		case !d.many.taken():
			some = (afar && d.many.silent.Load() >= d.many.unsettled.Load() && c.report(st, b)) || some
		case held:
			some = true
			c.noteSlowSettlements(out, 1, b.now)
			out.sess.s.Dispose(amqp.RoleSender, st.id, st.id, true, nil)
			b.touch(c.Conn)
			c.settle(&run, st, 0, b.second)
			b.outcome(st, stateModifiedFailed, true)
		}
	}
	c.settled(&run, b.second)
	return some
}

// bypassQueued settles the queued copies of multicasts that another consumer has taken, as long as they fit into memory.
func (c *sender) passOverQueue(out *outLink, b *batch) (some bool) {
	if !c.keepsMore(out) {
		return false
	}
	for it := range out.queue.all() {
		if it.waivable() && it.copy.d.many.taken() {
			c.skipCopy(out, it, b)
			some = true
		}
	}
	return some
}

// hasFinalOutcome reports whether a consumer has accepted or rejected its copy.
func (m *multicast) taken() bool { return m.worst.Load() >= strengthAccepted }

// laterOneIsSettled reports whether a delivery that the publisher sent after d has been settled.
func (d *delivery) overtaken() bool {
	to := d.in.settledTo.Load()
	return to != 0 && d.id.Before(amqp.Serial(to-1))
}

// reportUnresponsive notifies the incoming link that a delivery waits only for unresponsive consumers, and reports whether it did.
// It does so once, and not while memory is scarce or this connection holds more than its share.
func (c *sender) report(st *copyState, b *batch) bool {
	if st.silence == copyReported || c.r.budget.Tight() || c.account.Used.Load() >= c.r.budget.Share() {
		return false
	}
	st.silence = copyReported
	c.account.Charge(deliveryOctets)
	w := b.to(st.d.in.conn)
	w.credits = append(w.credits, inCredit{in: st.d.in, silent: amqp.Some(st.d.id)})
	return true
}

// advanceCredit handles that notice on the incoming connection: it returns the delivery's credit early, and forwards the notice if
// the peer is a router. It does nothing if the delivery has ended meanwhile.
func (c *sender) reported(in *inLink, id amqp.Serial) {
	d := in.sess.in.Get(id)
	if d == nil {
		return
	}
	if c.o.Role.OfRouters() {
		in.sess.s.Dispose(amqp.RoleReceiver, id, id, false, nil)
	}
	if !d.spread {
		d.advanced = true
		in.ahead.Add(1)
		c.credit(in, 1)
	}
}

// deductAdvancedCredit subtracts the credit that the publisher received in advance from n, and returns the remainder.
func (in *inLink) repay(n uint32) uint32 {
	paid := min(n, in.advanced)
	in.advanced -= paid
	return n - paid
}
