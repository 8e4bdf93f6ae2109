package router

import (
	"container/heap"
	"sync"
	"sync/atomic"
	"time"
)

// timers is the router's only timer goroutine. It wakes connections for idle timeouts, heartbeats
// and slow-consumer checks, posts the core's timers, and runs the periodic housekeeping. Activity
// on a connection does not touch the heap: the connection computes its next deadline when it is
// woken.
type timers struct {
	r            *Router
	mu           sync.Mutex
	conns        timerHeap[*Conn]
	coreTimers   timerHeap[*Timer]
	linkStateDue atomic.Int64 // time of the next link-state tick; 0 = none until the core sets one
	ticking      []*Conn      // scratch space of tickConnections
	wake         chan struct{}
	stop         chan struct{}
	done         chan struct{}
}

// A Timer runs a function on the core, once, at a later time. Its methods must be called on the
// core.
type Timer struct {
	r *Router
	timerEntry
	stopped bool
	f       func()
}

// After runs f on the core when d has passed.
func (k *Core) After(d time.Duration, f func()) *Timer { return k.core.after(d, f) }

// after runs f on the core when d has passed.
func (co *core) after(d time.Duration, f func()) *Timer {
	t := &co.timers
	x := &Timer{r: co.Router, f: f}
	t.mu.Lock()
	t.coreTimers.schedule(x, co.now()+int64(d))
	first := t.coreTimers[0] == x
	t.mu.Unlock()
	if first {
		t.wakeLoop()
	}
	return x
}

// Stop cancels the timer. The function does not run afterwards, even if it was already due.
func (x *Timer) Stop() {
	x.stopped = true
	t := &x.r.timers
	t.mu.Lock()
	t.coreTimers.cancel(x)
	t.mu.Unlock()
}

// postDueTimers posts the core's timers that are due, and returns the time of the next one, or 0 if
// there is none.
func (t *timers) postDueTimers(now int64) (next int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for len(t.coreTimers) > 0 && t.coreTimers[0].at <= now {
		x := t.coreTimers[0]
		t.coreTimers.cancel(x)
		t.r.postCall(func(*core) {
			if !x.stopped {
				x.f()
			}
		})
	}
	return t.coreTimers.next()
}

func (t *timers) init(r *Router) {
	t.r = r
	t.wake = make(chan struct{}, 1)
	t.stop = make(chan struct{})
	t.done = make(chan struct{})
}

// set schedules the connection's wake-up for at, in nanoseconds on the router's clock; 0 cancels
// it.
func (t *timers) set(c *Conn, at int64) {
	t.mu.Lock()
	t.setLocked(c, at)
	first := at != 0 && t.conns[0] == c
	t.mu.Unlock()
	if first {
		t.wakeLoop()
	}
}

func (t *timers) setLocked(c *Conn, at int64) {
	if at == 0 {
		t.conns.cancel(c)
	} else {
		t.conns.schedule(c, at)
	}
}

// wakeBy makes sure that the connection is woken no later than at.
func (t *timers) wakeBy(c *Conn, at int64) {
	t.mu.Lock()
	first := false
	if c.timer.index == 0 || c.timer.at > at {
		t.setLocked(c, at)
		first = t.conns[0] == c
	}
	t.mu.Unlock()
	if first {
		t.wakeLoop()
	}
}

func (t *timers) remove(c *Conn) { t.set(c, 0) }

// wakeLoop makes the timer goroutine recompute its deadline.
func (t *timers) wakeLoop() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// close stops the timer goroutine and waits for it.
func (t *timers) close() {
	close(t.stop)
	<-t.done
}

// A duty is one task of the timer goroutine. It does its work if that is due, and returns when it
// wants to be called again, or 0 if it waits for wakeLoop. It may be called earlier.
type duty func(now int64) (next int64)

// every returns a duty that calls f at that interval.
func every(interval time.Duration, f func(now int64)) duty {
	next := int64(interval)
	return func(now int64) int64 {
		if now >= next {
			f(now)
			next = now + int64(interval)
		}
		return next
	}
}

// duties returns the work of the timer goroutine, in the order in which it is done.
func (t *timers) duties() []duty {
	scanInterval := 30 * time.Second
	if t.r.opts.TestHooks {
		scanInterval = 5 * time.Second
	}
	var nextBeat int64
	return []duty{
		every(scanInterval, func(now int64) {
			t.r.scanStuckDeliveries(now)
			t.r.postCall((*core).closeIdleStreamLinks)
		}),
		every(trimInterval, t.r.trimHeap),
		func(now int64) int64 {
			if now >= nextBeat {
				nextBeat = t.r.heartbeats.check(now)
			}
			return nextBeat
		},
		t.tickLinkState,
		t.postDueTimers,
		t.r.handleMemoryPressure,
		t.tickConnections,
	}
}

