package router

import (
	"fmt"
	"sync"

	"qdrouter/amqp"
)

// The core takes events in order and alone changes what they are about. One goroutine at a time
// is the core: the one that New starts for it, or a reader that has met something for the core to
// decide while nobody else was at it. Who has entered the core has a *core, and its methods are what
// the core does.

type eventKind uint8

const (
	eventAttach eventKind = iota // the peer attached a link
	eventDetach                  // the peer detached one; it is out of service already
	eventLost                    // a link went with its session or connection
	eventCall                    // a function to run in the core
)

type event struct {
	kind   eventKind
	link   *link
	attach *amqp.Attach // good until the event is handled
	denied *denial      // of it, by policy
	closed bool         // of the peer's detach
	err    *amqp.Error  // of it
	lost   string       // how the log line begins
	call   func(*core)
}

// eventQueue is unbounded: what is in it is bounded by what peers have attached.
type eventQueue struct {
	mu     sync.Mutex
	events []event
	wake   chan struct{} // holds one token when there are events
	closed bool
}

func (r *Router) post(ev event) bool {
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

// call runs f in the core and waits for it. It must not be called from the core, nor with a
// connection locked. When the core is at rest the caller is the core until that is done, as in
// decide: a configuration has thousands of calls.
func (r *Router) call(f func(*core)) {
	if k := r.enterCore(false); k != nil {
		if _, closed := k.handleQueued(); !closed {
			f(k)
		}
		k.writeTouched()
		k.leave()
		return
	}
	done := make(chan struct{})
	if !r.post(event{kind: eventCall, call: func(k *core) { defer close(done); f(k) }}) {
		return
	}
	<-done
}

func (r *Router) runCore() {
	defer close(r.coreDone)
	for range r.queue.wake {
		for {
			k := r.enterCore(true)
			some, closed := k.handleQueued()
			k.writeTouched()
			r.coreMu.Unlock() // and look for more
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

// handleQueued handles what is in the queue now and reports whether there was something, and
// whether the queue takes nothing more.
func (r *core) handleQueued() (some, closed bool) {
	r.queue.mu.Lock()
	events := r.queue.events
	r.queue.events, r.taken = r.taken[:0], nil
	closed = r.queue.closed
	r.queue.mu.Unlock()
	for i := range events {
		r.handle(&events[i])
	}
	some = len(events) > 0
	if clear(events); cap(events) <= 4096 {
		r.taken = events
	}
	return some, closed
}

// decide takes what a reader has met to the core. When the core is at rest the reader is the
// core until that is done: to wake another thread for it costs more than the work, and its
// answers would leave one by one. When the core is busy it comes to it later, but for the detach of
// a routed link, which the reader waits for: what it reads next may not overtake it. No connection
// may be locked.
func (r *Router) decide(b *batch) {
	if k := r.enterCore(b.parted); k == nil {
		for i := range b.events {
			if ev := &b.events[i]; ev.attach != nil {
				a := ev.attach
				ev.attach = a.Clone()
				a.Release()
			}
			r.post(b.events[i])
		}
	} else {
		if _, closed := k.handleQueued(); !closed {
			for i := range b.events {
				k.handle(&b.events[i])
				if a := b.events[i].attach; a != nil {
					a.Release()
				}
			}
		}
		k.moveTouched(b)
		k.leave()
	}
	clear(b.events)
	b.events, b.parted = b.events[:0], false
}

// enterCore makes the caller the core, if need be after the one who is; without wait only when
// nobody is, else it returns nil.
func (r *Router) enterCore(wait bool) *core {
	if wait {
		r.coreMu.Lock()
	} else if !r.coreMu.TryLock() {
		return nil
	}
	return &r.core
}

// leave ends being the core. What was posted by who found it busy is left to its own goroutine.
func (r *core) leave() {
	r.coreMu.Unlock()
	r.queue.mu.Lock()
	defer r.queue.mu.Unlock()
	if len(r.queue.events) > 0 {
		r.wakeCore()
	}
}

func (r *Router) wakeCore() {
	select {
	case r.queue.wake <- struct{}{}:
	default:
	}
}

// touch notes that the core has put something into a connection's output.
func (r *core) touch(c *Conn) { r.touched[c] = struct{}{} }

func (r *core) writeTouched() {
	b := r.newBatch()
	r.moveTouched(b)
	b.run()
	b.done()
}

// moveTouched makes a batch visit the connections that the core has touched.
func (r *core) moveTouched(b *batch) {
	for c := range r.touched {
		b.touch(c)
	}
	clear(r.touched)
}

func (r *core) handle(ev *event) {
	switch ev.kind {
	case eventAttach:
		r.attach(ev.link, ev.attach, ev.denied)
		r.touch(ev.link.conn)
	case eventDetach:
		c := ev.link.conn
		if own := ev.link.own; own != nil {
			r.unbind(ev.link, "Link detached", ev.err)
			own.told(func(o LinkOwner) { o.Detached(ev.closed, ev.err) })
			return
		}
		c.lock()
		ev.link.l.Detach(ev.closed, nil) // RT E65
		c.unlock()
		r.touch(c)
		if ev.err != nil && ev.link.out != nil && ev.link.kind == linkControl {
			r.NoteFailure(Failure{
				What: LinkRefused, Reason: "by the peer, which is to be a router: " + string(ev.err.Condition) + ": " + ev.err.Description,
				Where: c.where(), ConnectionID: c.o.ID, Host: c.o.Host, Container: c.ContainerID(), User: c.o.User, Link: ev.link.l.Name, Direction: "out",
			})
		}
		r.unbind(ev.link, "Link detached", ev.err)
	case eventLost:
		r.unbind(ev.link, ev.lost, nil)
		if own := ev.link.own; own != nil {
			own.told(func(o LinkOwner) { o.Lost(!ev.link.sessionEnded()) })
			own.owner = nil
		}
	case eventCall:
		ev.call(r)
	}
}

// unbind takes a link off its address and says so in the log (RT S2), with what the peer said, if it did.
func (r *core) unbind(l *link, how string, said *amqp.Error) {
	if l.removed {
		return
	}
	l.removed = true
	c := l.conn
	c.lock()
	l.up = false
	k, blocked := l.counts, l.blocked
	c.unlock()
	r.retire(l, &k)
	if said != nil && l.kind != linkControl {
		c.noteDetached(l, said)
	}
	if l.binding != nil {
		l.binding.close()
	}
	for _, b := range c.anonymous.byLink[l] {
		b.close()
	}
	if e := l.endpointOf(); e != nil {
		e.ended(r, l)
	}
	if in := l.in; in != nil {
		if a := in.addr.Load(); a != nil && in.bound {
			r.removeIn(a, in)
		}
	} else {
		if l.near != nil {
			r.loseRouterLink(l.out)
		}
		if l.kind == linkStream {
			s := c.lock()
			s.streams.remove(l.out)
			s.unlock()
		}
		if l.bound {
			r.removeOut(l.out.addr, l.out)
		}
	}
	if level := l.logLevel(said); r.opts.Log.Enabled("ROUTER_CORE", level) {
		yes := "no"
		if blocked {
			yes = "yes"
		}
		why := ""
		if said != nil {
			why = fmt.Sprintf(" reason=%s: %s", said.Condition, said.Description)
		}
		r.logf("ROUTER_CORE", level, "[C%d][L%d] %s: del=%d presett=%d psdrop=%d acc=%d rej=%d rel=%d mod=%d delay1=%d delay10=%d blocked=%s%s",
			c.o.ID, l.id, how, k.Deliveries, k.Presettled, k.DroppedPresettled, k.Accepted, k.Rejected, k.Released, k.Modified, k.Delayed1Sec, k.Delayed10Sec, yes, why)
	}
}
