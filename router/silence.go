package router

import (
	"time"

	"qdrouter/amqp"
)

// Small messages do not make a link stall when its consumer freezes: all that a sender may have unsettled fits into
// the socket. Such a consumer is silent. It has credit left, has not told that it has read all that it was sent, and has
// said nothing in its session for half a second. It may be merely busy, so it loses no message by that and is sent
// more, until its credit ends or it stands still. But a sender whom it keeps from others goes on (RT F36b):
//
//   - a copy of a multicast that others have accepted is settled, as it would be had the consumer left;
//   - any other delivery stays as it is, and its sender has the credit for it in advance.

// silence is what an out-link knows of that. It is guarded by the connection's mutex.
type silence struct {
	heeded   int64       // since when it is in sender.heeded; 0 = it is not
	due      int64       // when it is looked at next
	passedAt int64       // when a sender last went on without it
	readTo   amqp.Serial // the delivery-count in the peer's latest flow
}

const (
	// passEvery is the least pause between two looks at a silent link, in nanoseconds; passEach is added for each of
	// its deliveries, so that looking takes a small part of the time however many there are.
	passEvery = int64(2 * time.Millisecond)
	passEach  = int64(500 * time.Nanosecond)
	// deliveryOctets is what a delivery takes whose credit was given in advance.
	deliveryOctets = 128
)

// shares reports whether the sender of a copy may have to wait for it with what is for others. One of a balanced address
// does not: it goes to those who have less.
func (st *copyState) shares() bool {
	in, a := st.d.in, st.out.addr
	return in != nil && a != nil && (a.dist != Balanced || in.anon && !in.router)
}

// heed has the connection look at a link from now on, if it holds a good part of what the sender of st may have unsettled.
func (c *sender) heed(out *outLink, st *copyState, now int64) {
	if c.o.Role.OfRouters() || 16*out.counts.Unsettled < uint64(min(st.d.in.capacity, linkCapacity)) {
		return
	}
	out.heeded, out.due = now, onTheBeat(now+standAfter)
	c.heeded = append(c.heeded, out)
	c.lookBy(out.due)
}

// onTheBeat rounds a time up, so that many links are looked at together.
func onTheBeat(at int64) int64 { return at + moveEvery - at%moveEvery }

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
	since := max(out.heeded, out.sess.heardAt)
	switch {
	case out.closed, out.first == nil && now-out.passedAt > standAfter, out.readTo == out.l.DeliveryCount():
		return 0
	case now-since < standAfter:
		return onTheBeat(since + standAfter)
	case out.l.Credit() > 0 && c.passOver(out, now-since >= giveUpAfter, b):
		out.passedAt = now
	}
	next = now + passEach*int64(out.counts.Unsettled)
	if idle := now - out.passedAt; idle < standAfter {
		return next + max(idle, passEvery)
	}
	return onTheBeat(next + standAfter)
}

// passOver lets the senders go on whom a silent link keeps from others, and reports whether there were any. What is
// beyond another router is not known here, and is presumed when the silence is long.
func (c *sender) passOver(out *outLink, long bool, b *batch) (some bool) {
	full := out.counts.Unsettled >= uint64(min(out.capacity, linkCapacity))
	var run settling
	for next := out.first; next != nil; {
		st := next
		next = st.next
		if st.advanced || st.terminal || !st.shares() || out.queue.n > 0 && out.queue.at(0).copy == st {
			continue
		}
		in := st.d.in
		afar := in.conn.o.Role.OfRouters()
		switch {
		case in.l.CreditOut() > 0 && !(afar && (full || long)): // its sender is not held up
		case st.alone():
			if !afar && st.d.overtaken() && c.account.kept.Load() < c.r.budget.share() {
				st.advanced, some = true, true
				c.account.keep(deliveryOctets)
				b.advance(st.d)
			}
		case st.d.many.worst.Load() >= strengthAccepted, afar && full && long && c.othersAfar(st):
			some = true
			c.readyOut()
			out.sess.s.Dispose(amqp.RoleSender, st.id, st.id, true, nil)
			b.touch(c.Conn)
			c.settle(&run, st, 0, b.second)
			b.outcome(st, stateModifiedFailed, true)
		}
	}
	c.settled(&run, b.second)
	return some
}

// overtaken reports whether something that its sender has sent later is settled.
func (d *delivery) overtaken() bool {
	to := d.in.settledTo.Load()
	return to != 0 && d.id.Before(amqp.Serial(to-1))
}

// othersAfar reports whether a multicast that came from another router may have consumers on that side.
func (c *sender) othersAfar(st *copyState) bool {
	f := st.out.addr.fwd.Load()
	return c.r.opts.Mode == Edge || len(f.remotes) > 0 || f.outs.len() > len(st.d.many.copies)
}

// advance has the sender of a delivery given the credit for it before it is settled.
func (b *batch) advance(d *delivery) {
	w := b.to(d.in.conn)
	w.credits = append(w.credits, inCredit{in: d.in, n: 1, advance: amqp.Some(d.id)})
}

// advanceCredit does that, unless the delivery has ended meanwhile.
func (c *sender) advanceCredit(in *inLink, id amqp.Serial) {
	if d := in.sess.in.Get(id); d != nil {
		d.advanced = true
		c.credit(in, 1)
	}
}

// repay returns what is left of n credit when that is taken off which the sender has had in advance.
func (in *inLink) repay(n uint32) uint32 {
	paid := min(n, in.advanced)
	in.advanced -= paid
	return n - paid
}
