package main

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net"
	"strconv"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/testkit/rawpeer"
)

// A client is a connection with one session, used by one goroutine. It reads only while it waits for something, and writes what it has to
// send just before that.
type client struct {
	conn     net.Conn
	in       *bufio.Reader
	out      []byte
	byName   map[string]*link
	byHandle map[uint32]*link // by the server's handle
	free     []uint32         // handles of detached links
	outcomes map[uint32]amqp.Raw

	handles, nextIncoming, nextOutgoing uint32
	begun, closing, closed              bool
}

// A link is a sender or receiver of a client.
type link struct {
	*client
	name         string
	handle       uint32
	role         amqp.Role
	answer       *amqp.Attach
	count, limit uint32 // the delivery-count, and its value when the credit is used up
	inbox        []delivery
	detaching    bool
}

type delivery struct {
	id      uint32
	payload []byte
}

const window = 1 << 30

var lastName atomic.Int64

func newName() string { return "app" + strconv.FormatInt(lastName.Add(1), 10) }

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

// connect logs in with SASL ANONYMOUS, and begins the session.
func connect(at string) *client {
	conn, err := net.Dial("tcp", at)
	check(err)
	check(conn.SetDeadline(time.Now().Add(*deadline)))
	c := &client{conn: conn, in: bufio.NewReaderSize(conn, 1<<16), byName: map[string]*link{}, byHandle: map[uint32]*link{}, outcomes: map[uint32]amqp.Raw{}}
	c.exchangeHeaders(amqp.HeaderSASL)
	c.read() // the mechanisms
	c.out = amqp.AppendFrame(c.out, amqp.FrameSASL, 0, &amqp.SASLInit{Mechanism: "ANONYMOUS"})
	c.read() // the outcome; after a refusal, the next step fails
	c.exchangeHeaders(amqp.HeaderAMQP)
	c.put(&amqp.Open{ContainerID: newName()})
	c.put(&amqp.Begin{IncomingWindow: window, OutgoingWindow: window})
	c.until(func() bool { return c.begun })
	return c
}

func (c *client) exchangeHeaders(h amqp.ProtocolHeader) {
	c.out = append(c.out, h[:]...)
	c.flush()
	_, err := io.ReadFull(c.in, h[:])
	check(err)
}

func (c *client) put(p amqp.Performative) { c.out = amqp.AppendFrame(c.out, amqp.FrameAMQP, 0, p) }

func (c *client) flush() {
	if len(c.out) > 0 {
		_, err := c.conn.Write(c.out)
		check(err)
		c.out = c.out[:0]
	}
}

func (c *client) until(done func() bool) {
	for !done() {
		c.handle(c.read())
	}
}

func (c *client) read() rawpeer.Frame {
	if c.in.Buffered() == 0 {
		c.flush()
	}
	f, err := rawpeer.ReadFrame(c.in)
	check(err)
	return f
}

func (c *client) handle(f rawpeer.Frame) {
	switch p := f.Body.(type) {
	case *amqp.Begin:
		c.begun, c.nextIncoming = true, p.NextOutgoingID
	case *amqp.Attach:
		l := c.byName[p.Name]
		l.answer, c.byHandle[p.Handle] = p, l
		if l.role == amqp.RoleReceiver {
			l.count = p.InitialDeliveryCount.V
		}
	case *amqp.Flow:
		if l := c.byHandle[p.Handle.V]; p.Handle.Set && l.role == amqp.RoleSender {
			l.limit = p.DeliveryCount.V + p.LinkCredit.V
		} else if p.Handle.Set {
			l.count = p.DeliveryCount.V
		}
	case *amqp.Transfer: // the messages fit in one frame
		l := c.byHandle[p.Handle]
		c.nextIncoming++
		l.count++
		l.inbox = append(l.inbox, delivery{p.DeliveryID.V, f.Payload})
	case *amqp.Disposition:
		for id := p.First; p.Role == amqp.RoleReceiver && id <= p.Last.Or(p.First); id++ {
			c.outcomes[id] = p.State
		}
	case *amqp.Detach:
		l := c.byHandle[p.Handle]
		if p.Error != nil || !l.detaching {
			log.Fatalf("the server has detached a link: %v", p.Error)
		}
		delete(c.byName, l.name)
	case *amqp.End:
		log.Fatalf("the server has ended the session: %v", p.Error)
	case *amqp.Close:
		if c.closed = true; p.Error != nil || !c.closing {
			log.Fatalf("the server has closed the connection: %v", p.Error)
		}
	}
}

