package router

import (
	"slices"

	"qdrouter/amqp"
)

// A lane preserves the order of the frames that a session with routed links sends, while the next transfer is blocked by the peer's
// window or a full socket. Every later frame waits in the lane. A delivery that only lacks link credit waits in its link's queue
// instead, and does not block the session.
//
// Dispositions and flows need no window. A peer may not open its window until it gets one of them, so they eventually bypass the
// blocked transfers: after laneWait without progress, or when more than laneMax of them wait.
type lane struct {
	stuck  int // outgoing links whose next transfer waits for window or output space
	turns  []*turn
	passes int   // entries that need no window
	open   bool  // such entries bypass the lane until transfers move again
	moving bool  // an entry is being run, and must not be queued again
	listed bool  // in lockedConn.lanes
	since  int64 // time of the last progress, in nanoseconds on the router's clock
}

// A laneEntry is one deferred action in a lane.
type turn struct {
	do     func(b *batch) // nil = already done
	passes bool           // a disposition or flow, which needs no window
	op     *op            // set if the entry is a message or part of one
	id     amqp.Serial    // incoming id of the delivery; if presettled, that of an earlier delivery on the link
}

const (
	laneWait = 1e9
	laneMax  = 4096
)

// mustWaitInLane reports whether the session's next frame has to wait in the lane. passes is true for a frame that needs no window.
func (c *sender) waits(s *session, passes bool) bool {
	l := &s.lane
	return (l.stuck > 0 || len(l.turns) > 0 || s.s.AbortWaits()) && !l.moving && !(passes && l.open) && !c.dead && !s.s.Ended()
}

// appendToLane adds an entry at the end of the session's lane.
func (c *sender) line(s *session, b *batch, t *turn) {
	l := &s.lane
	if !l.listed {
		l.listed, l.since = true, b.now
		c.lanes = append(c.lanes, s)
		if c.laneDue.CompareAndSwap(0, b.now+laneWait) {
			c.r.timers.wakeBy(c.Conn, b.now+laneWait)
		}
	}
	l.turns = append(l.turns, t)
	if t.passes {
		l.passes++
		if l.passes > laneMax {
			c.pass(s, b)
		}
	}
}

// deferTransfer puts a message on a routed link, or a part of one, into the lane.
func (c *sender) lineUp(o *op, b *batch) {
	cp, out, n := *o, o.out, len(o.parts[0])
	o.span = nil // cp takes over the span
	if !o.owned {
		data := append(append(make([]byte, 0, n+len(o.parts[2])), o.parts[0]...), o.parts[2]...)
		cp.parts[0], cp.owned = data[:n:n], true
		if o.parts[2] != nil {
			cp.parts[2] = data[n:]
		}
	}
	if o.kind != opChunk {
		out.counts.Undelivered++
	}
	c.keep(out, n, b)
	kept := n + itemOctets
	c.charge(out, kept)
	t := &turn{op: &cp}
	if n := len(out.pair.lined); o.copy != nil {
		t.id = o.copy.d.id
	} else if n > 0 {
		t.id = out.pair.lined[n-1].id
	}
	t.do = func(b *batch) {
		c.charge(out, -kept)
		if !out.closed { // otherwise closing the link has reset these counts
			out.pair.lined = out.pair.lined[1:]
			if cp.kind != opChunk {
				out.counts.Undelivered--
			}
		}
		c.transmit(&cp, b)
		if !out.closed {
			c.keep(out, -n, b)
		}
	}
	out.pair.lined = append(out.pair.lined, t)
	c.line(out.sess, b, t)
}

// findInLane returns the first transfer of a delivery that waits in the lane, or nil. It relies on ids ascending within a link.
func (c *sender) linedUp(out *outLink, st *copyState) *op {
	if out.pair == nil {
		return nil
	}
	i, _ := slices.BinarySearchFunc(out.pair.lined, st.d.id, func(t *turn, id amqp.Serial) int { return int(t.id.Diff(id)) })
	for ; i < len(out.pair.lined) && out.pair.lined[i].id == st.d.id; i++ {
		if o := out.pair.lined[i].op; o.copy == st {
			return o
		}
	}
	return nil
}

