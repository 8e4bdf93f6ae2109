package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/bearer"
	"qdrouter/management/client"
)

// A conn is the connection of one sender or receiver. It has one session with at most one link in
// each direction. One goroutine reads, and another sends what the reader leaves to it.
type conn struct {
	run     *Run
	role    string // the name of the connection in errors, such as "sender-2"
	stream  *client.Stream
	wake    chan struct{} // holds one token when there may be something to send
	changed chan struct{} // holds one token when a condition of await may have changed
	ended   context.Context
	end     context.CancelFunc
	running sync.WaitGroup

	// readerWrites says that the connection's output is too small to fill the socket. The reader
	// can then write it without a risk of blocking, which saves a switch of goroutines.
	readerWrites bool

	mu      sync.Mutex // guards the fields below
	engine  *amqp.Conn
	session *amqp.Session
	out     outLink
	in      inLink
	writing bool   // a goroutine is in the loop of flush
	spare   []byte // the output buffer that is not the engine's
}

const (
	maxFrameSize  = 64 << 10
	readSize      = 2 * maxFrameSize
	writeSize     = 128 << 10 // output is written once it has this many bytes
	littleOutput  = 64 << 10  // bytes that fit in any socket; see conn.readerWrites
	sessionFrames = 1 << 20   // the incoming window, which every flow renews
)