func (c *client) close() {
	c.closing = true
	c.put(&amqp.Close{})
	c.until(func() bool { return c.closed })
	check(c.conn.Close())
}

// attach fills in the rest of an attach, sends it, and waits for the answer.
func (c *client) attach(a *amqp.Attach) *link {
	l := &link{client: c, name: newName(), handle: c.handles, role: a.Role}
	if last := len(c.free) - 1; last >= 0 {
		l.handle, c.free = c.free[last], c.free[:last]
	} else {
		c.handles++
	}
	if a.Name, a.Handle = l.name, l.handle; a.Role == amqp.RoleSender {
		a.Source, a.InitialDeliveryCount = &amqp.Source{}, amqp.Some[uint32](0)
	} else {
		a.Target = &amqp.Target{}
	}
	c.byName[l.name] = l
	c.put(a)
	c.until(func() bool {
		return l.answer != nil && (a.Role == amqp.RoleReceiver || a.Target == nil || l.answer.Target != nil)
	}) // a refusal continues with a detach
	return l
}

func (c *client) sender(address string) *link {
	return c.attach(&amqp.Attach{Target: &amqp.Target{Address: amqp.Some(address)}})
}

func (c *client) receiver(address string) *link {
	return c.attach(&amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(address)}})
}

func (l *link) detach() {
	l.detaching = true
	l.put(&amqp.Detach{Handle: l.handle, Closed: true})
	l.until(func() bool { return l.byName[l.name] == nil })
	l.free = append(l.free, l.handle)
}

// send waits for credit, sends a message with the given state, and returns its delivery id.
func (l *link) send(payload []byte, state amqp.Raw) uint32 {
	l.until(func() bool { return l.limit > l.count })
	id := l.nextOutgoing
	t := amqp.Transfer{Handle: l.handle, DeliveryID: amqp.Some(id), DeliveryTag: fmt.Append(nil, id), MessageFormat: amqp.Some[uint32](0), State: state}
	l.out = amqp.AppendTransferFrame(l.out, 0, &t, payload)
	l.nextOutgoing++
	l.count++
	return id
}

// outcome waits for the outcome of a delivery.
func (c *client) outcome(id uint32) amqp.Raw {
	c.until(func() bool { return c.outcomes[id] != nil })
	state := c.outcomes[id]
	delete(c.outcomes, id)
	return state
}

// accepted waits until a delivery is accepted, also within a transaction.
func (c *client) accepted(id uint32) {
	state := c.outcome(id)
	if code, _ := amqp.StateCode(state); code == amqp.CodeTransactionalState {
		_, state = queuelink.ParseState(state)
	}
	if code, _ := amqp.StateCode(state); code != amqp.CodeAccepted {
		log.Fatalf("a message is %s", rawpeer.StateText(state))
	}
}

func (l *link) grant(credit uint32, drain bool) {
	l.limit = l.count + credit
	l.put(&amqp.Flow{NextIncomingID: amqp.Some(l.nextIncoming), IncomingWindow: window, NextOutgoingID: l.nextOutgoing, OutgoingWindow: window,
		Handle: amqp.Some(l.handle), DeliveryCount: amqp.Some(l.count), LinkCredit: amqp.Some(credit), Drain: drain})
}

// receive waits for a message, and settles it with the given state.
func (l *link) receive(state amqp.Raw) []byte {
	l.until(func() bool { return len(l.inbox) > 0 })
	d := l.inbox[0]
	l.inbox = l.inbox[1:]
	l.put(&amqp.Disposition{Role: amqp.RoleReceiver, First: d.id, Settled: true, State: state})
	return d.payload
}
