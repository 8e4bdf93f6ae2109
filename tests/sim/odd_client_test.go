package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// An oddClient does valid things in a random order, and never waits for an answer. Its methods, except step and unanswered, run with
// the connection's lock held.
type oddClient struct {
	random         *rand.Rand
	session        *Session
	queues, topics []string
	mustPoll       func(*Link) bool // if set, it says which receivers get credit only with a drain

	control           *Link
	declare           *Delivery // of the open transaction
	closing, draining map[*Link]bool
	sent              []*Delivery
}

func newOddClient(random *rand.Rand, s *Session, queues, topics []string) *oddClient {
	return &oddClient{random: random, session: s, queues: queues, topics: topics, closing: map[*Link]bool{}, draining: map[*Link]bool{}}
}

func (c *oddClient) anyAddress() string { return Pick(c.random, slices.Concat(c.queues, c.topics)...) }

// expectConnected fails the test if the connection has ended.
func (c *oddClient) expectConnected() {
	conn := c.session.Conn
	conn.Await("the connection's next use", func() bool { return conn.PeerClose == nil && conn.Err == nil })
}

// step sends a few frames.
func (c *oddClient) step() {
	c.expectConnected()
	c.session.Conn.Do(func() {
		var live []*Link
		for _, l := range c.session.Links {
			if l.PeerDetach != nil && !c.closing[l] {
				c.detach(l, l.PeerDetach.Closed)
			}
			if l.Answer != nil && !c.closing[l] && l != c.control && !l.Refused() {
				live = append(live, l)
			}
		}
		switch choice := c.random.IntN(20); {
		case choice < 2 && len(live) < 8:
			c.attachSender()
		case choice < 4 && len(live) < 8:
			c.attachReceiver()
		case choice < 7:
			c.advanceTransaction()
		case len(live) == 0:
		case choice == 7:
			l := Pick(c.random, live...)
			c.detach(l, Chance(c.random, 2))
			if Chance(c.random, 3) {
				c.settleSome(l)
			}
		default:
			c.use(Pick(c.random, live...))
		}
	})
}

func (c *oddClient) attach(address string, a *amqp.Attach) *Link {
	inUse := func(l *Link) bool { return l.Name == a.Name && !(c.closing[l] && l.PeerDetach != nil) }
	if slices.ContainsFunc(c.session.Links, inUse) {
		return nil
	}
	l := c.session.SendAttach(address, a)
	l.Revoked = true
	return l
}

func (c *oddClient) detach(l *Link, closed bool) {
	c.closing[l] = true
	l.Conn.Write(l.Session.Channel, &amqp.Detach{Handle: l.Handle, Closed: closed})
}

func (c *oddClient) attachSender() {
	a, address := SenderAttach(), c.anyAddress()
	switch c.random.IntN(6) {
	case 0:
		a.Target.Dynamic = true
		a.Target.Capabilities = Symbols("temporary-queue")
	case 1, 2: // anonymous
	default:
		a.Target.Address = amqp.Some(address)
	}
	c.attach(address, a)
}

func (c *oddClient) attachReceiver() {
	address := c.anyAddress()
	a := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(address)}, Target: &amqp.Target{}}
	if slices.Contains(c.topics, address) {
		Pick(c.random, Subscriber, DurableSubscriber("own"), SharedSubscriber("all", true), SharedSubscriber("some", false))(a)
	} else if Chance(c.random, 4) {
		Browsing(a)
	}
	if Chance(c.random, 3) {
		WithSelector(Pick(c.random, "n = 1", "n > 0", "n = = 1"))(a)
	}
	c.attach(address, a)
}

// transaction returns the open transaction, or nil.
func (c *oddClient) transaction() *Txn {
	if c.declare == nil || ParseOutcome(c.declare.PeerState).Code != amqp.CodeDeclared {
		return nil
	}
	return &Txn{ID: ParseOutcome(c.declare.PeerState).TxnID}
}

