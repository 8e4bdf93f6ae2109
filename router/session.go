package router

import (
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// session is the router's half of an AMQP session. Guarded by the connection's mutex.
type session struct {
	resume *sessionResumption // nil until the session has a delivery to or from a queue
	conn   *Conn
	s      *amqp.Session
	in     amqp.Unsettled[*delivery]     // received, by incoming delivery id
	out    amqp.Unsettled[*deliveryCopy] // sent, by outgoing delivery id

	inDispositionCache                      dispositionCache // for received deliveries
	outDispositionCache                     dispositionCache // for sent deliveries
	inDispositionLimit, outDispositionLimit dispositionLimit // limit the peer's unsettled dispositions
	lastResponseAt                          int64            // when the peer last gave credit or sent a disposition as receiver

	partials amqp.Unsettled[*partialDelivery] // incomplete incoming deliveries; owned by the reader

	servesSeveral bool        // it has had routed links of several near sessions since it was last empty
	endError      *amqp.Error // from the peer's end frame

	transacted bool // the peer has attached a coordinator link in it; owned by the reader

	// streamBacklog is the number of bytes of this session's incoming streams that are buffered in outgoing links. Above
	// backlogLimit the incoming window is closed; at half of that it reopens.
	streamBacklog atomic.Int64
	longestStream atomic.Int64 // bytes received of the longest stream since the backlog was last empty
	windowClosed  atomic.Bool  // written with the mutex held, together with s.Hold

	// frameSize is a running mean of the payload of incoming transfers, kept by the reader.
	frameSize       int
	unlimitedWindow bool // see liftWindow; owned by the reader

	// Guarded by the connection's mutex; see lane.
	lane lane

	carriesHeartbeats bool        // has the link for an edge router's heartbeats
	routerLinks       int         // incoming links that another router has attached so far
	shared            atomic.Bool // routerLinks > 1: 1.19 sends all its streams in one session
	routed            atomic.Bool // has routed links, so one blocked link must not block the others

	// Guarded by the connection's mutex.
	client      *session // the client's session whose broker links this session carries
	brokerLinks int
	abandoned   queuelink.Abandoned // of the deliveries in out

	// For the far halves of routed links: the session of the near halves to which this session is dedicated.
	serves sessionKey
	// For the near halves: the sessions that their far halves share with other links. Owned by the core.
	shares []sessionKey
}

// newSession creates the router's half of a session. liftWindow explains the window that it gets if none is configured (RT E9).
func (c *lockedConn) newSession(s *amqp.Session) *session {
	sess := &session{conn: c.Conn, s: s, frameSize: 256, unlimitedWindow: c.o.Role == RoleInterRouter} // routers may be far apart
	s.Owner = sess
	switch {
	case c.fixedWindow:
	case sess.unlimitedWindow:
		s.WindowTarget = amqp.UnlimitedWindow
	default:
		s.WindowTarget = minWindowFrames
		s.FirstWindow = firstWindowBytes / c.eng.Config().MaxFrameSize
	}
	return sess
}

// RemoteBegin creates the router's half of a session that the peer begins, and charges its memory. It returns an error, which
// closes the connection, if a client exceeds its share of the memory for links.
func (e frameHandler) RemoteBegin(s *amqp.Session, _ *amqp.Begin) *amqp.Error {
	if s.Owner == nil { // otherwise the router began it
		e.out.newSession(s)
	}
	e.in.b.scheduleFlush(e.Conn)
	return e.out.chargeLinks()
}

// SessionFlow sends the deliveries that were waiting for the session window.
func (e frameHandler) SessionFlow(*amqp.Session) {
	if len(e.out.blockedLinks)+len(e.out.lanes) > 0 {
		e.out.ensureOutputBuffer()
		e.out.resumeBlockedLinks(e.in.b)
	}
	e.in.b.scheduleFlush(e.Conn)
}

// RemoteEnd records the peer's error and takes the session's links out of service. If the peer ends with an error while a withheld
// link still has credit, the connection is marked as one that rejects drain requests.
func (e frameHandler) RemoteEnd(s *amqp.Session, end *amqp.End) {
	if sess, ok := s.Owner.(*session); ok {
		sess.endError = end.Error.Clone()
	}
	s.Links(func(l *amqp.Link) {
		if in, ok := l.Owner.(*inLink); ok && in.withheld && l.CreditOut() > 0 && end.Error != nil {
			e.out.rejectsDrain = true
		}
	})
	e.closeSessionLinks(s, clientrule.OfPeer(end.Error == nil))
	e.in.b.scheduleFlush(e.Conn)
}

// backlogLimit returns the stream backlog, in bytes, above which the session's window is closed. It grows with the longest stream,
// so that a sender is paused a few times per message rather than per megabyte, and one blocked message does not stop the session's
// other links.
func (s *session) backlogLimit() int64 {
	switch {
	case s.routed.Load():
		return routedSessionLimit
	case s.conn.r.budget.Tight():
		return minStreamBacklog
	case s.shared.Load():
		return sharedStreamBacklog
	}
	return min(max(minStreamBacklog, s.longestStream.Load()), maxStreamBacklog)
}

// renewWindows checks the sessions of the links in c.b.links. It sends a flow for each whose window is half used, and closes the
// window of those with too large a stream backlog (RT F63). It also returns credit to other routers. It then empties the list and
// runs the batch.
func (c *connReader) renewWindows() {
	for i, in := range c.b.links {
		s := in.sess
		switch held := s.streamBacklog.Load(); {
		case s.windowClosed.Load():
			c.enforceClosedWindow(s, held)
		case held > 0 && held > s.backlogLimit():
			c.lock()
			s.windowClosed.Store(true)
			s.s.Hold = true
			s.s.HoldWindow = uint32(min(max(windowBytes/max(s.frameSize, 1), minWindowFrames), maxWindowFrames))
			s.s.FlowDue()
			c.unlock()
			c.b.scheduleFlush(c.Conn)
			if s.streamBacklog.Load() <= s.backlogLimit()/2 { // the backlog shrank meanwhile, and no other goroutine will reopen the window
				c.b.resumeSession(s)
			}
		case s.s.WindowLow():
			c.lock()
			if !c.fixedWindow && !s.unlimitedWindow {
				s.s.WindowTarget = uint32(max(windowBytes/max(s.frameSize, 1), minWindowFrames))
			}
			s.s.FlowDue()
			c.unlock()
			c.b.scheduleFlush(c.Conn)
		}
		if in.owedCredit > 0 {
			c.replenishRouterCredit(in)
		}
		in.listed = false
		c.b.links[i] = nil
	}
	c.b.links = c.b.links[:0]
	c.runBatch()
}

// liftWindow gives an unlimited window to a session that carries a long message.
//
// A window of a few megabytes keeps in-flight data in the CPU caches: 1 MB messages cost a third more without it. But Proton
// clients move the whole unsent rest of a message each time the window opens. So the first window fits most messages, though no
// more, because a burst has to be buffered. A session that has sent a long message is no longer limited.
func (c *connReader) liftWindow(s *session) {
	s.unlimitedWindow = true
	if c.fixedWindow {
		return
	}
	c.lock()
	s.s.WindowTarget = amqp.UnlimitedWindow
	s.s.FlowDue()
	c.unlock()
	c.b.scheduleFlush(c.Conn)
}

// enforceClosedWindow handles transfers on a session whose window is closed. They were either in flight already or come from a peer
// that ignores the window. The session is ended if held, its stream backlog in bytes, is excessive and memory is exhausted.
// Otherwise a peer that has passed the window gets another flow.
func (c *connReader) enforceClosedWindow(s *session, held int64) {
	c.lock()
	if held > maxStreamBacklog && c.r.budget.Full() && !s.s.Ended() {
		c.r.logf("ROUTER_CORE", Warning, "[C%d] Session ended: memory is exhausted and %d bytes from the session are waiting for slow receivers", c.o.ID, held)
		frameHandler{c.Conn}.endSession(s.s, errClosedWindow)
	} else if s.s.HoldPassed() {
		s.s.FlowDue()
		c.b.scheduleFlush(c.Conn)
	}
	c.unlock()
}

// errClosedWindow ends a session whose peer kept sending after its window was closed.
var errClosedWindow = &amqp.Error{Condition: amqp.ErrCondWindowViolation,
	Description: "the peer kept sending after the session window was closed, and the router has no memory for the data"}

// endSession closes the links of a session and ends it with an error.
func (e frameHandler) endSession(s *amqp.Session, err *amqp.Error) {
	e.closeSessionLinks(s, clientrule.Failed)
	s.End(err)
	e.in.b.scheduleFlush(e.Conn)
}
