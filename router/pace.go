package router

import (
	"sync"
	"time"
)

// All clients share the connections to brokers and to other routers. Credit bounds the transfers on
// these connections, but nothing in AMQP bounds attaches. The router therefore slows the reader of
// a client that attaches links faster than they are answered (QUEUE 3.9).

const (
	// attachWindow is the cost, in bytes, of a user's unanswered attaches at which its next
	// attaches wait. It keeps the work that the user has queued at a broker, ahead of other users'
	// messages, to a few milliseconds.
	attachWindow = 128 << 10
	// attachOverhead is the cost of an attach in bytes, in addition to its variable-length fields.
	attachOverhead = 512
	// smallTurn is the cost of one read's attaches up to which a connection without unanswered
	// attaches need not wait. A waiting reader holds its read buffer, and a user may have thousands
	// of connections that attach one link each.
	smallTurn = 4 << 10
	// attachPeriod bounds how long an unanswered attach counts: for the rest of its period, and the
	// next. A silent broker therefore delays its user's other attaches only briefly.
	attachPeriod = 250 * time.Millisecond
	// lateAnswerPeriod is how long the current period lasts after an answer to an attach of an
	// earlier one. Such answers show that the path is slow but works, so the attaches that are still
	// on it continue to count.
	lateAnswerPeriod = time.Second
)

// attachWindows limits the unanswered attaches of each user. It holds a userWindow for every user
// that has attached links recently.
type attachWindows struct {
	mu      sync.Mutex // guards the map and all windows
	byUser  map[string]*userWindow
	sweepAt int // the size of byUser at which idle windows are removed
}

// A userWindow counts the cost of one user's unanswered attaches, on all its connections. An attach
// that its client has detached again still counts, because the broker has to handle it.
type userWindow struct {
	period    int64         // numbers the current period
	periodEnd int64         // when the current period ends, on the router's clock
	cost      [2]int        // the cost of unanswered attaches from this period and the previous period
	readers   int           // the number of readers that wait, or are about to add their cost
	queue     chan struct{} // holds a token while a reader is first in line
	freed     chan struct{} // wakes the first reader in line when an attach is answered
}

// An attachTurn records what the attaches of one socket read count towards their user's limit on
// unanswered attaches, so that each answer can refund an equal part.
type attachTurn struct {
	window *userWindow
	period int64
	each   int
	left   int // attaches without an answer
}

// counts reports whether any of t's attaches still counts towards the user's limit: it is
// unanswered and recent. t may be nil.
func (t *attachTurn) counts(now int64) bool {
	if t == nil || t.left == 0 {
		return false
	}
	t.window.advance(now)
	return t.window.period-t.period < 2
}

// isPaced reports whether the router slows the peer when it floods a shared connection. That
// applies to clients and restricted edge routers. Other routers slow their own clients.
func (c *Conn) isPaced() bool { return c.servesClients() || c.sponsor() != "" }

// isEnding reports whether the router has begun to close the connection, so that its reader must
// not wait.
func (c *Conn) isEnding() bool {
	return c.r.stopping.Load() || c.killed.Load() || c.locked.eng.CloseSent()
}

// paceAttaches blocks a client's reader while its user has too many unanswered attaches, and then
// counts the attaches in the current batch towards that limit.
func (cr *connReader) paceAttaches() {
	if !cr.isPaced() {
		return
	}
	cost, count := 0, 0
	for i := range cr.b.events {
		if ev := &cr.b.events[i]; ev.kind == eventAttach {
			cost, count = cost+attachOverhead+ev.attach.VariableSize(), count+1
		}
	}
	if count == 0 {
		return
	}
	turn := cr.takeAttachTurn(cost/count, count)
	for i := range cr.b.events {
		if ev := &cr.b.events[i]; ev.kind == eventAttach {
			ev.link.attachTurn = turn
		}
	}
}

