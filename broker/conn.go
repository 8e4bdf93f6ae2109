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
	"qdrouter/broker/internal/quota"
	"qdrouter/internal/base/socket"
	"qdrouter/internal/brokerconn"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/commitgate"
	"qdrouter/internal/departure"
	"qdrouter/internal/ratelimit"
)

// Limits of a connection.
const (
	handshakeTimeout    = 20 * time.Second // for the header exchange, and again for the peer's open
	closeTimeout        = 2 * time.Second  // for writing the last frames
	defaultMaxFrameSize = 64 << 10         // in bytes
	outputHighWater     = 256 << 10        // bytes of pending output above which deliveries stay in their queues
	maxPendingOutput    = 32 << 20         // bytes of pending output at which a peer that does not read its replies is disconnected
)

// conn is one AMQP connection of the broker.
type conn struct {
	b      *Broker
	wire   wire
	guard  Guard // enforces policy; nil if the peer is unrestricted
	uplink bool  // the peer is the router that embeds this broker

	supervisor   brokerconn.Supervisor // lets the router manage the connection: the guard, if it implements Supervisor
	id           uint64                // the connection's management identity; see brokerconn.Settings.ID
	idleTimeout  time.Duration         // how long the peer may be silent; 0 = none
	linkCapacity uint32                // the credit of each link on which the peer sends

	writeState      atomic.Uint32 // writerIdle, writerActive or writerPending; at most one goroutine writes
	writers         sync.WaitGroup
	peerIdleTimeout int64 // the peer's idle timeout in milliseconds; 0 = none

	// Guarded by the broker's lock.
	e             *amqp.Conn
	account       quota.Account
	linkBytes     int             // bytes charged to the account for sessions and links
	txns          map[string]*txn // open transactions
	dirty         bool            // the connection may have output to write, and is in core.dirty
	ended         bool
	writeFailed   bool       // a write has failed, so no more output is possible
	reading       bool       // the connection's reader is handling frames, and may have yielded the lock
	heardAt       int64      // core.elapsed when the reader last finished handling frames
	lastReadTick  int64      // the tick of the last read
	lastWriteTick int64      // the tick of the last write
	blockedLinks  []*outLink // links that wait for space in the output buffer

	tenant  address.Space
	limiter *ratelimit.Limiter // applies the user's rate limits; nil without policy
	// commits delays a client's commit so that it does not overtake the transaction's messages; nil
	// before the first link to the coordinator.
	commits   *commitgate.Gate
	followed  *departure.Transactions // tracks the client's transactions; nil before the first link to the coordinator
	instance  string                  // a random id for a direct client's sole connection; see queuelink.Subscriber
	delivered int64                   // core.elapsed+1 at the last delivery; 0 = none yet
	// repliesDue is the value of core.elapsed until which a departing client still gets messages
	// from dynamic and temporary queues; see awaitsReplies.
	repliesDue         int64
	quiesced           bool             // the broker has stopped delivering to the connection's consumers
	closedBySupervisor bool             // the supervisor has closed the connection or is about to; senders get no more credit
	cause              clientrule.Cause // CutOff if a live client is closed because another connection has taken its client id
	hasDeadline        bool             // close has set the socket's deadline
	timedOut           bool
	peerIsRouter       bool // the peer is a router, so an outcome released may not come from an application
	hasBegun           bool // traits take the peer's first begin into account
	traits             clientrule.Traits
	undelivered        clientrule.Undelivered
}

func newConn(b *Broker, nc net.Conn, guard Guard) *conn {
	c := &conn{b: b, wire: newWire(nc), guard: guard}
	c.supervisor, _ = guard.(brokerconn.Supervisor)
	c.wire.blockingReads = guard != nil
	s := c.settings()
	c.id = s.ID
	c.idleTimeout = s.IdleTimeout
	c.linkCapacity = s.LinkCapacity
	c.e = amqp.NewConn(connConfig(b.opts.Name, &s), frameHandler{c})
	return c
}

