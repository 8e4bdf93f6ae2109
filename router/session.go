package router

import (
	"slices"
	"sync/atomic"

	"qdrouter/amqp"
)

// session is the router's half of an AMQP session. Guarded by the connection's mutex.
type session struct {
	conn *Conn
	s    *amqp.Session
	in   amqp.Unsettled[*delivery]  // received, by incoming delivery id
	out  amqp.Unsettled[*copyState] // sent, by outgoing delivery id

	inSaid            said     // of deliveries received
	outSaid           said     // of those sent
	bearsIn, bearsOut patience // with what it says of them
	heardAt           int64    // when the peer last gave credit or told of a delivery that it was sent

	begun amqp.Unsettled[*partial] // received in part; owned by the reader

	endError *amqp.Error // of the peer's end; guarded by the connection's mutex

	// held is how many octets of streams that came in here wait in out-links anywhere. Beyond holdAt
	// the incoming window is closed, at half of that it opens again.
	held    atomic.Int64
	longest atomic.Int64 // octets that have come of the longest stream since nothing waited
	holding atomic.Bool  // written with the mutex held, together with s.Hold

	// frameSize is a running mean of the payload of incoming transfers, kept by the reader.
	frameSize int
	wide      bool // its window has no end: see openWindow; the reader's

	// Guarded by the connection's mutex; see lane.
	lane     lane
	enlisted map[*session]int      // deliveries of transactions in the queues of its links, by the session they came in on
	commits  map[*outLink]struct{} // to coordinators, with something that waits for these

	feeds  int         // links from another router so far; guarded by the connection's mutex
	shared atomic.Bool // there are several of them: 1.19 has all its streams in one session
	routed atomic.Bool // it has routed links, of which a blocked one must not hold the others

	// Guarded by the connection's mutex.
	client      *session // the client's session whose broker links this one has
	brokerLinks int
	forgotten   idRange // deliveries from queues that the router has settled because their broker link was lost

	// Of far halves of routed links: the session of the near halves that has this one to itself.
	serves sessionKey
	// Of near halves: sessions that their far halves share with others. Owned by the core.
	shares []sessionKey
}

// newSession makes the router's half of a session. What window it has where none is configured (RT E9)
// is told at openWindow.
func (c *sender) newSession(s *amqp.Session) *session {
	sess := &session{conn: c.Conn, s: s, frameSize: 256, wide: c.o.Role == RoleInterRouter} // routers may be far apart
	s.Owner = sess
	switch {
	case c.windowed:
	case sess.wide:
		s.WindowTarget = amqp.UnlimitedWindow
	default:
		s.WindowTarget = windowMin
		s.FirstWindow = windowFirst / c.eng.Config().MaxFrameSize
	}
	return sess
}

func (e engine) RemoteBegin(s *amqp.Session, _ *amqp.Begin) *amqp.Error {
	if s.Owner == nil { // else begun by this end
		e.out.newSession(s)
	}
	e.in.b.touch(e.Conn)
	return e.out.chargeLinks()
}

// SessionFlow sends what waited for the session window.
func (e engine) SessionFlow(*amqp.Session) {
	if len(e.out.waiting)+len(e.out.lanes) > 0 {
		e.out.readyOut()
		e.out.drainWaiting(e.in.b)
	}
	e.in.b.touch(e.Conn)
}

func (e engine) RemoteEnd(s *amqp.Session, end *amqp.End) {
	if sess, ok := s.Owner.(*session); ok {
		sess.endError = end.Error.Clone()
	}
	s.Links(func(l *amqp.Link) {
		if in, ok := l.Owner.(*inLink); ok && in.withheld && l.CreditOut() > 0 && end.Error != nil {
			e.out.undrained = true
		}
	})
	e.out.orderly = end.Error == nil
	e.loseSession(s)
	e.out.orderly = false
	e.in.b.touch(e.Conn)
}

// Bounds of what one session may have waiting of streamed messages, in octets, and of its incoming
// window.
const (
	heldHigh      = 1 << 20  // at least
	heldMax       = 32 << 20 // at most, when one message is as long
	heldShared    = 64 << 20 // of a router that has one session for the messages of many
	windowOctets  = 4 << 20
	windowMin     = 256
	windowMax     = 2048
	windowFirst   = 24 << 20  // of the first one
	longAt        = 2 << 20   // octets of a message whose sender has a window without end
	streamAt      = 131072    // octets of a message that make it a stream (RT F59)
	annotationMax = 1 << 20   // octets within which the sections before the body must end
	wholeMax      = 32 << 20  // octets of a message that must be complete before it goes on
	requestMax    = 8 << 20   // of one for this process: a request to management
	controlMax    = 1 << 30   // of one from another router: it may list all addresses of the network
	outputRoom    = 256 << 10 // octets encoded ahead of the socket
)

// holdAt is how much may wait of what came in on the session before its window is held. It is as much as there
// is of the longest stream: so a sender is stopped a few times within a message, not a few times for each
// megabyte, and one message that nobody takes does not stop the links beside it.
func (s *session) holdAt() int64 {
	switch {
	case s.routed.Load():
		return routedHeld
	case s.conn.r.budget.tight():
		return heldHigh
	case s.shared.Load():
		return heldShared
	}
	return min(max(heldHigh, s.longest.Load()), heldMax)
}

