package router

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/problem"
	"qdrouter/router/internal/gate"
)

// The core handles events in order, and is the only writer of the address table and the state
// around it. One goroutine at a time acts as the core: the goroutine that New starts, or a reader
// or other caller that finds the core idle. A *core is the proof that the caller holds coreMu.

type eventKind uint8

const (
	eventAttach eventKind = iota // the peer attached a link
	eventDetach                  // the peer detached a link, which is already out of service
	eventLost                    // a link ended with its session or connection
	eventCall                    // a function to run in the core
)

// An event is a unit of work for the core.
type event struct {
	kind     eventKind
	link     *link
	attach   *amqp.Attach // valid until the event has been handled
	permit   gate.Permit  // policy's decision on attach
	closed   bool         // the closed flag of the peer's detach
	err      *amqp.Error  // the error of the peer's detach
	lossText string       // for eventLost: the start of the log line
	call     func(*core)
}

// eventQueue holds the events that wait for the core. It needs no limit of its own, because the
// number of attached links bounds it.
type eventQueue struct {
	mu     sync.Mutex
	events []event
	wake   chan struct{} // holds one token when there are events
	closed bool
}

// postCall queues f to run on the core. It returns false if the router is closed.
func (r *Router) postCall(f func(*core)) bool { return r.postEvent(event{kind: eventCall, call: f}) }

// postEvent queues ev for the core. It returns false if the router is closed.
func (r *Router) postEvent(ev event) bool {
	q := &r.queue
	q.mu.Lock()
	if q.closed {
		q.mu.Unlock()
		return false
	}
	q.events = append(q.events, ev)
	first := len(q.events) == 1
	q.mu.Unlock()
	if first {
		r.wakeCore()
	}
	return true
}

// callCore runs f in the core and waits for it. It must not be called from the core or with a
// connection locked. If the core is idle, the caller acts as the core, as in submitEvents, because
// loading a configuration makes thousands of calls. If the router is closed, it returns without
// running f.
func (r *Router) callCore(f func(*core)) {
	if co := r.enterCore(false); co != nil {
		if _, closed := co.handleQueued(); !closed {
			f(co)
		}
		co.flushScheduled()
		co.leaveCore()
		return
	}
	done := make(chan struct{})
	if !r.postCall(func(co *core) { defer close(done); f(co) }) {
		return
	}
	<-done
}

// runCore is the core's own goroutine. It returns when the queue is closed and empty.
func (r *Router) runCore() {
	defer close(r.coreDone)
	for range r.queue.wake {
		for {
			co := r.enterCore(true)
			some, closed := co.handleQueued()
			co.flushScheduled()
			r.coreMu.Unlock() // not leaveCore: this loop checks the queue again itself
			if some {
				continue
			}
			if closed {
				return
			}
			break
		}
	}
}

// handleQueued handles the events that are queued now. It reports whether there were any, and
// whether the queue is closed.
func (co *core) handleQueued() (some, closed bool) {
	co.queue.mu.Lock()
	events := co.queue.events
	co.queue.events = co.spareEvents[:0]
	co.spareEvents = nil
	closed = co.queue.closed
	co.queue.mu.Unlock()
	for i := range events {
		co.handleEvent(&events[i])
	}
	some = len(events) > 0
	clear(events)
	if cap(events) <= 4096 {
		co.spareEvents = events
	}
	return some, closed
}

// submitEvents passes the events that a reader has collected in b to the core. If the core is idle,
// the reader acts as the core: waking another thread costs more than the work, and the replies
// would be written one by one. If the core is busy, the events are queued. The exception is the
// detach of a routed link: the reader waits for the core, so that the frames that it reads next
// cannot overtake the detach. No connection may be locked.
func (r *Router) submitEvents(b *batch) {
	if co := r.enterCore(b.detachPending); co == nil {
		for i := range b.events {
			if ev := &b.events[i]; ev.attach != nil {
				a := ev.attach
				ev.attach = a.Clone()
				a.Release()
			}
			r.postEvent(b.events[i])
		}
	} else {
		if _, closed := co.handleQueued(); !closed {
			co.handleReaderEvents(b.events)
		}
		co.moveFlushesTo(b)
		co.leaveCore()
	}
	clear(b.events)
	b.events = b.events[:0]
	b.detachPending = false
}

