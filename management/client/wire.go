package client

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/bearer"
)

// A wire is an AMQP connection with a blocking API. Package amqp holds the protocol state, two goroutines read and write the
// socket, and each caller blocks until its condition holds or its context ends. All links of a wire share one session.
//
// The router may also begin sessions, as it does on a listener for brokers. They are accepted, and the links that the router
// attaches on them are refused. Autolinks are the exception: a refusal would stay in their lastError permanently, so their attach
// is left unanswered.
type wire struct {
	rw      io.ReadWriteCloser
	wake    chan struct{} // holds one token when there may be output to write
	resume  chan struct{} // holds one token when the read loop may have to end its pause
	running sync.WaitGroup

	mu          sync.Mutex // guards the rest
	conn        *amqp.Conn
	session     *amqp.Session
	begun       bool                           // the router has answered our begin
	idleTimeout time.Duration                  // the router's idle timeout; 0 means none
	waiters     []*waiter                      // the blocked callers, oldest first
	outcomes    map[amqp.Serial]func(amqp.Raw) // by delivery-id, the functions that await an outcome
	prefetching *localLink                     // the link of the open Receiver, whose backlog pauses the read loop
	err         error                          // why the connection ended
	renewal     renewal
}

// A localLink is the client's end of a link.
type localLink struct {
	link *amqp.Link

	// Owned by the read goroutine.
	payload  []byte // the bytes received so far of an incomplete delivery
	sizeHint int    // capacity for the next payload, from the previous one: pages are of similar size

	// Guarded by wire.mu.
	attached        bool
	address         string // the router's source address, for a receiver
	isStored        bool   // the link is attached to a queue or topic; see ShowsStore
	arrived         []delivery
	backlog         int   // the bytes in arrived
	isRevoked       bool  // the receiver wants no further message
	peerHasNoCredit bool  // according to the router's last flow
	err             error // why the link ended
}

// take removes and returns the oldest arrived message. The caller holds wire.mu.
func (e *localLink) take() delivery {
	d := e.arrived[0]
	e.arrived[0] = delivery{}
	e.arrived = e.arrived[1:]
	e.backlog -= len(d.message)
	return d
}

// A delivery is a received message that the caller has not yet taken.
type delivery struct {
	id      amqp.Serial
	settled bool
	message []byte
}

// A remoteCloseError reports that the router closed a link or the connection.
type remoteCloseError struct {
	link   bool        // a link was closed, not the session or connection
	reason *amqp.Error // nil if the router sent no error
}

func (e *remoteCloseError) Error() string {
	if e.reason == nil {
		return "closed by peer"
	}
	return "closed due to: " + formatCondition(e.reason)
}

const (
	maxFrameSize = 64 << 10
	readSize     = 2 * maxFrameSize // bytes per read; any frame fits

	// maxBacklog is the number of bytes that may wait for a Receiver's caller before the socket is
	// no longer read. Credit cannot bound them, because it counts messages of unknown size.
	maxBacklog = 4 << 20
)

// defaultProduct names this client in its open. A router sends the outcomes released and modified
// only to the products that package clientrule knows (RT F54a).
const defaultProduct = "qdrouter client"

// newWire opens a connection over rw, on which protocol headers have been exchanged, begins a session, and starts the read and
// write goroutines. awaitOpen waits for the router's replies. tokens may be nil.
func newWire(rw io.ReadWriteCloser, containerID, hostname, product string, tokens *bearer.Source) *wire {
	w := &wire{rw: rw, outcomes: map[amqp.Serial]func(amqp.Raw){}, wake: make(chan struct{}, 1), resume: make(chan struct{}, 1), renewal: renewal{source: tokens}}
	w.conn = amqp.NewConn(amqp.ConnConfig{
		Properties:    openProperties(product),
		ContainerID:   containerID,
		Hostname:      hostname,
		MaxFrameSize:  maxFrameSize,
		ChannelMax:    math.MaxUint16,
		SessionFrames: math.MaxInt32, // input is bounded by credit and maxBacklog
	}, frameHandler{w})
	w.conn.Open()
	w.session, _ = w.conn.Begin() // cannot fail: the first channel is free
	w.running.Go(w.readLoop)
	w.running.Go(w.writeLoop)
	return w
}

// awaitOpen waits until the router has answered the open and the begin.
func (w *wire) awaitOpen(ctx context.Context) error {
	return w.await(ctx, nil, func() bool { return w.begun })
}

