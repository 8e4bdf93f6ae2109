package broker

import (
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/brokerconn"
)

// Limits of a connection.
const (
	handshakeLimit = 20 * time.Second // for the header exchange, and again for the peer's open
	closeLimit     = 2 * time.Second  // for writing the last frames
	maxFrame       = 64 << 10         // in bytes
	outputRoom     = 256 << 10        // bytes of pending output above which deliveries stay in their queues
	outputMax      = 32 << 20         // bytes of pending output at which a peer that does not read its replies is disconnected
)

// conn is one AMQP connection of the broker.
type conn struct {
	b      *Broker
	wire   wire
	guard  Guard // nil if the peer is unrestricted
	uplink bool  // the peer is the router that embeds this broker

	supervisor  brokerconn.Supervisor // the guard, if it implements Supervisor
	idleTimeout time.Duration         // 0 = none
	capacity    uint32                // the credit of each link on which the peer sends

	turn      atomic.Uint32 // writerIdle, writerActive or writerPending; at most one goroutine writes
	writers   sync.WaitGroup
	heartbeat int64 // the peer's idle timeout in milliseconds; 0 = none

	// Guarded by the broker's lock.
	e *amqp.Conn
	account
	links   int             // bytes charged to the account for sessions and links
	txns    map[string]*txn // open transactions
	dirty   bool            // the connection is in core.dirty
	ended   bool
	broken  bool       // a write has failed, so no more output is possible
	heard   int64      // the tick of the last read
	said    int64      // the tick of the last write
	starved []*outLink // links that wait for space in the output buffer

	tenant    address.Space
	delivered int64 // core.elapsed+1 at the last delivery; 0 = none yet
	quiesced  bool  // its senders get no credit and its receivers no messages
	dismissed bool  // closed by its supervisor
	timedOut  bool
}

// States of conn.writeState. writerPending tells the active writer to check for more output before it goes idle.
const (
	turnFree uint32 = iota
	turnTaken
	turnMore
)

func newConn(b *Broker, nc net.Conn, guard Guard) *conn {
	c := &conn{b: b, wire: newWire(nc), guard: guard}
	c.supervisor, _ = guard.(brokerconn.Supervisor)
	c.wire.blockingReads = guard != nil
	s := c.settings()
	c.idleTimeout, c.capacity = s.IdleTimeout, s.LinkCapacity
	c.e = amqp.NewConn(connConfig(b.opts.Name, &s), engine{c})
	return c
}

// run reads the connection until it ends, and then releases its sessions and its account. It returns nil after an orderly close or
// EOF.
func (c *conn) run() error {
	err := c.wire.read(c.input)
	k := c.b.lock()
	var e *amqp.Error
	if errors.As(err, &e) {
		c.touch(k)
		c.e.Close(e)
	}
	c.ended = true
	c.e.Sessions(func(s *amqp.Session) { s.Owner.(*session).lose(k, false) })
	delete(k.conns, c)
	if k.uplink == c {
		k.uplink = nil
	}
	c.account.close(k)
	if c.guard != nil {
		c.guard.Leave()
	}
	switch {
	case c.dismissed:
		err = nil
	case c.timedOut:
		err = errIdle
	}
	k.unlock()
	c.wire.nc.SetDeadline(time.Now().Add(closeLimit))
	c.writers.Wait() // the deadline bounds the last writes
	if err == errDone || errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

var errIdle = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "no frame was received within the idle timeout"}

// errClosedByPeer stops the read loop after the peer's close frame.
var errDone = errors.New("closed")

// inputChunk is roughly how many bytes of a read are processed before the broker's lock is released for other goroutines.
const piece = 32 << 10

// input processes the complete frames of one read, in chunks, and returns the bytes consumed.
func (c *conn) input(b []byte) (n int, err error) {
	for err == nil {
		end := min(len(b), n+piece)
		used, e := c.frames(b[n:end])
		if used == 0 && e == nil && end < len(b) { // the next frame is larger than a chunk
			used, e = c.frames(b[n:])
		}
		if n, err = n+used, e; used == 0 {
			break
		}
	}
	return n, err
}

