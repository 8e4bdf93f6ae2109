package router

import (
	"time"

	"qdrouter/amqp"
)

// Small messages do not make a link stall when its consumer freezes: all that a sender may have unsettled fits into
// the socket. Such a consumer is silent. It has credit left, has not told that it has read all that it was sent, and has
// said nothing in its session for half a second. It may be merely busy, so nothing is taken from it, and it is sent
// more until its credit ends or it stands still (stall.go). But a sender whom it keeps from others goes on (RT F36b):
//
//   - a copy of a multicast that another consumer has accepted is settled;
//   - any other delivery stays as it is, and its sender has the credit for it in advance.
//
// Whether there are such others may be known only to a router nearer to the sender. It is told of the silence by a
// disposition that says nothing, and means nothing to 1.19.

// silence is what an out-link knows of that. It is guarded by the connection's mutex.
type silence struct {
	heeded   int64       // since when it is in sender.heeded; 0 = it is not
	due      int64       // when it is looked at next
	passedAt int64       // when a sender last went on without it
	readTo   amqp.Serial // the delivery-count in the peer's latest flow
}

// copySilence is what a copy knows of it.
type copySilence uint8

const (
	copyAwaited  copySilence = iota
	copySilent               // it is with a silent consumer, and counted in multicast.silent
	copyReported             // and the link that it came on knows; the connection that it left on is charged with it
	copyOrphaned             // its in-link has ended, so no sender waits for it
)

const (
	// passEvery is the least pause between two looks at a silent link, in nanoseconds; passEach is added for each of
	// its deliveries, so that looking takes a small part of the time however many there are.
	passEvery = int64(2 * time.Millisecond)
	passEach  = int64(500 * time.Nanosecond)
	// deliveryOctets is what a delivery takes whose credit was given in advance.
	deliveryOctets = 128
)

// shares reports whether the sender of a copy may have to wait for it with what is for others. One of a balanced address
// does not, as that goes to those who have less; but what kind of sender is beyond another router is not known.
func (st *copyState) shares() bool {
	in := st.d.in
	if in == nil || in.pair != nil || in.far != nil || st.out.direct != nil || !st.alone() && st.out.stores() {
		return false
	}
	a := in.addr.Load()
	return a == nil || a.dist != Balanced || in.edge != nil || !st.alone()
}

// stores reports whether the link leads to a broker. Its copy of a multicast is always waited for: the sender takes
// accepted for stored.
func (out *outLink) stores() bool { return out.conn.o.Role == RoleRouteContainer }

// fewUnsettled deliveries are taken to hold up no sender at another router, whose credit is not known.
const fewUnsettled = linkCapacity / 16

// heed has the connection look at a link from now on, if st may hold up its sender.
func (c *sender) heed(out *outLink, st *copyState, now int64) {
	if st.shares() && (!st.d.in.conn.o.Role.OfRouters() || out.sess.out.Len() > fewUnsettled) {
		c.heedAt(out, now, onTheBeat(now+standAfter))
	}
}

func (c *sender) heedAt(out *outLink, now, due int64) {
	if out.heeded == 0 {
		out.heeded = now
		c.heeded = append(c.heeded, out)
	}
	out.due = sooner(out.due, due)
	c.lookBy(due)
}

// onTheBeat rounds a time up, so that many links are looked at together.
func onTheBeat(at int64) int64 { return at + moveEvery - at%moveEvery }

// silentAfar takes in the word of another router that a copy is with a silent consumer.
func (c *sender) silentAfar(st *copyState, now int64) {
	if st.fallSilent() {
		st.out.passedAt = now
		c.heedAt(st.out, now, now+passEvery)
	}
}

// fallSilent notes that a copy is with a silent consumer, and reports whether that is news of any consequence.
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

// endSilence takes a copy off those books.
func (st *copyState) endSilence() {
	if st.silence == copyReported {
		st.out.conn.account.keep(-deliveryOctets)
	}
	if !st.alone() {
		st.d.many.silent.Add(-1)
	}
}

// lookAtSilences does what is due about the links that are heeded, and returns when to look again, 0 = never.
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

// lookAtSilence is lookAtSilences for one link. While senders go on without it, it is looked at as often as they need.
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
	case out.passedAt > since: // its credit has gone in this silence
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

// passOver lets the senders go on who wait for what a link has been sent, after a silence of that length, and reports
// whether there were any.
func (c *sender) passOver(out *outLink, length int64, b *batch) (some bool) {
	unsettled := out.counts.Unsettled
	heldAfar := length >= giveUpAfter && unsettled > fewUnsettled || unsettled >= uint64(min(out.capacity, linkCapacity))
	var run settling
	for next := out.first; next != nil; {
		st := next
		next = st.next
		if !c.o.Role.OfRouters() {
			st.fallSilent()
		}
		if st.silence == copyAwaited || st.orphan() || st.terminal || out.queue.n > 0 && out.queue.at(0).copy == st {
			continue
		}
		d := st.d
		afar := d.in.conn.o.Role.OfRouters()
		held := d.in.l.CreditOut() <= uint32(d.in.ahead.Load()) || afar && heldAfar
		switch {
		case st.alone():
			some = (afar || held && d.overtaken()) && c.report(st, b) || some
		case !d.many.taken():
			some = afar && d.many.silent.Load() >= d.many.unsettled.Load() && c.report(st, b) || some
		case held:
			some = true
			out.sess.s.Dispose(amqp.RoleSender, st.id, st.id, true, nil)
			b.touch(c.Conn)
			c.settle(&run, st, 0, b.second)
			b.outcome(st, stateModifiedFailed, true)
		}
	}
	c.settled(&run, b.second)
	return some
}

// passOverQueue is passOver for copies of a multicast that wait for the link, as long as there is room for them.
func (c *sender) passOverQueue(out *outLink, b *batch) (some bool) {
	if !c.keepsMore(out) {
		return false
	}
	for it := range out.queue.all() {
		if it.waivable() && it.copy.d.many.taken() {
			it.waive(b)
			some = true
		}
	}
	return some
}

// taken reports whether a consumer has accepted or rejected its copy.
func (m *multicast) taken() bool { return m.worst.Load() >= strengthAccepted }

// overtaken reports whether something that its sender has sent later is settled.
func (d *delivery) overtaken() bool {
	to := d.in.settledTo.Load()
	return to != 0 && d.id.Before(amqp.Serial(to-1))
}

// report tells the link that a copy came on that it waits for silent consumers alone, and reports whether it did: not
// twice, and not when memory is scarce or these hold much.
func (c *sender) report(st *copyState, b *batch) bool {
	if st.silence == copyReported || c.r.budget.tight() || c.account.kept.Load() >= c.r.budget.share() {
		return false
	}
	st.silence = copyReported
	c.account.keep(deliveryOctets)
	w := b.to(st.d.in.conn)
	w.credits = append(w.credits, inCredit{in: st.d.in, silent: amqp.Some(st.d.id)})
	return true
}

// reported takes that in, unless the delivery has ended meanwhile.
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

// repay returns what is left of n credit when that is taken off which the sender has had in advance.
func (in *inLink) repay(n uint32) uint32 {
	paid := min(n, in.advanced)
	in.advanced -= paid
	return n - paid
}