// closeTimeout is how long close waits for the router's close frame. Without the wait, the client's own close frame could be lost
// with the socket, and the router would report a failed connection.
const closeTimeout = time.Second

// close sends a close frame, waits up to closeTimeout for the router's, closes the socket, and waits for the goroutines.
func (w *wire) close() {
	w.update(func() {
		w.prefetching = nil
		w.conn.Close(nil)
	})
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	w.await(ctx, nil, func() bool { return !w.conn.OpenReceived() })
	w.rw.Close()
	w.running.Wait()
}

// signal puts a token into c, which has capacity 1, without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// A waiter is a caller of await. The read loop tests the conditions of all waiters, so that input for one link
// does not wake the callers of all others.
type waiter struct {
	link     *localLink // may be nil
	ready    func() bool
	released chan struct{}
	err      error // set before released is closed
}

// tryRelease ends a wait if its condition holds, or its link or the connection has ended. The caller holds w.mu.
func (w *wire) tryRelease(x *waiter) bool {
	switch {
	case x.ready():
	case x.link != nil && x.link.err != nil:
		x.err = x.link.err
	case w.err != nil:
		x.err = w.err
	default:
		return false
	}
	close(x.released)
	return true
}

// releaseWaiters ends the waits that are over. The caller holds w.mu.
func (w *wire) releaseWaiters() { w.waiters = slices.DeleteFunc(w.waiters, w.tryRelease) }

// update calls change with the lock held, and then lets the waiters and both loops react.
func (w *wire) update(change func()) {
	w.mu.Lock()
	change()
	w.releaseWaiters()
	w.mu.Unlock()
	signal(w.wake)
	signal(w.resume)
}