// renewWindows sends flows for the sessions whose window the peer has half used up, and holds
// them where too much of their streams waits (RT F63). Routers have their credit back too.
func (c *reader) renewWindows() {
	for i, in := range c.b.links {
		s := in.sess
		switch held := s.held.Load(); {
		case s.holding.Load():
			c.holdOn(s, held)
		case held > 0 && held > s.holdAt():
			c.lock()
			s.holding.Store(true)
			s.s.Hold = true
			s.s.HoldWindow = uint32(min(max(windowOctets/max(s.frameSize, 1), windowMin), windowMax))
			s.s.FlowDue()
			c.unlock()
			c.b.touch(c.Conn)
			if s.held.Load() <= s.holdAt()/2 { // drained meanwhile: nobody else will resume it
				c.b.resume(s)
			}
		case s.s.WindowLow():
			c.lock()
			if !c.windowed && !s.wide {
				s.s.WindowTarget = uint32(max(windowOctets/max(s.frameSize, 1), windowMin))
			}
			s.s.FlowDue()
			c.unlock()
			c.b.touch(c.Conn)
		}
		if in.owed > 0 {
			c.replenish(in)
		}
		in.listed = false
		c.b.links[i] = nil
	}
	c.b.links = c.b.links[:0]
	c.b.run()
}

// openWindow gives a session that brings a long message a window without end. One of some megabytes keeps
// what is under way in the processor's caches: messages of 1 MB cost a third more without it. But some
// clients, those with Proton, move all that is left of a message each time the window opens. So the
// first one has room for most messages, though no more: what comes at once waits for its turn. And who
// has sent a long one meets no end any more.
func (c *reader) openWindow(s *session) {
	s.wide = true
	if c.windowed {
		return
	}
	c.lock()
	s.s.WindowTarget = amqp.UnlimitedWindow
	s.s.FlowDue()
	c.unlock()
	c.b.touch(c.Conn)
}

// holdOn looks after a session that is held and still brings something: what was under way, or a
// peer that does not care.
func (c *reader) holdOn(s *session, held int64) {
	c.lock()
	if held > heldMax && c.r.budget.full() && !s.s.Ended() {
		c.r.logf("ROUTER_CORE", Warning, "[C%d] Session ended: %d octets of it wait for receivers that do not take them", c.o.ID, held)
		engine{c.Conn}.endSession(s.s, errHeldWindow)
	} else if s.s.HoldPassed() {
		s.s.FlowDue()
		c.b.touch(c.Conn)
	}
	c.unlock()
}

// errHeldWindow ends a session whose peer went on when it was told not to.
var errHeldWindow = &amqp.Error{Condition: amqp.ErrCondWindowViolation,
	Description: "more came than there is memory for, on a session whose window was closed"}

// A lane keeps what goes out in a session with routed links in order while there is no room for the
// transfer whose turn it is: the peer's window is closed, or the socket takes nothing. What comes
// after it waits here, whatever it is. A delivery that only its own link holds up, because its
// receiver gives no credit, waits in the queue of that link and lets the others by.
//
// Dispositions and flows need no such room. A peer that waits for one may never make room unless it
// gets it, so that in the end they pass: after laneWait without a step, or when there are laneMax.
type lane struct {
	stuck  int // out-links whose next transfer waits for room
	turns  []*turn
	passes int   // how many of turns need no room
	open   bool  // these pass, until there is room again
	moving bool  // the one whose turn it is is being done
	listed bool  // in Conn.lanes
	since  int64 // when the last step was, in nanoseconds on the router's clock
}

// turn is one thing that waits in a lane.
type turn struct {
	do     func(b *batch) // nil = done already
	passes bool           // it needs no room
	op     *op            // a piece of a message
	id     amqp.Serial    // of its delivery, or of an earlier one on the link when it is settled
}

const (
	laneWait = 1e9
	laneMax  = 4096
)

// waits reports whether what is to go out in the session now has to wait for its turn. passes says
// that it needs no room.
func (c *sender) waits(s *session, passes bool) bool {
	l := &s.lane
	return (l.stuck > 0 || len(l.turns) > 0 || s.s.AbortWaits()) && !l.moving && !(passes && l.open) && !c.dead && !s.s.Ended()
}

// line puts something behind all that waits.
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
		if l.passes++; l.passes > laneMax {
			c.pass(s, b)
		}
	}
}

// lineUp has a piece of a message on a routed link wait for its turn.
func (c *sender) lineUp(o *op, b *batch) {
	cp, out, n := *o, o.out, len(o.parts[0])
	o.span = nil // it goes with the copy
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
		if !out.closed { // else all of this is off its books, and the order in which it goes back is the queue's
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

// linedUp returns the beginning of a delivery that waits in the lane, nil if it does not. Ids on one
// link ascend.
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

// unline gives back what waits of a link that is closed.
func (c *sender) unline(out *outLink, b *batch) {
	for _, t := range out.pair.lined {
		do := t.do
		t.do = nil
		do(b)
	}
	out.pair.lined = nil
}

// pass lets dispositions and flows by.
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

// openLanes lets dispositions and flows by where nothing has moved for laneWait.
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

// A delivery in a transaction that waits for credit of its own link is overtaken by others, but not by
// the commit: what goes to a coordinator waits until no such delivery of the same session is left.

// enlist counts an item that is part of a transaction.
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

// delist takes such an item off the count when it has left the queue, and lets the commit go.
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

// mustCommitLater reports whether what goes out on the link is to wait for deliveries on others.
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
