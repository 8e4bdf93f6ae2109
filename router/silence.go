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
//   - any other delivery stays as it is, and its sender has the credit for it in advance. The routers on the way back to
//     it tell each other by a disposition that says nothing, which is nothing to one of 1.19.

// silence is what an out-link knows of that. It is guarded by the connection's mutex.
type silence struct {
	heeded   int64       // since when it is in sender.heeded; 0 = it is not
	due      int64       // when it is looked at next
	passedAt int64       // when a sender last went on without it
	readTo   amqp.Serial // the delivery-count in the peer's latest flow
}

// hush is what a copy knows of it.
type hush uint8

const (
	hushNone     hush = iota
	hushTold          // another router has told that its consumer is silent
	hushAdvanced      // its sender has had the credit for it, and its connection is charged with it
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
	if in == nil || in.pair != nil {
		return false
	}
	a := in.addr.Load()
	return a == nil || a.dist != Balanced || in.edge != nil || !st.alone()
}

// heed has the connection look at a link from now on, if it holds a good part of what the sender of st may have unsettled.
func (c *sender) heed(out *outLink, st *copyState, now int64) {
	if st.shares() && 16*out.counts.Unsettled >= uint64(min(st.d.in.capacity, linkCapacity)) {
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

// silentAfar takes in the word of another router that a copy is with a silent consumer.
func (c *sender) silentAfar(st *copyState, now int64) {
	if st.silence == hushNone && st.shares() {
		st.silence, st.out.passedAt = hushTold, now
		c.heedAt(st.out, now, now+passEvery)
	}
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
	case out.closed, out.first == nil && now-out.passedAt > standAfter:
		return 0
	case c.o.Role.OfRouters():
		for st := out.first; st != nil; st = st.next {
			if st.silence == hushTold && c.advanceFor(st, b) {
				out.passedAt = now
			}
		}
	case out.readTo == out.l.DeliveryCount():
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
		if st.terminal || !st.shares() || out.queue.n > 0 && out.queue.at(0).copy == st {
			continue
		}
		in := st.d.in
		afar := in.conn.o.Role.OfRouters()
		switch {
		case st.alone():
			some = c.advanceFor(st, b) || some
		case in.l.CreditOut() > 0 && !(afar && (full || long)): // its sender is not held up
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

// advanceFor has the credit for a copy that is with a silent consumer given in advance, and reports whether it did. A client
// gets it when it has no other, and others take what it sends; another router is told in any case.
func (c *sender) advanceFor(st *copyState, b *batch) bool {
	in := st.d.in
	if st.silence == hushAdvanced || c.account.kept.Load() >= c.r.budget.share() ||
		!in.conn.o.Role.OfRouters() && (in.l.CreditOut() > 0 || !st.d.overtaken()) {
		return false
	}
	st.silence = hushAdvanced
	c.account.keep(deliveryOctets)
	w := b.to(in.conn)
	w.credits = append(w.credits, inCredit{in: in, n: 1, advance: amqp.Some(st.d.id)})
	return true
}

// advanceCredit gives that credit, unless the delivery has ended meanwhile.
func (c *sender) advanceCredit(in *inLink, id amqp.Serial) {
	if d := in.sess.in.Get(id); d != nil {
		d.advanced = true
		c.credit(in, 1)
		if c.o.Role.OfRouters() {
			in.sess.s.Dispose(amqp.RoleReceiver, id, id, false, nil)
		}
	}
}

// repay returns what is left of n credit when that is taken off which the sender has had in advance.
func (in *inLink) repay(n uint32) uint32 {
	paid := min(n, in.advanced)
	in.advanced -= paid
	return n - paid
}