// await blocks until ready returns true. It fails if the connection or the link e, which may be nil, has ended, or if ctx ends.
// ready is called with the lock held, on any goroutine, and may queue output.
func (w *wire) await(ctx context.Context, e *localLink, ready func() bool) error {
	x := &waiter{link: e, ready: ready, released: make(chan struct{})}
	w.mu.Lock()
	over := w.tryRelease(x)
	if !over {
		w.waiters = append(w.waiters, x)
	}
	w.mu.Unlock()
	signal(w.wake)
	if over {
		return x.err
	}
	select {
	case <-x.released:
		return x.err
	case <-ctx.Done():
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.Index(w.waiters, x)
	if i < 0 { // ready may have taken a message meanwhile
		return x.err
	}
	w.waiters = slices.Delete(w.waiters, i, i+1)
	return ctx.Err()
}

// attach attaches a link and waits for the router's attach. A receiver grants credit for one message. The link is returned even
// with an error, so that the caller can detach it.
func (w *wire) attach(ctx context.Context, name string, role amqp.Role, source amqp.Source, target amqp.Target) (*localLink, error) {
	e := new(localLink)
	w.mu.Lock()
	e.link = w.session.NewLink(name, role)
	e.link.Owner = e
	e.link.Revocable = role == amqp.RoleReceiver
	e.link.Attach(&amqp.Attach{Source: &source, Target: &target})
	if role == amqp.RoleReceiver {
		e.link.Grant(1)
	}
	w.mu.Unlock()
	return e, w.await(ctx, e, func() bool { return e.attached })
}

// awaitCredit waits until the sender e has credit.
func (w *wire) awaitCredit(ctx context.Context, e *localLink) error {
	return w.await(ctx, e, func() bool { return e.link.Credit() > 0 })
}

// An outgoing is a message that is being sent.
type outgoing struct {
	rest     []byte // the part that is not yet sent
	delivery amqp.OutDelivery
	settle   func(outcome amqp.Raw) // called at most once, with wire.mu held
	started  bool
	id       amqp.Serial // valid once started
}

// transmit sends as much of o as credit and the session's window allow, and reports whether that
// has completed it. A link transmits one message at a time. The caller holds w.mu.
func (w *wire) transmit(e *localLink, o *outgoing) (complete bool) {
	if e.err != nil || w.err != nil || w.session.OutWindow() == 0 || (!o.started && e.link.Credit() == 0) {
		return false
	}
	first := !o.started
	if first {
		o.started, o.id = true, e.link.Start(&o.delivery)
		w.outcomes[o.id] = o.settle
	}
	n, _ := e.link.SendFrames(&o.delivery, first, true, o.rest, math.MaxInt32)
	o.rest = o.rest[n:]
	return len(o.rest) == 0
}

// abandon ends the wait for the outcome of o, and aborts o if it is partly sent. The caller holds
// w.mu.
func (w *wire) abandon(e *localLink, o *outgoing) {
	if !o.started {
		return
	}
	delete(w.outcomes, o.id)
	if len(o.rest) > 0 && e.err == nil {
		e.link.Abort(&o.delivery)
	}
}

// send sends a message and waits for its outcome. Only one send may run on a link at a time, so
// any delivery tag will do.
func (w *wire) send(ctx context.Context, e *localLink, message []byte) (amqp.Raw, error) {
	var outcome amqp.Raw
	o := &outgoing{rest: message, settle: func(got amqp.Raw) { outcome = got }}
	err := w.await(ctx, e, func() bool { return w.transmit(e, o) })
	if err == nil {
		err = w.await(ctx, e, func() bool { return outcome != nil })
	}
	if err != nil {
		w.update(func() { w.abandon(e, o) })
		return nil, err
	}
	return outcome, nil
}

// receive waits for a message, accepts it and grants credit for the next. The disposition and the flow reach the router before any
// later request.
func (w *wire) receive(ctx context.Context, e *localLink) (message []byte, err error) {
	return w.receiveAndGrant(ctx, e, 1)
}

// receiveAndGrant is like receive, but grants the given amount of credit.
func (w *wire) receiveAndGrant(ctx context.Context, e *localLink, credit uint32) (message []byte, err error) {
	err = w.await(ctx, e, func() bool {
		if len(e.arrived) == 0 {
			return false
		}
		d := e.take()
		if !d.settled {
			w.session.Dispose(amqp.RoleReceiver, d.id, d.id, true, amqp.StateAccepted)
		}
		if credit > 0 {
			e.link.Grant(credit)
		}
		w.conn.Prepare()
		message = d.message
		return true
	})
	return message, err
}

// detach closes a link unless it is already detached. Messages that arrive afterwards are not accepted, so the router keeps them.
func (w *wire) detach(e *localLink) {
	w.mu.Lock()
	if !e.link.LocalDetached() && w.err == nil {
		e.link.Detach(true, nil)
	}
	w.mu.Unlock()
	signal(w.wake)
}

// fail records why the connection ended. Only the first reason is kept.
func (w *wire) fail(err error) {
	w.mu.Lock()
	if w.err == nil {
		w.err = err
	}
	if w.renewal.stop != nil {
		w.renewal.stop()
	}
	w.releaseWaiters()
	w.mu.Unlock()
	signal(w.wake)
}

// readLoop feeds the protocol engine until the connection ends.
func (w *wire) readLoop() {
	buf := make([]byte, 0, readSize)
	for {
		n, err := w.rw.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		used, wrong := w.conn.Input(buf)
		buf = append(buf[:0], buf[used:]...)
		if refusal, ok := errors.AsType[*amqp.Error](wrong); ok {
			w.mu.Lock()
			w.conn.Close(refusal)
			w.mu.Unlock()
			err = refusal
		}
		if err != nil {
			w.fail(err)
			return
		}
		w.mu.Lock()
		w.releaseWaiters()
		w.mu.Unlock()
		signal(w.wake)
		for w.isBacklogged() {
			<-w.resume
		}
	}
}

// isBacklogged reports whether the read loop must pause until a Receiver's caller has caught up.
func (w *wire) isBacklogged() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.prefetching != nil && w.prefetching.backlog > maxBacklog
}

// writeLoop writes the protocol engine's output. It sends an empty frame after half of the router's idle timeout without output
// (part 2 §2.4.5).
func (w *wire) writeLoop() {
	var out []byte
	written := time.Now()
	for {
		w.mu.Lock()
		w.conn.Prepare()
		out, w.conn.Out = w.conn.Out, out[:0]
		last := w.conn.CloseSent() || w.err != nil
		silence := w.idleTimeout / 2
		w.mu.Unlock()
		if len(out) > 0 {
			if _, err := w.rw.Write(out); err != nil {
				w.fail(err)
				return
			}
			written = time.Now()
		}
		if last {
			return
		}
		var silent <-chan time.Time
		if silence > 0 {
			silent = time.After(time.Until(written.Add(silence)))
		}
		select {
		case <-w.wake:
		case <-silent:
			w.mu.Lock()
			w.conn.Heartbeat()
			w.mu.Unlock()
		}
	}
}