// takeAttachTurn waits until the user is below its limit on unanswered attaches, and charges count
// attaches to that limit. A user's readers are served in order. No connection may be locked.
func (cr *connReader) takeAttachTurn(each, count int) *attachTurn {
	all := &cr.r.attachWindows
	user := cr.quotaUser()
	all.mu.Lock()
	defer all.mu.Unlock()
	now := cr.r.now()
	w := all.windowOf(user, now)
	if (w.isFull(now) || w.readers > 0) && (each*count > smallTurn || cr.lastAttachTurn.counts(now)) {
		w.readers++
		all.mu.Unlock()
		cr.pause(func() { cr.awaitSpace(w) })
		w.readers--
		<-w.queue
	}
	w.cost[0] += each * count
	cr.lastAttachTurn = &attachTurn{w, w.period, each, count}
	return cr.lastAttachTurn
}

// awaitSpace blocks until the reader is first in line, and either its user is below the limit on
// unanswered attaches or the connection is ending. It returns with attachWindows.mu locked and its
// token still in w.queue.
func (cr *connReader) awaitSpace(w *userWindow) {
	all := &cr.r.attachWindows
	w.queue <- struct{}{}
	for all.mu.Lock(); w.isFull(cr.r.now()) && !cr.isEnding(); all.mu.Lock() {
		expiry := time.NewTimer(time.Duration(w.periodEnd - cr.r.now()))
		all.mu.Unlock()
		select {
		case <-w.freed:
		case <-expiry.C:
		}
		expiry.Stop()
	}
}

// pause calls the blocking function wait. It first yields the reader's slot at the read gate, and
// the time spent counts neither towards the peer's idle timeout nor towards its consumers' ackTimeout.
func (cr *connReader) pause(wait func()) {
	cr.shard.gate.yield(&cr.slot)
	cr.paused.Store(true)
	if cr.servesClients() {
		cr.lock().beginPause(cr.r.now())
		cr.unlock()
		defer func() {
			cr.lock().endPause(cr.b.now)
			cr.unlock()
		}()
	}
	wait()
	cr.b.setTime(cr.r.now())
	cr.lastRead.Store(cr.b.now)
	cr.resumedAt.Store(cr.b.now)
	cr.paused.Store(false)
}

// windowOf returns the record of a user's unanswered attaches, and creates it if necessary.
func (all *attachWindows) windowOf(user string, now int64) *userWindow {
	if w := all.byUser[user]; w != nil {
		return w
	}
	if len(all.byUser) >= all.sweepAt {
		inUse := map[string]*userWindow{}
		for name, w := range all.byUser {
			w.advance(now)
			if w.readers > 0 || w.cost != [2]int{} {
				inUse[name] = w
			}
		}
		all.byUser = inUse
		all.sweepAt = 2*len(inUse) + 64
	}
	w := &userWindow{queue: make(chan struct{}, 1), freed: make(chan struct{}, 1)}
	all.byUser[user] = w
	return w
}

// advance forgets the attaches that are too old to count.
func (w *userWindow) advance(now int64) {
	if now < w.periodEnd {
		return
	}
	passed := 1 + (now-w.periodEnd)/int64(attachPeriod)
	w.period += passed
	w.periodEnd += passed * int64(attachPeriod)
	w.cost = [2]int{0, w.cost[0] * oneIf(passed == 1)}
}

func (w *userWindow) isFull(now int64) bool {
	w.advance(now)
	return w.cost[0]+w.cost[1] >= attachWindow
}

// endAttachTurn removes an answered attach from its user's count of unanswered attaches, wakes a
// waiting reader, and sets *turn to nil. It does nothing if *turn is already nil.
func (r *Router) endAttachTurn(turn **attachTurn) {
	t := *turn
	if t == nil {
		return
	}
	*turn = nil
	r.attachWindows.mu.Lock()
	defer r.attachWindows.mu.Unlock()
	t.left--
	w, now := t.window, r.now()
	w.advance(now)
	age := w.period - t.period
	if age < 2 {
		w.cost[age] -= t.each
	}
	if age > 0 {
		w.periodEnd = now + int64(lateAnswerPeriod)
	}
	select {
	case w.freed <- struct{}{}:
	default:
	}
}