// processFrames passes b to the AMQP engine under the broker's lock.
func (c *conn) frames(b []byte) (n int, err error) {
	k := c.b.lock()
	defer k.unlock()
	c.heard = k.ticks
	if c.ended {
		return 0, net.ErrClosed
	}
	n, err = c.e.Input(b)
	if err == nil && c.e.CloseReceived() {
		err = errDone
	}
	return n, err
}

// closeConn sends a close frame with e, and sets a deadline so that the connection ends even if the peer does not answer.
func (k *core) closeConn(c *conn, e *amqp.Error) {
	if c.ended || c.e.CloseSent() {
		return
	}
	c.touch(k)
	c.e.Close(e)
	c.wire.nc.SetDeadline(time.Now().Add(closeLimit))
}

// abort ends the connection without a close frame, by letting its deadline expire.
func (c *conn) cut() { c.wire.nc.SetDeadline(time.Now()) }

// keepAlive closes a connection that has exceeded its idle timeout, and sends a heartbeat if the peer needs one.
func (k *core) keepAlive(c *conn) {
	if c.idleTimeout > 0 && c.e.OpenReceived() && !c.e.CloseSent() && time.Duration(k.ticks-c.heard)*tickEvery > c.idleTimeout {
		c.timedOut = true
		k.closeConn(c, errIdle)
	}
	if c.heartbeat > 0 && (k.ticks-c.said+2)*tickEvery.Milliseconds() >= c.heartbeat/2 {
		c.touch(k)
		c.e.Heartbeat()
	}
}

// markDirty gives the connection an output buffer and schedules it to be written when the broker's lock is released. Call it before
// generating frames.
func (c *conn) touch(k *core) {
	if !c.dirty && !c.broken {
		c.dirty = true
		k.dirty = append(k.dirty, c)
		if c.e.Out == nil {
			c.e.Out = (*buffers.Get().(*[]byte))[:0]
		}
	}
}

var buffers = sync.Pool{New: func() any { b := make([]byte, 0, 32<<10); return &b }}

// takeOutput makes the caller the connection's writer and returns the pending output. If another goroutine is writing, it flags the
// output for that one and returns false. The caller holds the broker's lock.
func (c *conn) take() (out []byte, ok bool) {
	for !c.turn.CompareAndSwap(turnFree, turnTaken) {
		if c.turn.Load() == turnMore || c.turn.CompareAndSwap(turnTaken, turnMore) {
			if len(c.e.Out) > outputMax {
				c.cut()
			}
			return nil, false
		}
	}
	c.writers.Add(1)
	if len(c.starved) > 0 {
		c.turn.Store(turnMore)
	}
	c.e.Prepare()
	out, c.e.Out = c.e.Out, nil
	c.said = c.b.core.ticks
	return out, true
}

// write sends out, which came from takeOutput, and then any output that was generated meanwhile. It does not block: if the socket
// is full, a new goroutine continues.
func (c *conn) write(out []byte) {
	for {
		n, err := 0, error(nil)
		if len(out) > 0 {
			n, err = c.wire.tryWrite(out)
		}
		if err == nil && n < len(out) {
			go func() {
				_, err := c.wire.nc.Write(out[n:])
				if next, ok := c.next(out, err); ok {
					c.write(next)
				}
			}()
			return
		}
		var ok bool
		if out, ok = c.next(out, err); !ok {
			return
		}
	}
}