// hasLostManyLinks reports whether the end of a connection or session has caused more events than
// the core should handle in one step.
func (b *batch) hasLostManyLinks() bool {
	return len(b.events) > linksPerStep && slices.ContainsFunc(b.events, func(ev event) bool { return ev.kind == eventLost })
}

// submitInPortions passes a large number of events to the core, linksPerStep at a time, so that the
// core can serve other connections in between. The reader waits for each portion, so its own later
// events stay in order.
func (r *Router) submitInPortions(b *batch) {
	for portion := range slices.Chunk(b.events, linksPerStep) {
		r.callCore(func(co *core) { co.handleReaderEvents(portion) })
	}
	clear(b.events)
	b.events = b.events[:0]
	b.detachPending = false
}

// handleReaderEvents handles events that their reader waits for, and releases their attach frames.
func (co *core) handleReaderEvents(events []event) {
	for i := range events {
		co.handleEvent(&events[i])
		if a := events[i].attach; a != nil {
			a.Release()
		}
	}
}

// enterCore makes the caller the core. If the core is busy, it blocks when wait is set and
// otherwise returns nil.
func (r *Router) enterCore(wait bool) *core {
	if wait {
		r.coreMu.Lock()
	} else if !r.coreMu.TryLock() {
		return nil
	}
	return &r.core
}

// leaveCore releases the core, and wakes the core's goroutine if events were posted in the
// meantime.
func (co *core) leaveCore() {
	co.coreMu.Unlock()
	co.queue.mu.Lock()
	defer co.queue.mu.Unlock()
	if len(co.queue.events) > 0 {
		co.wakeCore()
	}
}

func (r *Router) wakeCore() {
	select {
	case r.queue.wake <- struct{}{}:
	default:
	}
}

// scheduleFlush records that the core has added to the output of c, which must be written.
func (co *core) scheduleFlush(c *Conn) { co.toFlush[c] = struct{}{} }

// flushScheduled writes the output of the connections that were passed to scheduleFlush.
func (co *core) flushScheduled() {
	b := co.newBatch()
	co.moveFlushesTo(b)
	b.finish()
}

// moveFlushesTo hands the scheduled flushes over to b.
func (co *core) moveFlushesTo(b *batch) {
	for c := range co.toFlush {
		b.scheduleFlush(c)
	}
	clear(co.toFlush)
}

func (co *core) handleEvent(ev *event) {
	switch ev.kind {
	case eventAttach:
		ev.link.conn.closes.makeWayFor(ev.link)
		co.handleAttach(ev.link, ev.attach, ev.permit)
		if l := ev.link; !l.hasBinding() && !l.hasOwner() { // nothing has gone to a broker or another router
			co.endAttachTurn(&l.attachTurn)
		}
		co.scheduleFlush(ev.link.conn)
	case eventDetach:
		c := ev.link.conn
		if own := ev.link.own; own != nil {
			co.unbindLink(ev.link, "Link detached", ev.err)
			own.notifyOwner(func(o LinkOwner) { o.Detached(ev.closed, own.readEndViaDispatch(ev.err)) })
			return
		}
		if ev.err == nil && ((ev.closed && co.unsubscribeOnClose(ev.link)) || co.closeConsumer(ev.link, ev.closed)) {
			return
		}
		if ev.err != nil || !ev.link.binding.answersDetachLater() {
			c.lock()
			ev.link.amqp.Detach(ev.closed, nil) // the reply repeats the peer's closed flag (RT E65)
			c.unlock()
			co.scheduleFlush(c)
		}
		if ev.err != nil && ev.link.out != nil && ev.link.linkType == linkControl && !c.hasWrongListener() {
			f := c.peerEvent(LinkRefused, "the peer refused the router link (check that its listener has role inter-router): "+string(ev.err.Condition)+": "+ev.err.Description)
			f.Link = ev.link.amqp.Name
			f.Direction = "out"
			co.recordFailure(f)
			c.setProblem(problem.WrongListener, problem.Critical, "Router %s has a connector to the wrong listener of router %s, %s, which refuses links between routers: %v",
				co.opts.ID, f.Container, f.Where, ev.err)
		}
		co.unbindLink(ev.link, "Link detached", ev.err)
	case eventLost:
		co.unbindLink(ev.link, ev.lossText, nil)
		if own := ev.link.own; own != nil {
			own.notifyOwner(func(o LinkOwner) { o.Lost(!ev.link.sessionEnded()) })
			own.owner = nil
		}
	case eventCall:
		ev.call(co)
	}
}

