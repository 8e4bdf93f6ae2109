package router

import (
	"sync/atomic"
	"time"
)

// A link stalls when what is at the head of its queue does not move for a while: its peer gives no
// credit, does not renew the session window, or does not read. What waits for it would in the end take
// all the credit of its senders, who have messages for others too. So then
//
//   - settled deliveries give their sender's credit back, and overload drops them (RT F93);
//   - balanced and closest choices avoid the link as long as there are others;
//   - unsettled deliveries of which nothing was sent go back released in the end, if their sender can
//     send nothing else. For want of credit alone they do not: a consumer may take its time.
//
// What the peer has been sent stays with it. A peer that has credit and takes nothing stands still. Of
// what it shares with others, copies of a multicast, nobody waits for it any more (RT F36a):
//
//   - unsettled copies that wait for it are settled for their sender. For some seconds that is done only while there is
//     room for them, so that a pause loses nothing; from then on they are dropped as settled ones are;
//   - large messages that wait do not close their senders' windows. Where too much waits of one, its copy is
//     given up.

const (
	// stallAfter is how long a link must be without credit to count as stalled, in nanoseconds.
	stallAfter = int64(200 * time.Millisecond)
	// standAfter is how long one must have credit that it cannot use, while its system takes nothing.
	standAfter = int64(500 * time.Millisecond)
	// moveEvery is how often it is looked at until then.
	moveEvery = int64(100 * time.Millisecond)
	// giveUpAfter is when unsettled deliveries go back. For those of another router it is twice as long:
	// whether their sender can send anything else is not known here.
	giveUpAfter = int64(4 * time.Second)
	// giveBackEvery is how often they do from then on, as long as more come; weedEach is added for each that waits.
	giveBackEvery = int64(20 * time.Millisecond)
	weedEach      = int64(20 * time.Microsecond)
)

// stall is what an out-link knows of being stalled.
type stall struct {
	stalled atomic.Bool // written with the connection's lock held

	// Guarded by the connection's mutex.
	stands   bool  // it has been held up for too long
	others   bool  // and there were some who take what comes for the address
	forsaken bool  // it has stood for giveUpAfter
	watched  bool  // in Conn.watched
	heldUp   int64 // since when the session window or the socket holds up the queue; 0 = neither does
	restsTo  int64 // before then its queue is not gone through again
	swept    int   // deliveries from the head on that overload has found it cannot drop
	octets   int   // charged for what is in the queue
}

// Bounds of what may wait of settled deliveries that hold nobody's credit, beside the capacity of the
// link (RT F93). Those of another router may be more: its link has credit for as many, and a consumer
// behind several routers is not to lose what a burst brings.
const (
	overloadOctets  = 8 << 20
	overloadRouters = 8 * routerCapacity
)

// overloadOctets is how much may wait of them: less once the link has stalled. While it moves it is
// behind a burst, which it will have in the end.
func (c *sender) overloadOctets(out *outLink) int {
	if out.stalled.Load() {
		return overloadOctets
	}
	return max(overloadOctets, int(c.r.budget.limit.Load()/12))
}

// stallsAt returns when the link counts as stalled if nothing moves until then, 0 = nothing holds it up.
func (c *sender) stallsAt(out *outLink) int64 {
	switch {
	case out.queue.n == 0:
	case out.zeroAt != 0 && !out.queue.at(0).started:
		return out.zeroAt + stallAfter
	case out.heldUp != 0:
		return c.standsSince(out) + standAfter
	}
	return 0
}

// standsSince is since when the peer has taken nothing of what the link has for it. Room in a socket comes
// in steps of a megabyte, but its system knows better.
func (c *sender) standsSince(out *outLink) int64 { return max(out.heldUp, c.tookAt) }

// watch has the connection look at a link at that time.
func (c *sender) watch(out *outLink, at int64) {
	if !out.watched {
		out.watched = true
		c.watched = append(c.watched, out)
	}
	c.lookBy(at)
}

// lookBy has lookAtStalls called at that time at the latest.
func (c *sender) lookBy(at int64) {
	if next := c.lookAt.Load(); next == 0 || at < next {
		c.lookAt.Store(at)
		c.r.timers.wakeBy(c.Conn, at)
	}
}

// lookAtStalls finds links that have stalled, or are silent.
func (c *Conn) lookAtStalls(now int64) {
	if at := c.lookAt.Load(); at == 0 || now < at {
		return
	}
	b := c.r.newBatch()
	s := c.lock()
	if s.writing {
		if n := s.wire.Untaken(); n != s.untaken {
			s.untaken, s.tookAt = n, now
		}
	}
	kept, next := s.watched[:0], s.lookAtSilences(now, b)
	for _, out := range s.watched {
		at := s.lookAtStall(out, now, b)
		if out.watched = at != 0; !out.watched {
			continue
		}
		kept, next = append(kept, out), sooner(next, at)
	}
	clear(s.watched[len(kept):])
	s.watched = kept
	c.lookAt.Store(next)
	s.unlock()
	b.run()
	b.done()
}

