// Package client is a frame-level AMQP 1.0 client for tests, with the frames that common libraries send for queues, topics,
// transactions and management. A wait that does not succeed fails the test.
package client

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
)

const (
	MaxFrameSize      = 16384
	heartbeatInterval = 500 * time.Millisecond
)

// A Conn is a connection of the frame-level test client. The client sends only the frames that a test asks for, and
// heartbeats. Like Proton, it does not answer a flow with echo.
//
// A background reader records what the peer sends. The methods of a conn and of its sessions, links and deliveries
// belong to the goroutine of the test, and fail that test when a wait does not succeed.
type Conn struct {
	T         testing.TB
	Socket    net.Conn
	Container string

	mu           sync.Mutex // guards the fields below and all sessions, links and deliveries
	changed      *sync.Cond // signalled on every change of state
	output       []byte     // frames that the writer has not sent yet
	corked       bool       // the writer holds the output back
	AnswersBegin bool       // see AsProton
	IgnoresBegin bool
	Barriers     int  // such sessions so far
	Silent       bool // no heartbeats
	Patience     time.Duration
	Excused      func() bool             // if set, a wait gets more patience as long as it returns true
	OnWrite      func(amqp.Performative) // if set, it sees each frame except heartbeats
	sessions     []*Session              // by local channel
	remote       map[uint16]*Session     // by the peer's channel
	PeerOpen     *amqp.Open
	PeerClose    *amqp.Close
	Err          error // why the reader stopped
	violations   []string
}

// An Owner is a testing.TB that sets up each of its connections before it opens.
type Owner interface{ Adopt(*Conn) }

// A Dialer is a testing.TB whose clients use another network than the loopback interface.
type Dialer interface {
	Dial(port int) (net.Conn, error)
}

// dialSocket connects to a port in the test's network.
func dialSocket(t testing.TB, port int) (net.Conn, error) {
	if d, ok := t.(Dialer); ok {
		return d.Dial(port)
	}
	return net.DialTimeout("tcp", fmt.Sprint("127.0.0.1:", port), Patience)
}

var Connections atomic.Int64

// Dial opens a connection without SASL to a local port. The connection is cut when the test ends.
func Dial(t testing.TB, port int) *Conn {
	t.Helper()
	return DialAs(t, port, fmt.Sprint("client-", Connections.Add(1)))
}

// DialAs is dial with a container id, which JMS calls the client id.
func DialAs(t testing.TB, port int, container string, options ...func(*amqp.Open)) *Conn {
	t.Helper()
	socket, err := dialSocket(t, port)
	if err != nil {
		t.Fatal(err)
	}
	return OpenConn(t, socket, container, options...)
}

// QpidJMS is the container id of a client that also states it as its product.
const QpidJMS = "QpidJMS"

// AsQpidJMS states that library as the client's product.
func AsQpidJMS(o *amqp.Open) {
	o.Properties = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: QpidJMS}})
}

// AsProton makes the client look like Proton, and answer a session that the peer begins and ends as that library does.
func AsProton(o *amqp.Open) {
	o.ChannelMax = amqp.Some[uint16](protonChannelMax)
	if bytes.Equal(o.Properties, ownProduct) {
		o.Properties = nil
	}
}

const protonChannelMax = 32767

// AsUnknown makes the client look like a library that the router does not recognize.
func AsUnknown(o *amqp.Open) { o.Properties = nil }

// ownProduct makes the client one of our own programs, which get every outcome as it is (RT F54a).
var ownProduct = amqp.Raw(amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("product"), Value: "qdrouter client"}}))

// barrierChannel is the channel of that answer.
const barrierChannel = 1000

// OpenConn opens a connection on a socket. The options may change its open frame.
func OpenConn(t testing.TB, socket net.Conn, container string, options ...func(*amqp.Open)) *Conn {
	t.Helper()
	c := &Conn{T: t, Socket: socket, Container: container, Patience: Patience, remote: map[uint16]*Session{}}
	c.changed = sync.NewCond(&c.mu)
	if a, ok := t.(Owner); ok {
		a.Adopt(c)
	}
	c.output = append(c.output, amqp.HeaderAMQP[:]...)
	open := &amqp.Open{
		ContainerID: c.Container, MaxFrameSize: amqp.Some[uint32](MaxFrameSize), Properties: ownProduct,
		DesiredCapabilities: Symbols("DELAYED_DELIVERY", "SHARED-SUBS"), // as Qpid JMS does
	}
	if container == QpidJMS {
		AsQpidJMS(open)
	}
	for _, option := range options {
		option(open)
	}
	c.AnswersBegin = open.ChannelMax.V == protonChannelMax
	c.Write(0, open)

	var running sync.WaitGroup
	stopped := make(chan struct{})
	running.Go(func() {
		defer close(stopped)
		err := c.readFrames()
		c.Do(func() { c.Err = err })
	})
	running.Go(c.writeFrames)
	running.Go(func() { c.sendHeartbeats(stopped) })
	t.Cleanup(func() {
		c.Cut()
		running.Wait()
		for _, v := range c.violations {
			t.Errorf("protocol violation by the peer: %s", v)
		}
	})
	c.Await("the peer's open", func() bool { return c.PeerOpen != nil })
	return c
}

// Do runs f with the lock held and wakes all waiters.
func (c *Conn) Do(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
	c.changed.Broadcast()
}

// Locked returns the result of f, which reads the state of c.
func Locked[T any](c *Conn, f func() T) T {
	c.mu.Lock()
	defer c.mu.Unlock()
	return f()
}