// unbindLink removes a link from its address and from the router, and logs its counters (RT S2).
// how starts the log line. said is the error of the detach, or nil.
func (co *core) unbindLink(l *link, how string, said *amqp.Error) {
	if l.removed {
		return
	}
	l.removed = true
	c := l.conn
	c.dropHeld(l)
	c.lock()
	l.up = false
	k, blocked := l.counts, l.blocked
	c.unlock()
	co.retireLink(l, &k)
	if said != nil && l.linkType != linkControl {
		c.noteDetached(l, said)
	}
	if l.hasBinding() {
		l.binding.close()
	}
	for _, qb := range c.anonymous.byLink[l] {
		qb.close()
	}
	co.routed.closeTargetsOf(l)
	if e := l.endpointOf(); e != nil {
		e.detached(co, l)
	}
	if in := l.in; in != nil {
		if a := in.addr.Load(); a != nil && in.bound {
			co.removeProducer(a, in)
		}
	} else {
		if l.isInterRouter() {
			co.removeRouterLink(l.out)
		}
		if l.linkType == linkStream {
			lc := c.lock()
			lc.streams.remove(l.out)
			lc.unlock()
		}
		if l.bound {
			co.removeConsumer(l.out.addr, l.out)
		}
	}
	if level := l.logLevel(said); co.opts.Log.Enabled("ROUTER_CORE", level) {
		yes := "no"
		if blocked {
			yes = "yes"
		}
		why := ""
		if said != nil {
			why = fmt.Sprintf(" reason=%s: %s", said.Condition, said.Description)
		}
		co.logf("ROUTER_CORE", level, "[C%d][L%d] %s: del=%d presett=%d psdrop=%d acc=%d rej=%d rel=%d mod=%d delay1=%d delay10=%d blocked=%s%s",
			c.opts.ID, l.id, how, k.Deliveries, k.Presettled, k.DroppedPresettled, k.Accepted, k.Rejected, k.Released, k.Modified, k.Delayed1Sec, k.Delayed10Sec, yes, why)
	}
}

// coreHost implements the methods that the Host interfaces of the internal packages share: the
// core's clock, event queue and log.
type coreHost struct{ core *core }

func (h coreHost) Now() time.Duration { return time.Duration(h.core.now()) }
func (h coreHost) NewName() string    { return RandomName() }
func (h coreHost) Post(f func())      { h.core.postCall(func(*core) { f() }) }

func (h coreHost) After(d time.Duration, f func()) (stop func()) { return h.core.after(d, f).Stop }

func (h coreHost) Warnf(format string, args ...any) {
	h.core.logf("ROUTER_CORE", Warning, format, args...)
}

func (h coreHost) Noticef(format string, args ...any) {
	h.core.logf("ROUTER_CORE", Notice, format, args...)
}

// linksPerStep is how many links or addresses a long task handles before it yields the core. There
// may be a hundred thousand.
const linksPerStep = 200

// withConnLocked calls f with a connection locked, then runs the work that f added to the batch,
// and posts its events.
func (co *core) withConnLocked(c *Conn, f func(*lockedConn, *batch)) {
	b := co.newBatch()
	lc := c.lock()
	lc.ensureOutputBuffer()
	f(lc, b)
	lc.unlock()
	co.scheduleFlush(c)
	for _, ev := range b.events {
		co.postCall(func(co *core) { co.handleEvent(&ev) })
	}
	b.events = nil
	b.finish()
}