// lookAtStall does what is due about one link and returns when to look again, 0 = never.
func (c *sender) lookAtStall(out *outLink, now int64, b *batch) (next int64) {
	if out.closed || out.queue.n == 0 {
		return 0
	}
	if out.direct != nil { // its sender has no other use for the credit
		return c.returnUnsent(out, now, b)
	}
	at := c.stallsAt(out)
	if at == 0 { // it moves, or did until now
		return now + stallAfter
	}
	if now < at {
		return min(at, now+moveEvery)
	}
	if !out.stalled.Swap(true) {
		for it := range out.queue.all() {
			if it.settled && it.owes != nil {
				b.credit(it.owes, false)
				it.owes = nil
			}
		}
		if c.overloaded(out, int(out.capacity)+1) {
			c.dropOverload(out, b)
		}
	}
	if out.heldUp == 0 {
		return 0
	}
	since := c.standsSince(out)
	if at := since + standAfter; now < at {
		return min(at, now+moveEvery)
	}
	if now < out.restsTo { // it is another link's time
		return out.restsTo
	}
	if out.near == nil { // behind another router there may be others
		out.stands, out.others = true, out.addr != nil && out.addr.fwd.Load().takes()
		if !out.forsaken && now-since >= giveUpAfter {
			out.forsaken, out.swept = true, 0
		}
		c.waitNoMore(out, b)
	}
	out.restsTo = now + weedEach*int64(out.queue.n)
	if (now-since >= giveUpAfter || out.others) && c.giveBack(out, now, b) > 0 {
		return out.restsTo + giveBackEvery
	}
	return onTheBeat(out.restsTo)
}

// spares reports whether nobody waits for the link, which stands still, to take its copy of a multicast.
func (c *sender) spares(out *outLink) bool {
	return out.stands && out.others && !out.stores() && (out.forsaken || c.keepsMore(out))
}

// keepsMore reports whether more may wait for a link than its senders have unsettled, and nothing of it is dropped.
func (c *sender) keepsMore(out *outLink) bool {
	return out.octets < overloadOctets && !c.r.budget.tight()
}

// frees reports whether what waits of a stream for the link holds up nobody.
func (c *sender) frees(out *outLink, s *stream) bool {
	return out.stands && s.settled || s.shared && c.spares(out)
}

// waitNoMore lets senders go on without a link that stands still.
func (c *sender) waitNoMore(out *outLink, b *batch) {
	for it := range out.queue.all() {
		if c.spares(out) && it.waivable() {
			it.waive(b)
		}
		if s := it.stream; s != nil && c.frees(out, s) {
			s.source.letGo(s.counted, b)
			s.counted = 0
		}
	}
	if c.overloaded(out, int(out.capacity)+1) {
		c.dropOverload(out, b)
	}
}

// waivable reports whether it is a copy of a multicast for which a sender waits, and of which nothing has left.
func (it *item) waivable() bool {
	return !it.started && it.copy != nil && !it.copy.alone() && it.copy.d.in != nil
}

// waive settles it for its sender (RT F36a).
func (it *item) waive(b *batch) {
	st := it.copy
	st.untrack()
	it.settled, it.waived, it.copy = true, true, nil
	b.outcome(st, stateModifiedFailed, true)
}

// takes reports whether somebody takes what comes for an address. Of many it asks some.
func (f *forwarding) takes() bool {
	for i := range min(f.outs.len(), weighLinks) {
		if !f.outs.at(i).stalled.Load() {
			return true
		}
	}
	return len(f.remotes)+len(f.subs) > 0
}

// outgrown reports whether a piece of a message would be too much of those that hold up nobody.
func (c *sender) outgrown(out *outLink, n int) bool {
	return out.octets+n > heldMax || !c.account.takes(n)
}

// overloaded reports whether so much waits that settled deliveries are to be dropped, and some can be.
// Where few can it waits for a quarter more, so that looking for them costs each delivery little.
func (c *sender) overloaded(out *outLink, most int) bool {
	n := out.queue.len()
	if n-out.swept < max(1, out.swept/4) {
		return false
	}
	if n >= most {
		return true
	}
	bound := c.overloadOctets(out)
	if out.octets <= bound {
		return false
	}
	head := out.queue.at(0)
	beyond := out.octets - head.kept
	if head.stream != nil {
		beyond -= head.stream.held
	}
	return beyond > bound
}

// giveBack releases deliveries that wait unsent where nothing moves, and returns how many.
func (c *sender) giveBack(out *outLink, now int64, b *batch) int {
	return c.weed(out, b, func(it *item) bool {
		if it.started || it.settled || it.copy == nil || it.copy.d.in == nil {
			return false
		}
		in, stood := it.copy.d.in, now-c.standsSince(out)
		switch {
		case !it.copy.alone() && (stood < giveUpAfter || out.stores()): // it would not come again
			return false
		case in.conn.o.Role.OfRouters():
			return out.others || !it.copy.alone() || stood >= 2*giveUpAfter
		}
		return in.l.CreditOut() == 0 || in.sess.holding.Load()
	})
}