func (c *oddClient) advanceTransaction() {
	switch x := c.transaction(); {
	case c.control == nil || c.closing[c.control]:
		a := SenderAttach()
		a.Target = nil
		a.Coordinator = &amqp.Coordinator{}
		c.control = c.attach("the coordinator", a)
		c.declare = nil
	case c.declare == nil:
		c.declare = c.send(c.control, Command(amqp.CodeDeclare), nil)
	case x == nil || Chance(c.random, 2):
	case Chance(c.random, 10):
		c.detach(c.control, true)
	case c.send(c.control, Command(amqp.CodeDischarge, x.ID, Chance(c.random, 3)), nil) != nil:
		c.declare = nil
	}
}

// send sends a message of one frame if the link can, and otherwise returns nil.
func (c *oddClient) send(l *Link, m *amqp.Message, state amqp.Raw) *Delivery {
	d := &Delivery{Link: l, Payload: m.Append(nil), State: state}
	if l.Answer == nil || c.closing[l] || !d.TryWriteTransfer(&amqp.Transfer{}, d.Payload) {
		return nil
	}
	c.sent = append(c.sent, d)
	return d
}

// chooseTransaction returns the open transaction half of the time, and otherwise nil.
func (c *oddClient) chooseTransaction() *Txn {
	if Chance(c.random, 2) {
		return nil
	}
	return c.transaction()
}

// use sends messages, or settles some and changes the credit.
func (c *oddClient) use(l *Link) {
	if l.Role == amqp.RoleReceiver {
		c.settleSome(l)
		if !c.draining[l] || l.Credit() == 0 {
			c.draining[l] = Chance(c.random, 4) || (c.mustPoll != nil && c.mustPoll(l))
			l.WriteFlow(c.random.IntN(10), c.draining[l])
		}
		return
	}
	var state amqp.Raw
	if x := c.chooseTransaction(); x != nil {
		state = x.State(nil)
	}
	for range 1 + c.random.IntN(4) {
		m := Number(c.random.IntN(3))
		m.Body = fmt.Sprint(l.Conn.Container, "/", len(c.sent))
		if l.Answer.Target.Address.V == "" {
			m = Addressed(m, c.anyAddress())
		}
		c.send(l, m, state)
	}
}

// settleSome gives outcomes to a receiver's oldest deliveries. One that stays unsettled in a transaction may get another later.
func (c *oddClient) settleSome(l *Link) {
	x := c.chooseTransaction()
	for len(l.Inbox) > 0 && !Chance(c.random, 8) {
		state := Pick(c.random, amqp.StateAccepted, amqp.StateAccepted, amqp.StateReleased, StateFailed, StateRejected, StateUndeliverable)
		settled := x == nil || Chance(c.random, 2)
		if x != nil {
			state = x.State(state)
		}
		if d := l.Inbox[0]; !d.PeerSettled {
			d.WriteDisposition(state, settled)
		}
		if settled || Chance(c.random, 2) {
			l.Inbox = l.Inbox[1:]
		}
	}
}

// unanswered returns the client's requests that have no answer so far.
func (c *oddClient) unanswered() (requests []string) {
	c.expectConnected()
	s := c.session
	add := func(l *Link, what string) {
		requests = append(requests, fmt.Sprintf("%s %s for %q: %s", l.Role, l.Name, l.Address, what))
	}
	s.Conn.Do(func() {
		for _, l := range s.Links {
			switch {
			case s.PeerEnd != nil:
				add(l, fmt.Sprintf("the session ended with error %v", s.PeerEnd.Error))
			case l.Answer == nil:
				add(l, "the attach has no answer")
			case l.PeerDetach != nil:
			case c.closing[l]:
				add(l, "the detach has no answer")
			case c.draining[l] && l.Credit() > 0:
				add(l, "the drain has not ended")
			case l.Role == amqp.RoleSender && l.Credit() == 0 && (l.Answer.Target == nil || !l.Answer.Target.Dynamic):
				add(l, "it has no credit")
			}
		}
		for _, d := range c.sent {
			if !d.Answered() && d.Link.PeerDetach == nil {
				add(d.Link, fmt.Sprintf("delivery %d has no outcome", d.ID))
			}
		}
	})
	return requests
}
