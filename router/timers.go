package router

import (
	"container/heap"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/linkstate"
)

// timers wakes connections for idle time-outs and heartbeats, and the core for what it put off:
// one goroutine and one timer for the whole router. A connection that was active when its time
// comes is just put off.
type timers struct {
	r      *Router
	mu     sync.Mutex
	heap   timerHeap
	later  laterHeap
	netDue atomic.Int64 // when the link state is to be stepped, 0 = when the core says
	wake   chan struct{}
	stop   chan struct{}
	done   chan struct{}
}

// timerEntry is a connection's place in the heap.
type timerEntry struct {
	at    int64 // nanoseconds on the router's clock
	index int   // in the heap plus one; 0 = not there
}

type timerHeap []*Conn

func (h timerHeap) Len() int           { return len(h) }
func (h timerHeap) Less(i, j int) bool { return h[i].timer.at < h[j].timer.at }
func (h timerHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].timer.index, h[j].timer.index = i+1, j+1
}

func (h *timerHeap) Push(x any) {
	c := x.(*Conn)
	*h = append(*h, c)
	c.timer.index = len(*h)
}

func (h *timerHeap) Pop() any {
	old := *h
	c := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	c.timer.index = 0
	return c
}

// A Timer has the core run a function at a later time, once. Its methods belong to the core.
type Timer struct {
	r       *Router
	at      int64 // nanoseconds on the router's clock
	index   int   // in the heap plus one; 0 = not there
	stopped bool
	f       func()
}

// After has the core run f when d has passed.
func (k *Core) After(d time.Duration, f func()) *Timer {
	t := &k.r.timers
	x := &Timer{r: k.r.Router, at: k.r.now() + int64(d), f: f}
	t.mu.Lock()
	heap.Push(&t.later, x)
	first := t.later[0] == x
	t.mu.Unlock()
	if first {
		t.nudge()
	}
	return x
}

// Stop makes sure that the function does not run any more.
func (x *Timer) Stop() {
	x.stopped = true
	t := &x.r.timers
	t.mu.Lock()
	if x.index != 0 {
		heap.Remove(&t.later, x.index-1)
	}
	t.mu.Unlock()
}

type laterHeap []*Timer

func (h laterHeap) Len() int           { return len(h) }
func (h laterHeap) Less(i, j int) bool { return h[i].at < h[j].at }
func (h laterHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = i+1, j+1
}

func (h *laterHeap) Push(x any) {
	*h = append(*h, x.(*Timer))
	x.(*Timer).index = len(*h)
}

func (h *laterHeap) Pop() any {
	old := *h
	x := old[len(old)-1]
	old[len(old)-1] = nil
	*h = old[:len(old)-1]
	x.index = 0
	return x
}

// runLater hands to the core what is due and returns when the next is, 0 = nothing is there.
func (t *timers) runLater(now int64) (next int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.later) > 0 && t.later[0].at <= now {
		x := heap.Pop(&t.later).(*Timer)
		t.r.post(event{kind: eventCall, call: func(*core) {
			if !x.stopped {
				x.f()
			}
		}})
	}
	if len(t.later) > 0 {
		next = t.later[0].at
	}
	return next
}

func (t *timers) init(r *Router) {
	t.r = r
	t.wake = make(chan struct{}, 1)
	t.stop = make(chan struct{})
	t.done = make(chan struct{})
}

// set makes a connection wake at that time, 0 = never.
func (t *timers) set(c *Conn, at int64) {
	t.mu.Lock()
	t.setLocked(c, at)
	first := at != 0 && t.heap[0] == c
	t.mu.Unlock()
	if first {
		t.nudge()
	}
}

func (t *timers) setLocked(c *Conn, at int64) {
	switch {
	case at == 0:
		if c.timer.index != 0 {
			heap.Remove(&t.heap, c.timer.index-1)
		}
	case c.timer.index == 0:
		c.timer.at = at
		heap.Push(&t.heap, c)
	default:
		c.timer.at = at
		heap.Fix(&t.heap, c.timer.index-1)
	}
}

// wakeBy makes a connection wake at that time at the latest.
func (t *timers) wakeBy(c *Conn, at int64) {
	t.mu.Lock()
	first := false
	if c.timer.index == 0 || c.timer.at > at {
		t.setLocked(c, at)
		first = t.heap[0] == c
	}
	t.mu.Unlock()
	if first {
		t.nudge()
	}
}

func (t *timers) remove(c *Conn) { t.set(c, 0) }

func (t *timers) nudge() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

func (t *timers) close() {
	close(t.stop)
	<-t.done
}

