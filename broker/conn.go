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

// Bounds of a connection.
const (
	handshakeLimit = 20 * time.Second // until the headers are exchanged, and again until the peer's open
	closeLimit     = 2 * time.Second  // for the last words
	maxFrame       = 64 << 10         // octets
	outputRoom     = 256 << 10        // octets in front of which deliveries wait in their queues
	outputMax      = 32 << 20         // octets that wait for a peer which does not read and yet has us answer
)

// conn is one connection.
type conn struct {
	b      *Broker
	wire   wire
	guard  Guard // nil = the peer may do everything
	uplink bool  // it leads to the router that the broker belongs to

	supervisor  brokerconn.Supervisor // the guard, if it is one
	idleTimeout time.Duration         // 0 = none
	capacity    uint32                // of each link on which the peer sends

	turn      atomic.Uint32 // of the output: who has it writes
	writers   sync.WaitGroup
	heartbeat int64 // milliseconds within which it wants to hear from us; 0 = any

	// What the broker's lock guards.
	e *amqp.Conn
	account
	links   int             // bytes of the account that are for sessions and links
	txns    map[string]*txn // that are open
	dirty   bool            // in core.dirty
	ended   bool
	broken  bool       // nothing can be written any more
	heard   int64      // the tick at which the peer was last heard
	said    int64      // that at which we last wrote
	starved []*outLink // that had no room in the output

	tenant    address.Space
	delivered int64 // core.elapsed+1 at the last delivery; 0 = none yet
	quiesced  bool  // its senders get no credit and its receivers no messages
	dismissed bool  // its supervisor has closed it
	timedOut  bool
}

// The turns of a connection's output. With more, its writer is to look again when it is done.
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

// run reads the connection until it ends.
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
	c.writers.Wait() // for the last words, which have their limit now
	if err == errDone || errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

var errIdle = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "nothing was heard within the idle time-out"}

// errDone ends reading after a close in good order.
var errDone = errors.New("closed")

// piece is how many octets of a read are taken in, about, before others have their turn.
const piece = 32 << 10

// input takes in the frames of one read.
func (c *conn) input(b []byte) (n int, err error) {
	for err == nil {
		end := min(len(b), n+piece)
		used, e := c.frames(b[n:end])
		if used == 0 && e == nil && end < len(b) { // it is a long one
			used, e = c.frames(b[n:])
		}
		if n, err = n+used, e; used == 0 {
			break
		}
	}
	return n, err
}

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

// closeConn tells a peer that its connection is over, and sees that it soon is.
func (k *core) closeConn(c *conn, e *amqp.Error) {
	if c.ended || c.e.CloseSent() {
		return
	}
	c.touch(k)
	c.e.Close(e)
	c.wire.nc.SetDeadline(time.Now().Add(closeLimit))
}

// cut ends a connection without a word: there is no room for one.
func (c *conn) cut() { c.wire.nc.SetDeadline(time.Now()) }

// keepAlive ends the connection of a peer that is silent, and lets others know that we are not.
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

// touch readies the connection for output, which unlock then looks for.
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

// take takes the turn and the output there is. While another has the turn, that one is to see to it.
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

// write writes output, for who has the turn, and what came meanwhile. Only what the socket does not take at once waits,
// in a goroutine of its own.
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

// next gives the turn back behind a write, or returns what is to be written next.
func (c *conn) next(written []byte, err error) (out []byte, ok bool) {
	defer c.writers.Done()
	if cap(written) > 0 && cap(written) <= 1<<20 {
		buffers.Put(&written)
	}
	if err != nil {
		c.cut() // the reader ends the connection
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

// engine is how the AMQP engine reaches a connection. It is called by the reader, which has the broker's lock: there is
// nothing for Lock and Unlock to do, and nothing that waits for Flush and Follow.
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

// RemoteClose answers the peer's close and gives back what the peer had. A close that answers the broker's is not orderly.
func (e engine) RemoteClose(cl *amqp.Close) {
	k := e.core()
	orderly := cl.Error == nil && !e.e.CloseSent()
	e.touch(k)
	e.e.Close(nil)
	e.e.Sessions(func(s *amqp.Session) { s.Owner.(*session).lose(k, orderly) })
}

// RemoteBegin makes the broker's half of a session.
func (e engine) RemoteBegin(s *amqp.Session, _ *amqp.Begin) *amqp.Error {
	if s.Owner != nil {
		return nil // it is our own
	}
	s.Owner = &session{c: e.conn, e: s, free: map[*queue.Sender]*inLink{}}
	e.touch(e.core())
	return e.chargeLinks()
}

// RemoteEnd gives back what the peer had in the session.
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

// SessionFlow goes on where the peer's window was closed.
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