// finishWrite recycles the written buffer and gives up the writer role. If more output is pending or links are waiting for buffer
// space, it resumes them and returns the next output, and the caller remains the writer.
func (c *conn) next(written []byte, err error) (out []byte, ok bool) {
	defer c.writers.Done()
	if cap(written) > 0 && cap(written) <= 1<<20 {
		buffers.Put(&written)
	}
	if err != nil {
		c.cut() // the reader then cleans up
	} else if c.turn.CompareAndSwap(turnTaken, turnFree) {
		return nil, false
	}
	k := c.b.lock()
	c.turn.Store(turnFree)
	if err != nil {
		c.broken = true
		k.unlock()
		return nil, false
	}
	c.touch(k)
	for _, l := range c.starved {
		l.starved = false
		l.want(k)
	}
	c.starved = c.starved[:0]
	var few [4]output
	for _, o := range k.release(few[:0]) {
		if o.conn == c {
			out, ok = o.octets, true
		} else {
			o.conn.write(o.octets)
		}
	}
	return out, ok
}

// frameHandler receives the callbacks of the AMQP engine. They run on the connection's reader, which holds the broker's lock, so
// Lock, Unlock, Flush and Follow have nothing to do.
type engine struct{ *conn }

func (engine) Lock()                {}
func (engine) Unlock()              {}
func (engine) Flush()               {}
func (engine) Follow(*amqp.Session) {}

func (e engine) core() *core { return &e.b.core }

// RemoteOpen answers the peer's open.
func (e engine) RemoteOpen(o *amqp.Open) *amqp.Error {
	e.e.Remote = o.Clone()
	e.heartbeat = int64(o.IdleTimeout.V)
	e.wire.nc.SetDeadline(time.Time{})
	e.touch(e.core())
	var refusal *amqp.Error
	if e.guard != nil {
		ours := e.e.Config()
		refusal = e.guard.Open(o, &ours)
		e.e.SetConfig(ours)
	}
	e.e.Open()
	if refusal == nil && e.supervisor != nil {
		e.tenant = e.supervisor.Admitted(supervised{e.conn})
		e.identify(e.core(), e.supervisor.QuotaUser())
	}
	if e.uplink {
		e.core().uplink = e.conn
		for _, b := range e.core().bridges {
			b.tend(e.core())
		}
	}
	return refusal
}

// RemoteClose answers the peer's close and releases its sessions. A close that answers the broker's own does not count as orderly.
func (e engine) RemoteClose(cl *amqp.Close) {
	k := e.core()
	orderly := cl.Error == nil && !e.e.CloseSent()
	e.touch(k)
	e.e.Close(nil)
	e.e.Sessions(func(s *amqp.Session) { s.Owner.(*session).lose(k, orderly) })
}

// RemoteBegin creates the broker's state for a session that the peer begins.
func (e engine) RemoteBegin(s *amqp.Session, _ *amqp.Begin) *amqp.Error {
	if s.Owner != nil {
		return nil // the broker began this session
	}
	s.Owner = &session{c: e.conn, e: s, free: map[*queue.Sender]*inLink{}}
	e.touch(e.core())
	return e.chargeLinks()
}

// RemoteEnd releases the links and deliveries of the session.
func (e engine) RemoteEnd(s *amqp.Session, end *amqp.End) {
	k := e.core()
	e.touch(k)
	s.Owner.(*session).lose(k, end.Error == nil)
}

// chargeLinks charges a direct client with its sessions and links. The router's links are charged to their users instead.
func (e engine) chargeLinks() *amqp.Error {
	if e.uplink {
		return nil
	}
	k := e.core()
	more := e.e.Kept - e.links
	if more > 0 {
		if refusal := k.admit(&e.account, int64(more)); refusal != nil {
			return refusal
		}
	}
	e.links += more
	e.charge(k, int64(more))
	return nil
}

// SessionFlow resumes the links that were blocked by the peer's session window.
func (e engine) SessionFlow(s *amqp.Session) {
	k := e.core()
	e.touch(k)
	own := s.Owner.(*session)
	for _, l := range own.closed {
		l.starved = false
		l.want(k)
	}
	own.closed = own.closed[:0]
}