func (t *timers) run() {
	defer close(t.done)
	sweep := int64(30 * time.Second)
	if t.r.opts.TestHooks {
		sweep = int64(5 * time.Second)
	}
	nextSweep, nextTrim := sweep, int64(trimEvery)
	var nextBeat int64 // 0 = nobody to watch, and a nudge when there is
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	var due []*Conn
	for {
		now := t.r.now()
		if now >= nextSweep {
			t.r.sweep(now)
			nextSweep = now + sweep
			t.r.post(event{kind: eventCall, call: (*core).scrubStreams})
		}
		if now >= nextTrim {
			t.r.trim(now)
			nextTrim = now + int64(trimEvery)
		}
		next := min(nextSweep, nextTrim)
		if now >= nextBeat {
			nextBeat = t.r.checkBeats(now)
		}
		if due := t.netDue.Load(); due != 0 {
			if now >= due {
				t.netDue.Store(0) // the core sets it again
				t.r.post(event{kind: eventCall, call: func(r *core) { r.step(linkstate.Tick{}) }})
			} else {
				next = min(next, due)
			}
		}
		if nextBeat != 0 {
			next = min(next, nextBeat)
		}
		if at := t.runLater(now); at != 0 {
			next = min(next, at)
		}
		if at := t.r.keepMemory(now); at != 0 {
			next = min(next, at)
		}
		t.mu.Lock()
		for len(t.heap) > 0 && t.heap[0].timer.at <= now {
			c := t.heap[0]
			c.timer.at = now + int64(putOff) // until tick has said
			heap.Fix(&t.heap, 0)
			due = append(due, c)
		}
		t.mu.Unlock()
		for i, c := range due {
			t.after(c, c.tick(now), now+int64(putOff))
			due[i] = nil
		}
		due = due[:0]
		t.mu.Lock()
		if len(t.heap) > 0 {
			next = min(next, t.heap[0].timer.at)
		}
		t.mu.Unlock()
		next = max(next, t.r.now()+int64(time.Millisecond))
		timer.Reset(time.Duration(next - t.r.now()))
		select {
		case <-timer.C:
		case <-t.wake:
		case <-t.stop:
			return
		}
		if now := t.r.now(); now-next > int64(stoodStill) {
			t.r.awake.Store(now)
		}
	}
}

// stoodStill is how much too late a timer must be for the router to have stood still: the process
// or its machine was stopped, or others had the processors.
const stoodStill = time.Second

// putOff is how far the next wake-up of a connection is while it is being woken.
const putOff = time.Hour

// after puts a connection that has been woken, and put off until then, where it is due next, 0 =
// nowhere. One that has gone stays away, and one that something else is to wake meanwhile keeps
// the earlier time.
func (t *timers) after(c *Conn, at, until int64) {
	t.mu.Lock()
	if c.timer.index != 0 && (c.timer.at == until || at != 0 && at < c.timer.at) {
		t.setLocked(c, at)
	}
	t.mu.Unlock()
}

// nextTick is when a connection must be looked at, from what it did last.
func (r *Router) nextTick(c *Conn) int64 {
	at := sooner(c.lookAt.Load(), c.laneDue.Load())
	if c.o.IdleTimeout > 0 {
		awake := r.awake.Load()
		at = sooner(at, max(c.lastRead.Load(), awake)+int64(c.o.IdleTimeout))
		if since := c.frameSince.Load(); since != 0 {
			at = sooner(at, max(since, awake)+frameIdles*int64(c.o.IdleTimeout))
		}
	}
	if hb := c.heartbeat.Load(); hb > 0 {
		at = sooner(at, c.lastWrite.Load()+hb)
	}
	return at
}

// sooner returns the earlier of two times, of which 0 is never.
func sooner(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// tick does what time asks for and returns when to be called again, in nanoseconds on the
// router's clock.
func (c *Conn) tick(now int64) (next int64) {
	if c.expired.Load() != nil { // and the last words did not get out
		c.wire.Cut()
		return 0
	}
	if why := c.silence(now); why != "" {
		// A router that stood still, or one whose readers are late, has it in the socket. Who reads
		// notes the time before, so it is looked at again when there is nothing.
		if c.wire.Unread() {
			return now + int64(lateReader)
		}
		if why = c.silence(now); why != "" {
			return c.timeOut(why, now)
		}
	}
	if hb := c.heartbeat.Load(); hb > 0 && now-c.lastWrite.Load() >= hb {
		b := c.r.newBatch()
		s := c.lock()
		if !s.writing && !s.dead && !s.eng.CloseSent() {
			s.eng.Heartbeat()
		}
		c.lastWrite.Store(now)
		s.flushAndUnlock(b)
		b.run()
		b.done()
	}
	c.lookAtStalls(now)
	c.openLanes(now)
	return c.r.nextTick(c)
}

// lateReader is the pause until a connection is looked at again that would have timed out, had
// its peer not sent what the reader has yet to come to.
const lateReader = 100 * time.Millisecond

// silence tells why the peer has been silent for too long, "" if it has not (CFG L10). Time in
// which the router itself stood still does not count.
func (c *Conn) silence(now int64) string {
	idle := int64(c.o.IdleTimeout)
	if idle == 0 {
		return ""
	}
	awake := c.r.awake.Load()
	if now-max(c.lastRead.Load(), awake) >= idle {
		return "local-idle-timeout expired"
	}
	if since := c.frameSince.Load(); since != 0 && now-max(since, awake) >= frameIdles*idle {
		return "frame not complete in time"
	}
	return ""
}

// frameIdles is within how many idle times a frame must be complete (CFG R33).
const frameIdles = 10

// timeOut ends a silent connection (CFG L10). Close and cut: a peer that is gone will not
// answer. next is when it must have gone.
func (c *Conn) timeOut(why string, now int64) (next int64) {
	e := &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: why}
	c.expired.Store(e)
	b := c.r.newBatch()
	s := c.lock()
	s.eng.Close(e)
	stuck := s.writing
	s.cutWhenOut = true
	s.flushAndUnlock(b)
	b.run()
	b.done()
	if stuck {
		c.wire.Cut()
	}
	return now + int64(closeWait)
}