// run is the timer goroutine. It calls the duties and sleeps until the earliest deadline, until
// close. If it wakes more than pauseThreshold late, it sets Router.resumedAt.
func (t *timers) run() {
	defer close(t.done)
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	duties := t.duties()
	for {
		now, next := t.r.now(), int64(0)
		for _, do := range duties {
			next = earlierDeadline(next, do(now))
		}
		next = max(next, t.r.now()+int64(time.Millisecond))
		timer.Reset(time.Duration(next - t.r.now()))
		select {
		case <-timer.C:
		case <-t.wake:
		case <-t.stop:
			return
		}
		if now := t.r.now(); now-next > int64(pauseThreshold) {
			t.r.resumedAt.Store(now)
		}
	}
}

// tickLinkState posts the tick that the link-state protocol has asked for, if it is due. It returns
// the time of a tick that is not due yet, or 0.
func (t *timers) tickLinkState(now int64) (next int64) {
	if due := t.linkStateDue.Load(); due == 0 || now < due {
		return due
	}
	t.linkStateDue.Store(0) // the core sets it again
	t.r.postCall((*core).tickLinkState)
	return 0
}

// tickConnections wakes the connections that are due, and returns the next deadline, or 0 if there
// is none. It does not hold mu meanwhile, because a tick takes the connection's mutex.
func (t *timers) tickConnections(now int64) (next int64) {
	parked := now + int64(parkedFor)
	t.mu.Lock()
	for len(t.conns) > 0 && t.conns[0].timer.at <= now {
		t.ticking = append(t.ticking, t.conns[0])
		t.conns.schedule(t.conns[0], parked)
	}
	t.mu.Unlock()
	for _, c := range t.ticking {
		t.reschedule(c, c.tick(now), parked)
	}
	clear(t.ticking)
	t.ticking = t.ticking[:0]
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.conns.next()
}

// pauseThreshold is how late the timer goroutine must wake to conclude that the process was
// suspended or starved of CPU.
const pauseThreshold = time.Second

// parkedFor is the provisional deadline of a connection while its tick runs.
const parkedFor = time.Hour

// reschedule replaces the provisional deadline until by at, the result of the connection's tick. A
// connection that was removed meanwhile stays removed, and an earlier deadline that was set
// meanwhile is kept.
func (t *timers) reschedule(c *Conn, at, until int64) {
	t.mu.Lock()
	if c.timer.index != 0 && (c.timer.at == until || (at != 0 && at < c.timer.at)) {
		t.setLocked(c, at)
	}
	t.mu.Unlock()
}

// earlierDeadline returns the earlier of two deadlines, where 0 means none.
func earlierDeadline(a, b int64) int64 {
	if a == 0 || (b != 0 && b < a) {
		return b
	}
	return a
}

// A timerEntry is the deadline of an object and its position in a timerHeap.
type timerEntry struct {
	at    int64 // the deadline, in nanoseconds on the router's clock
	index int   // position in the heap plus one; 0 = not scheduled
}

func (e *timerEntry) heapEntry() *timerEntry { return e }
func (c *Conn) heapEntry() *timerEntry       { return &c.timer }

// A timerHeap orders connections or timers by deadline, with the earliest first.
type timerHeap[T interface{ heapEntry() *timerEntry }] []T

// schedule adds x, or moves it to a new deadline.
func (h *timerHeap[T]) schedule(x T, at int64) {
	e := x.heapEntry()
	e.at = at
	if e.index == 0 {
		heap.Push(h, x)
	} else {
		heap.Fix(h, e.index-1)
	}
}

// cancel removes x if it is scheduled.
func (h *timerHeap[T]) cancel(x T) {
	if e := x.heapEntry(); e.index != 0 {
		heap.Remove(h, e.index-1)
	}
}

// next returns the earliest deadline, or 0 if the heap is empty.
func (h timerHeap[T]) next() int64 {
	if len(h) == 0 {
		return 0
	}
	return h[0].heapEntry().at
}

// The remaining methods implement heap.Interface.

func (h timerHeap[T]) Len() int           { return len(h) }
func (h timerHeap[T]) Less(i, j int) bool { return h[i].heapEntry().at < h[j].heapEntry().at }

func (h timerHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapEntry().index, h[j].heapEntry().index = i+1, j+1
}

func (h *timerHeap[T]) Push(x any) {
	*h = append(*h, x.(T))
	x.(T).heapEntry().index = len(*h)
}

func (h *timerHeap[T]) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	clear((*h)[last:])
	*h = (*h)[:last]
	x.heapEntry().index = 0
	return x
}