// Wait blocks until done returns true. It returns an error at the deadline or when the connection ends first.
// The lock is held while done runs.
func (c *Conn) Wait(done func() bool) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	expired := false
	timer := time.AfterFunc(c.Patience, func() { c.Do(func() { expired = true }) })
	defer timer.Stop()
	for !done() {
		switch {
		case c.PeerClose != nil:
			return fmt.Errorf("the peer closed the connection with error %v", c.PeerClose.Error)
		case c.Err != nil:
			return fmt.Errorf("the connection ended: %w", c.Err)
		case expired && c.Excused != nil && c.Excused():
			expired = false
			timer.Reset(c.Patience)
		case expired:
			return fmt.Errorf("timed out after %v", c.Patience)
		}
		c.changed.Wait()
	}
	return nil
}

// Await is wait for a condition that must come true.
func (c *Conn) Await(what string, done func() bool) {
	c.T.Helper()
	if err := c.Wait(done); err != nil {
		c.T.Fatalf("waiting for %s: %v", what, err)
	}
}

// Batch sends all frames that f produces in one write, so that the peer reads them together. f must not wait.
func (c *Conn) Batch(f func()) {
	c.Do(func() { c.corked = true })
	defer c.Do(func() { c.corked = false })
	f()
}

// Close closes the connection in good order.
func (c *Conn) Close() {
	c.T.Helper()
	c.Do(func() {
		c.Write(0, &amqp.Close{})
		c.Silent = true
	})
	c.Await("the peer's close", func() bool { return c.PeerClose != nil })
	c.Cut()
}

// Cut closes the socket without a close frame.
func (c *Conn) Cut() { c.Socket.Close() }

// Write queues a frame. The caller holds the lock.
func (c *Conn) Write(channel uint16, p amqp.Performative) {
	c.output = amqp.AppendFrame(c.output, amqp.FrameAMQP, channel, p)
	c.noteWrite(p)
}

func (c *Conn) noteWrite(p amqp.Performative) {
	if c.OnWrite != nil && p != nil {
		c.OnWrite(p)
	}
}

func (c *Conn) writeFrames() {
	for {
		c.mu.Lock()
		for c.corked || (c.Err == nil && len(c.output) == 0) {
			c.changed.Wait()
		}
		output, ended := c.output, c.Err != nil
		c.output = nil
		c.mu.Unlock()
		_, err := c.Socket.Write(output)
		if ended { // the peer may have closed only its own direction
			c.Cut()
		}
		if ended || err != nil {
			return // The reader reports the failure.
		}
	}
}

func (c *Conn) sendHeartbeats(stopped <-chan struct{}) {
	ticker := time.NewTicker(heartbeatInterval)
	defer ticker.Stop()
	for {
		select {
		case <-stopped:
			return
		case <-ticker.C:
			c.Do(func() {
				if !c.Silent {
					c.Write(0, nil)
				}
			})
		}
	}
}

func (c *Conn) readFrames() error {
	in := bufio.NewReader(c.Socket)
	var protocol amqp.ProtocolHeader
	if _, err := io.ReadFull(in, protocol[:]); err != nil {
		return err
	}
	if protocol != amqp.HeaderAMQP {
		return fmt.Errorf("unexpected protocol header %q", protocol[:])
	}
	for {
		start, err := in.Peek(amqp.FrameHeaderSize)
		if err != nil {
			return err
		}
		header, _, err := amqp.ParseFrameHeader(start, MaxFrameSize)
		if err != nil {
			return fmt.Errorf("frame of %d bytes: %w", binary.BigEndian.Uint32(start), err)
		}
		frame := make([]byte, header.Size) // Decoded values point into it, so it is not reused.
		if _, err := io.ReadFull(in, frame); err != nil {
			return err
		}
		body := frame[4*int(header.DataOffset):]
		if len(body) == 0 {
			continue
		}
		p, n, err := amqp.DecodePerformative(body)
		if err != nil {
			return err
		}
		c.Do(func() {
			if err := c.handle(header.Channel, p, body[n:]); err != nil {
				c.violations = append(c.violations, err.Error())
			}
		})
	}
}

// handle records a frame of the peer. An error is a protocol violation.
func (c *Conn) handle(channel uint16, p amqp.Performative, payload []byte) error {
	switch p := p.(type) {
	case *amqp.Open:
		c.PeerOpen = p
	case *amqp.Close:
		c.PeerClose = p
	case *amqp.Begin:
		if !p.RemoteChannel.Set && c.IgnoresBegin {
			return nil
		}
		if !p.RemoteChannel.Set && c.AnswersBegin {
			c.Barriers++
			c.remote[channel] = &Session{Conn: c, Channel: barrierChannel}
			c.Write(barrierChannel, &amqp.Begin{RemoteChannel: amqp.Some(channel)})
			return nil
		}
		if !p.RemoteChannel.Set || int(p.RemoteChannel.V) >= len(c.sessions) {
			return errors.New("a begin that answers no session")
		}
		s := c.sessions[p.RemoteChannel.V]
		c.remote[channel] = s
		s.begun, s.nextIncoming, s.outgoingLimit = true, p.NextOutgoingID, p.IncomingWindow
	default:
		s := c.remote[channel]
		if s == nil {
			return fmt.Errorf("%T on unknown channel %d", p, channel)
		}
		return s.handle(p, payload)
	}
	return nil
}

// FallSilent stops the heartbeats, as a lost network path does.
func (c *Conn) FallSilent() { c.Do(func() { c.Silent = true }) }

// Patience is the deadline of a wait for something that must happen.
const Patience = 30 * time.Second
