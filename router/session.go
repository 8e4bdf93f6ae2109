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

	inSaid            said     // for received deliveries
	outSaid           said     // for sent deliveries
	bearsIn, bearsOut patience // limit the peer's unsettled dispositions
	heardAt           int64    // when the peer last gave credit or sent a disposition as receiver

	begun amqp.Unsettled[*partial] // incomplete incoming deliveries; owned by the reader

	endError *amqp.Error // from the peer's end frame

	// streamBacklog is the number of bytes of this session's incoming streams that are buffered in outgoing links. Above
	// backlogLimit the incoming window is closed; at half of that it reopens.
	held    atomic.Int64
	longest atomic.Int64 // bytes received of the longest stream since the backlog was last empty
	holding atomic.Bool  // written with the mutex held, together with s.Hold

	// frameSize is a running mean of the payload of incoming transfers, kept by the reader.
	frameSize int
	wide      bool // see liftWindow; owned by the reader

	// Guarded by the connection's mutex; see lane.
	lane     lane
	enlisted map[*session]int      // queued transactional deliveries, counted by the session on which they arrived
	commits  map[*outLink]struct{} // links to coordinators that wait for the enlisted deliveries

	beats  bool        // has the link for an edge router's heartbeats
	feeds  int         // incoming links that another router has attached so far
	shared atomic.Bool // routerLinks > 1: 1.19 sends all its streams in one session
	routed atomic.Bool // has routed links, so one blocked link must not block the others

	// Guarded by the connection's mutex.
	client      *session // the client's session whose broker links this session carries
	brokerLinks int
	forgotten   idRange // deliveries from queues that the router has settled because their broker link was lost

	// For the far halves of routed links: the session of the near halves to which this session is dedicated.
	serves sessionKey
	// For the near halves: the sessions that their far halves share with other links. Owned by the core.
	shares []sessionKey
}

// newSession creates the router's half of a session. liftWindow explains the window that it gets if none is configured (RT E9).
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
	if s.Owner == nil { // otherwise the router began it
		e.out.newSession(s)
	}
	e.in.b.touch(e.Conn)
	return e.out.chargeLinks()
}

// SessionFlow sends the deliveries that were waiting for the session window.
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

// Limits on stream backlogs, session windows and buffered messages. Sizes are in bytes.
const (
	heldHigh      = 1 << 20   // lower bound of backlogLimit
	heldMax       = 32 << 20  // upper bound, reached when one message is this long
	heldShared    = 64 << 20  // for a router that sends many streams in one session
	windowOctets  = 4 << 20   // target size of the incoming window
	windowMin     = 256       // frames
	windowMax     = 2048      // frames
	windowFirst   = 24 << 20  // size of a session's first window
	longAt        = 2 << 20   // a longer message gives its session an unlimited window
	streamAt      = 131072    // a message of this size is streamed (RT F59)
	annotationMax = 1 << 20   // the sections before the body must end within this size
	wholeMax      = 32 << 20  // for a message that must be complete before it is forwarded
	requestMax    = 8 << 20   // for a message to this process, such as a management request
	controlMax    = 1 << 30   // for a routing protocol message, which may list every address of the network
	outputRoom    = 256 << 10 // encoding of transfers pauses when this much output is unwritten
)

// backlogLimit returns the stream backlog above which the session's window is closed. It grows with the longest stream, so that a
// sender is paused a few times per message rather than per megabyte, and one blocked message does not stop the session's other
// links.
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

// renewWindows sends a flow for each session whose window is half used, and closes the window of those with too large a stream
// backlog (RT F63). It also returns credit to other routers.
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
			if s.held.Load() <= s.holdAt()/2 { // the backlog shrank meanwhile, and no other goroutine will reopen the window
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

// liftWindow gives an unlimited window to a session that carries a long message.
//
// A window of a few megabytes keeps in-flight data in the CPU caches: 1 MB messages cost a third more without it. But Proton
// clients move the whole unsent rest of a message each time the window opens. So the first window fits most messages, though no
// more, because a burst has to be buffered. A session that has sent a long message is no longer limited.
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

// enforceClosedWindow handles transfers on a session whose window is closed. They were either in flight already or come from a peer
// that ignores the window. The session is ended if its backlog is excessive and memory is exhausted.
func (c *reader) holdOn(s *session, held int64) {
	c.lock()
	if held > heldMax && c.r.budget.full() && !s.s.Ended() {
		c.r.logf("ROUTER_CORE", Warning, "[C%d] Session ended: memory is exhausted and %d bytes from the session are waiting for slow receivers", c.o.ID, held)
		engine{c.Conn}.endSession(s.s, errHeldWindow)
	} else if s.s.HoldPassed() {
		s.s.FlowDue()
		c.b.touch(c.Conn)
	}
	c.unlock()
}

// errClosedWindow ends a session whose peer kept sending after its window was closed.
var errHeldWindow = &amqp.Error{Condition: amqp.ErrCondWindowViolation,
	Description: "the peer kept sending after the session window was closed, and the router has no memory for the data"}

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