// run reads the connection until it ends. It then releases its sessions and its account, notifies
// the guard, and waits for the last writes. An *amqp.Error from the read is sent in a close frame.
// It returns nil after an orderly close, EOF, or a close by the supervisor.
func (c *conn) run() error {
	err := c.wire.read(c.input)
	k, y := c.b.lockYielding()
	var e *amqp.Error
	if errors.As(err, &e) {
		c.markDirty(k)
		c.e.Close(e)
	}
	c.ended = true
	c.e.Sessions(func(s *amqp.Session) { s.Owner.(*session).cleanUp(k, y, false) })
	delete(k.conns, c)
	if k.uplink == c {
		k.uplink = nil
	}
	k.quotas.Close(&c.account)
	if c.guard != nil {
		c.guard.Leave()
	}
	switch {
	case c.closedBySupervisor:
		err = nil
	case c.timedOut:
		err = errIdleTimeout
	}
	k.unlock()
	c.wire.nc.SetDeadline(time.Now().Add(closeTimeout))
	c.writers.Wait()                     // the deadline bounds the last writes
	if e != nil && c.supervisor != nil { // unread frames would reset the connection before the client has read the error
		socket.Dismiss(c.wire.nc)
	}
	if err == errClosedByPeer || errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

var errIdleTimeout = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: "no frame was received within the idle timeout"}

// errClosedByPeer stops the read loop after the peer's close frame.
var errClosedByPeer = errors.New("closed")

// inputChunk is roughly how many bytes of a read are processed before the broker's lock is released
// for other goroutines.
const inputChunk = 32 << 10

// input processes the complete frames of one read, in chunks, and returns the bytes consumed.
func (c *conn) input(b []byte) (n int, err error) {
	for err == nil {
		end := min(len(b), n+inputChunk)
		used, e := c.processFrames(b[n:end])
		if used == 0 && e == nil && end < len(b) { // the next frame is larger than a chunk
			used, e = c.processFrames(b[n:])
		}
		if n, err = n+used, e; used == 0 {
			break
		}
	}
	return n, err
}

// processFrames takes the broker's lock, passes b to the AMQP engine, and returns the bytes
// consumed. The error is errClosedByPeer after the peer's close frame, and net.ErrClosed if the
// connection has ended.
func (c *conn) processFrames(b []byte) (n int, err error) {
	k := c.b.lock()
	defer k.unlock()
	c.lastReadTick = k.ticks
	if c.ended {
		return 0, net.ErrClosed
	}
	c.reading = true
	n, err = c.e.Input(b)
	c.reading = false
	c.heardAt = k.elapsed
	if err == nil && c.e.CloseReceived() {
		err = errClosedByPeer
	}
	return n, err
}

// close sends a close frame with e, and sets a deadline so that the connection ends even if the
// peer does not answer.
func (c *conn) close(k *core, e *amqp.Error) {
	if c.ended {
		return
	}
	if !c.hasDeadline {
		c.hasDeadline = true
		c.markDirty(k)
		c.wire.nc.SetDeadline(time.Now().Add(closeTimeout))
	}
	c.e.Close(e)
}

// abort ends the connection without a close frame, by letting its deadline expire.
func (c *conn) abort() { c.wire.nc.SetDeadline(time.Now()) }

// keepAlive closes a connection that has exceeded its idle timeout, and sends a heartbeat if the
// peer needs one.
func (c *conn) keepAlive(k *core) {
	if c.idleTimeout > 0 && c.e.OpenSent() && !c.e.CloseSent() && time.Duration(k.ticks-c.lastReadTick)*tickInterval > c.idleTimeout {
		c.timedOut = true
		c.close(k, errIdleTimeout)
	}
	if c.peerIdleTimeout > 0 && (k.ticks-c.lastWriteTick+2)*tickInterval.Milliseconds() >= c.peerIdleTimeout/2 {
		c.markDirty(k)
		c.e.Heartbeat()
	}
}
