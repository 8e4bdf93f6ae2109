package router

import (
	"sync"
	"time"
)

// All clients share the connections to brokers and to other routers. Transfers on them are bounded by credit, but attaches
// are not. So the router slows the reader of a client that sends them faster than the far end takes them (QUEUE 3.9).

const (
	// attachWindow is the cost, in bytes, of a user's unanswered attaches at which its next attaches wait. It keeps the work that the
	// user has queued at a broker, ahead of other users' messages, to a few milliseconds.
	attachWindow = 128 << 10
	// attachOverhead is the cost of an attach besides its texts.
	attachOverhead = 512
	// smallTurn is the cost up to which a connection without unanswered attaches need not wait. A reader that waits holds its read buffer,
	// and a user may have thousands of connections that attach a link each.
	smallTurn = 4 << 10
	// attachPeriod bounds how long an unanswered attach counts: for the rest of its period, and the next.
	attachPeriod = 250 * time.Millisecond
)

// attachWindows has the windows of the users who have attached links lately.
type attachWindows struct {
	mu      sync.Mutex // guards the map and all windows
	byUser  map[string]*userWindow
	sweepAt int // the size of byUser at which idle windows are removed
}

// A userWindow counts the cost of one user's unanswered attaches, on all its connections. An attach that its client has detached again
// still counts, because the broker has to handle it.
type userWindow struct {
	period  int64
	cost    [2]int        // of the attaches of this period, and of the previous one
	readers int           // that wait, or are about to add their cost
	queue   chan struct{} // holds a token while a reader is first in line
	freed   chan struct{} // wakes that reader
}

// An attachTurn is the charge for the attaches of one read, which each have an equal part of it.
type attachTurn struct {
	window *userWindow
	period int64
	each   int
	left   int // attaches without an answer
}

// counts reports whether any part of the turn is still charged. t may be nil.
func (t *attachTurn) counts(now int64) bool {
	return t != nil && t.left > 0 && now/int64(attachPeriod)-t.period < 2
}

// isPaced reports whether the peer is a client or a restricted edge router. Other routers slow their own clients.
func (c *Conn) isPaced() bool { return c.servesClients() || c.sponsor() != "" }

// isEnding reports whether the router has begun to close the connection, so that its reader must not wait.
func (c *Conn) isEnding() bool {
	return c.r.stopping.Load() || c.killed.Load() || c.out.eng.CloseSent()
}

// paceAttaches waits until the client may attach the links among the batch's events, and charges them to its user.
func (c *connReader) paceAttaches() {
	if !c.isPaced() {
		return
	}
	cost, count := 0, 0
	for i := range c.b.events {
		if ev := &c.b.events[i]; ev.kind == eventAttach {
			cost, count = cost+attachOverhead+ev.attach.VariableSize(), count+1
		}
	}
	if count == 0 {
		return
	}
	turn := c.takeTurn(cost/count, count)
	for i := range c.b.events {
		if ev := &c.b.events[i]; ev.kind == eventAttach {
			ev.link.turn = turn
		}
	}
}

// takeTurn waits until the user's window has space, and charges count attaches to it. A user's readers are served in order. No connection
// may be locked.
func (c *connReader) takeTurn(each, count int) *attachTurn {
	all := &c.r.attachWindows
	user := c.quotaUser()
	all.mu.Lock()
	defer all.mu.Unlock()
	now := c.r.now()
	w := all.windowOf(user, now)
	if (w.isFull(now) || w.readers > 0) && (each*count > smallTurn || c.lastTurn.counts(now)) {
		w.readers++
		all.mu.Unlock()
		c.pause(func() { c.awaitSpace(w) })
		w.readers--
		<-w.queue
	}
	w.cost[0] += each * count
	c.lastTurn = &attachTurn{w, w.period, each, count}
	return c.lastTurn
}

// awaitSpace returns when the reader is first in line and the window has space, or its connection is ending. It returns with the windows
// locked and with the queue's token.
func (c *connReader) awaitSpace(w *userWindow) {
	all := &c.r.attachWindows
	w.queue <- struct{}{}
	for all.mu.Lock(); w.isFull(c.r.now()) && !c.isEnding(); all.mu.Lock() {
		all.mu.Unlock()
		expiry := time.NewTimer(attachPeriod - time.Duration(c.r.now())%attachPeriod)
		select {
		case <-w.freed:
		case <-expiry.C:
		}
		expiry.Stop()
	}
}

// pause calls wait, during which the reader leaves its place to other readers, and its peer does not count as silent.
func (c *connReader) pause(wait func()) {
	c.shard.gate.yield(&c.slot)
	c.paused.Store(true)
	wait()
	c.b.setTime(c.r.now())
	c.lastRead.Store(c.b.now)
	c.paused.Store(false)
}

// windowOf returns the window of a user, and creates it if necessary.
func (all *attachWindows) windowOf(user string, now int64) *userWindow {
	if w := all.byUser[user]; w != nil {
		return w
	}
	if len(all.byUser) >= all.sweepAt {
		inUse := map[string]*userWindow{}
		for name, w := range all.byUser {
			if w.advance(now); w.readers > 0 || w.cost != [2]int{} {
				inUse[name] = w
			}
		}
		all.byUser, all.sweepAt = inUse, 2*len(inUse)+64
	}
	w := &userWindow{queue: make(chan struct{}, 1), freed: make(chan struct{}, 1)}
	all.byUser[user] = w
	return w
}

// advance forgets the attaches that are too old to count.
func (w *userWindow) advance(now int64) {
	switch period := now / int64(attachPeriod); {
	case period == w.period+1:
		w.period, w.cost = period, [2]int{0, w.cost[0]}
	case period > w.period:
		w.period, w.cost = period, [2]int{}
	}
}

func (w *userWindow) isFull(now int64) bool {
	w.advance(now)
	return w.cost[0]+w.cost[1] >= attachWindow
}

// endTurn frees the part of the window that an answered attach has taken, and sets *turn to nil. That may be nil already.
func (r *Router) endTurn(turn **attachTurn) {
	t := *turn
	if t == nil {
		return
	}
	*turn = nil
	r.attachWindows.mu.Lock()
	defer r.attachWindows.mu.Unlock()
	t.left--
	if age := t.window.period - t.period; age < 2 {
		t.window.cost[age] -= t.each
	}
	select {
	case t.window.freed <- struct{}{}:
	default:
	}
}