// releaseLaneEntries runs the lane entries of a closed link at once, which releases their deliveries.
func (c *sender) unline(out *outLink, b *batch) {
	for _, t := range out.pair.lined {
		do := t.do
		t.do = nil
		do(b)
	}
	out.pair.lined = nil
}

// bypassLane sends the lane's dispositions and flows ahead of its blocked transfers.
func (c *sender) pass(s *session, b *batch) {
	l := &s.lane
	l.open, l.moving, l.passes = true, true, 0
	kept := l.turns[:0]
	for _, t := range l.turns {
		if t.passes {
			t.do(b)
		} else if t.do != nil {
			kept = append(kept, t)
		}
	}
	clear(l.turns[len(kept):])
	l.turns, l.moving = kept, false
}

// expireLaneWaits calls bypassLane for each lane that has made no progress for laneWait.
func (c *Conn) openLanes(now int64) {
	if due := c.laneDue.Load(); due == 0 || now < due {
		return
	}
	b := c.r.newBatch()
	snd := c.lock()
	snd.readyOut()
	c.laneDue.Store(0)
	for _, s := range snd.lanes {
		switch l := &s.lane; {
		case l.open:
		case now-l.since >= laneWait:
			snd.pass(s, b)
		default:
			c.laneDue.Store(now + laneWait)
		}
	}
	b.touch(c)
	snd.unlock()
	b.run()
	b.done()
}

// advanceLanes sends the commits that no longer have to wait, then runs the entries of each lane in order until the lane blocks
// again.
func (c *sender) advance(b *batch) {
	for len(c.committing) > 0 {
		list := c.committing
		c.committing = nil
		for _, out := range list {
			if !out.closed {
				c.drain(out, b)
			}
		}
	}
	if len(c.lanes) == 0 {
		return
	}
	lanes := c.lanes
	c.lanes = nil
	c.laneDue.Store(0)
	for _, s := range lanes {
		l := &s.lane
		l.moving = true
		n := 0
		for n < len(l.turns) && ((l.stuck == 0 && !s.s.AbortWaits()) || c.dead || s.s.Ended()) {
			t := l.turns[n]
			l.turns[n] = nil
			n++
			if t.passes {
				l.passes--
			}
			if t.do != nil {
				t.do(b)
			}
		}
		l.moving = false
		if n > 0 || l.stuck == 0 {
			l.open, l.since = false, b.now
		}
		l.turns = l.turns[n:]
		if len(l.turns) == 0 && !l.open {
			l.turns, l.listed = nil, false
			continue
		}
		c.lanes = append(c.lanes, s)
		if due := c.laneDue.Load(); !l.open && (due == 0 || l.since+laneWait < due) {
			c.laneDue.Store(l.since + laneWait)
		}
	}
}

// A transactional delivery that waits for link credit may be overtaken by other deliveries, but not by the commit. Messages to a
// coordinator therefore wait until no such delivery from the same session is queued.

// enlistQueued counts a queued delivery if it is part of a transaction.
func (c *sender) enlist(out *outLink, it *item) {
	if code, _ := amqp.StateCode(it.state); it.state == nil || code != amqp.CodeTransactionalState {
		return
	}
	s := out.sess
	if s.enlisted == nil {
		s.enlisted = make(map[*session]int)
	}
	s.enlisted[out.pair.in.sess]++
	it.listed = true
}

// delistQueued uncounts a transactional delivery that has left the queue. After the last one, the waiting commits may be sent.
func (c *sender) delist(out *outLink) {
	s, from := out.sess, out.pair.in.sess
	if s.enlisted[from]--; s.enlisted[from] > 0 {
		return
	}
	delete(s.enlisted, from)
	for out := range s.commits {
		c.committing = append(c.committing, out)
	}
	s.commits = nil
}

// mustDeferCommit reports whether out leads to a coordinator and must wait for transactional deliveries on other links.
func (c *sender) mustCommitLater(out *outLink) bool {
	return out.pair != nil && out.pair.commits && out.sess.enlisted[out.pair.in.sess] > 0
}

func (c *sender) commitLater(out *outLink) {
	s := out.sess
	if s.commits == nil {
		s.commits = make(map[*outLink]struct{})
	}
	s.commits[out] = struct{}{}
}