// newConn opens a connection and starts its goroutines. If adopt is set, the connection waits for
// the peer's session and sender, and receives from that.
func newConn(r *Run, role string, stream *client.Stream, readerWrites, adopt bool) *conn {
	c := &conn{run: r, role: role, stream: stream, readerWrites: readerWrites, wake: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
	c.ended, c.end = context.WithCancel(context.Background())
	c.engine = amqp.NewConn(amqp.ConnConfig{
		ContainerID:   fmt.Sprintf("bench-%08x-%s", r.id, role),
		Hostname:      stream.Hostname,
		Properties:    stream.Properties,
		MaxFrameSize:  maxFrameSize,
		ChannelMax:    8,
		SessionFrames: sessionFrames,
	}, handler{c})
	c.engine.Open()
	if !adopt {
		c.session, _ = c.engine.Begin() // cannot fail: the first channel is free
	}
	c.running.Go(c.readLoop)
	c.running.Go(c.writeLoop)
	signal(c.wake)
	return c
}

// signal puts a token into a channel of capacity 1, without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// do calls f with the lock held, and has its output written.
func (c *conn) do(f func()) {
	c.mu.Lock()
	f()
	c.mu.Unlock()
	signal(c.wake)
}

// await waits until ready, which is called with the lock held, returns true. It returns false if
// ctx or the connection ends first.
func (c *conn) await(ctx context.Context, ready func() bool) bool {
	for {
		c.mu.Lock()
		isReady := ready()
		c.mu.Unlock()
		if isReady {
			return true
		}
		select {
		case <-c.changed:
		case <-c.ended.Done():
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// fail ends the run with an error of this connection.
func (c *conn) fail(format string, args ...any) {
	c.run.fail(fmt.Errorf("%s: %w", c.role, fmt.Errorf(format, args...)))
}

func (c *conn) readLoop() {
	defer c.end()
	buf := make([]byte, 0, readSize)
	for unanswered := 0; ; {
		n, err := c.stream.Read(buf[len(buf):cap(buf)])
		buf = buf[:len(buf)+n]
		wasFull := len(buf) == cap(buf)
		used, wrong := c.engine.Input(buf)
		buf = append(buf[:0], buf[used:]...)
		unanswered += c.in.deliveries
		c.settleArrivals()
		if errors.Is(err, io.EOF) {
			err = errors.New("the peer has closed the socket")
		}
		if err := errors.Join(wrong, err); err != nil {
			c.fail("the connection was lost: %w", err)
			return
		}
		if c.engine.CloseReceived() {
			return
		}
		signal(c.changed)
		if wasFull && len(buf) > 0 && unanswered < c.run.config.Credit/4 && !c.run.config.Request {
			continue // the rest of a frame must follow, so its read can share the write
		}
		unanswered = 0
		if c.readerWrites {
			c.flush()
		} else {
			signal(c.wake)
		}
	}
}

func (c *conn) writeLoop() {
	for {
		select {
		case <-c.wake:
			c.flush()
		case <-c.ended.Done():
			return
		}
	}
}

// flush encodes and writes until nothing more may be sent. If another goroutine is doing so, flush
// leaves the work to that.
func (c *conn) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.writing {
		return
	}
	c.writing = true
	for {
		c.engine.Prepare()
		c.encodeMessages()
		out := c.engine.Out
		if len(out) == 0 {
			c.writing = false
			return
		}
		c.engine.Out, c.spare = c.spare[:0], out
		c.mu.Unlock()
		_, err := c.stream.Write(out)
		c.mu.Lock()
		if err != nil { // the reader reports the failure, or the peer's reason for it
			return
		}
	}
}

// keepAlive sends empty frames twice within the peer's idle timeout (part 2 §2.4.5).
func (c *conn) keepAlive(idleTimeout time.Duration) {
	for ticks := time.Tick(idleTimeout / 2); ; {
		select {
		case <-ticks:
			c.do(c.engine.Heartbeat)
		case <-c.ended.Done():
			return
		}
	}
}

// closeTimeout limits the wait for the peer's close.
const closeTimeout = 2 * time.Second

// close deletes the connection's durable subscription, if it has one, closes the connection, and
// waits for its goroutines.
func (c *conn) close() {
	if c.in.subscribed {
		c.do(func() { c.in.link.Detach(true, nil) })
		ctx, cancel := context.WithTimeout(context.Background(), c.run.config.Patience)
		defer cancel()
		c.await(ctx, c.in.link.RemoteDetached)
	}
	c.do(func() { c.engine.Close(nil) })
	select {
	case <-c.ended.Done():
	case <-time.After(closeTimeout):
	}
	c.stream.SetDeadline(time.Unix(1, 0)) // the close of TLS would otherwise wait for a full socket
	c.stream.Close()
	c.running.Wait()
}

// A handler is the [amqp.Handler] of a conn.
type handler struct{ *conn }

func (h handler) Lock()                                   { h.mu.Lock() }
func (h handler) Unlock()                                 { h.mu.Unlock() }
func (h handler) Flush()                                  {}
func (h handler) Follow(*amqp.Session)                    {}
func (h handler) LinkFlow(*amqp.Link, *amqp.Flow, uint32) {}
func (h handler) SessionFlow(*amqp.Session)               {}

// RemoteOpen starts the heartbeats and the renewal of tokens.
func (h handler) RemoteOpen(o *amqp.Open) *amqp.Error {
	if o.IdleTimeout.V > 0 {
		idleTimeout := time.Duration(o.IdleTimeout.V) * time.Millisecond
		h.running.Go(func() { h.keepAlive(idleTimeout) })
	}
	if h.stream.Tokens == nil {
		return nil
	}
	if renewer := bearer.NewRenewer(h.engine, o, h.do); renewer != nil {
		// A failed renewal needs no report: the router closes the connection when the token expires.
		h.running.Go(func() { renewer.Run(h.ended, h.stream.Tokens, func(error) {}) })
	}
	return nil
}

func (h handler) RemoteBegin(s *amqp.Session, _ *amqp.Begin) *amqp.Error {
	if h.session == nil {
		h.session = s
	}
	return nil
}

// RemoteAttach records the answer to an attach. An answer without a terminus is a refusal, whose
// reason follows in a detach (part 2 §2.6.3). Links that a router initiates stay unanswered.
func (h handler) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	h.noteStore(l, a)
	switch {
	case l == h.out.link:
		h.out.attached = a.Target != nil
	case l == h.in.link && a.Source != nil:
		h.in.attached, h.in.address = true, a.Source.Address.V
	case h.run.config.Lab.Direct && h.in.link == nil:
		h.attachIn(l, amqp.Source{})
	}
	return nil
}

// noteStore records whether the answer to an attach shows a queue or topic at the run's address.
func (c *conn) noteStore(l *amqp.Link, a *amqp.Attach) {
	config, isTopic := &c.run.config, false
	switch {
	case config.Stores == nil || !client.ShowsStore(a):
	case l == c.out.link && c.out.sender >= 0 && a.Target != nil:
		config.Stores.AtSenders.Store(true)
		isTopic = config.AskForQueue && !a.Target.Capabilities.HasSymbol(capabilityQueue)
	case l == c.in.link && a.Source != nil && !a.Source.Dynamic:
		config.Stores.AtReceivers.Store(true)
		isTopic = a.Source.DistributionMode == "copy"
	}
	if isTopic {
		config.Stores.HasTopic.Store(true)
	}
}

func (h handler) LinkFailed(_ *amqp.Link, err *amqp.Error) {
	h.fail("a link has failed%s", reason(err))
}

func (h handler) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	if l == h.in.link || l == h.out.link {
		h.fail("the peer has refused or closed a link%s", reason(d.Error))
	}
	l.Detach(d.Closed, nil)
}

func (h handler) RemoteEnd(s *amqp.Session, e *amqp.End) {
	if s == h.session {
		h.fail("the peer has ended the session%s", reason(e.Error))
	}
}

func (h handler) RemoteClose(c *amqp.Close) {
	h.fail("the peer has closed the connection%s", reason(c.Error))
}

// reason returns a peer's error after a colon, or "" for nil.
func reason(e *amqp.Error) string {
	if e == nil {
		return ""
	}
	return ": " + e.Error()
}
