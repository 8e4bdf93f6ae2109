package queues

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"qdrouter/amqp"
)

// An oddClient does valid things in a random order, and never waits for an answer. Its methods, except step and unanswered, run with
// the connection's lock held.
type oddClient struct {
	random         *rand.Rand
	session        *session
	queues, topics []string
	mustPoll       func(*link) bool // if set, it says which receivers get credit only with a drain

	control           *link
	declare           *delivery // of the open transaction
	closing, draining map[*link]bool
	sent              []*delivery
}

func newOddClient(random *rand.Rand, s *session, queues, topics []string) *oddClient {
	return &oddClient{random: random, session: s, queues: queues, topics: topics, closing: map[*link]bool{}, draining: map[*link]bool{}}
}

func (c *oddClient) anyAddress() string { return pick(c.random, slices.Concat(c.queues, c.topics)...) }

// expectConnected fails the test if the connection has ended.
func (c *oddClient) expectConnected() {
	conn := c.session.conn
	conn.await("the connection's next use", func() bool { return conn.peerClose == nil && conn.err == nil })
}

// step sends a few frames.
func (c *oddClient) step() {
	c.expectConnected()
	c.session.conn.do(func() {
		var live []*link
		for _, l := range c.session.links {
			if l.peerDetach != nil && !c.closing[l] {
				c.detach(l, l.peerDetach.Closed)
			}
			if l.answer != nil && !c.closing[l] && l != c.control && !l.refused() {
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
			l := pick(c.random, live...)
			c.detach(l, chance(c.random, 2))
			if chance(c.random, 3) {
				c.settleSome(l)
			}
		default:
			c.use(pick(c.random, live...))
		}
	})
}

func (c *oddClient) attach(address string, a *amqp.Attach) *link {
	inUse := func(l *link) bool { return l.name == a.Name && !(c.closing[l] && l.peerDetach != nil) }
	if slices.ContainsFunc(c.session.links, inUse) {
		return nil
	}
	l := c.session.sendAttach(address, a)
	l.revoked = true
	return l
}

func (c *oddClient) detach(l *link, closed bool) {
	c.closing[l] = true
	l.conn.write(l.session.channel, &amqp.Detach{Handle: l.handle, Closed: closed})
}

func (c *oddClient) attachSender() {
	a, address := senderAttach(), c.anyAddress()
	switch c.random.IntN(6) {
	case 0:
		a.Target.Dynamic = true
		a.Target.Capabilities = symbols("temporary-queue")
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
		pick(c.random, subscriber, durableSubscriber("own"), sharedSubscriber("all", true), sharedSubscriber("some", false))(a)
	} else if chance(c.random, 4) {
		browsing(a)
	}
	if chance(c.random, 3) {
		withSelector(pick(c.random, "n = 1", "n > 0", "n = = 1"))(a)
	}
	c.attach(address, a)
}

// transaction returns the open transaction, or nil.
func (c *oddClient) transaction() *txn {
	if c.declare == nil || parseOutcome(c.declare.peerState).code != amqp.CodeDeclared {
		return nil
	}
	return &txn{id: parseOutcome(c.declare.peerState).txnID}
}

func (c *oddClient) advanceTransaction() {
	switch x := c.transaction(); {
	case c.control == nil || c.closing[c.control]:
		a := senderAttach()
		a.Target = nil
		a.Coordinator = &amqp.Coordinator{}
		c.control = c.attach("the coordinator", a)
		c.declare = nil
	case c.declare == nil:
		c.declare = c.send(c.control, command(amqp.CodeDeclare), nil)
	case x == nil || chance(c.random, 2):
	case chance(c.random, 10):
		c.detach(c.control, true)
	case c.send(c.control, command(amqp.CodeDischarge, x.id, chance(c.random, 3)), nil) != nil:
		c.declare = nil
	}
}

// send sends a message of one frame if the link can, and otherwise returns nil.
func (c *oddClient) send(l *link, m *amqp.Message, state amqp.Raw) *delivery {
	d := &delivery{link: l, payload: m.Append(nil), state: state}
	if l.answer == nil || c.closing[l] || !d.tryWriteTransfer(&amqp.Transfer{}, d.payload) {
		return nil
	}
	c.sent = append(c.sent, d)
	return d
}

// chooseTransaction returns the open transaction half of the time, and otherwise nil.
func (c *oddClient) chooseTransaction() *txn {
	if chance(c.random, 2) {
		return nil
	}
	return c.transaction()
}

// use sends messages, or settles some and changes the credit.
func (c *oddClient) use(l *link) {
	if l.role == amqp.RoleReceiver {
		c.settleSome(l)
		if !c.draining[l] || l.credit() == 0 {
			c.draining[l] = chance(c.random, 4) || (c.mustPoll != nil && c.mustPoll(l))
			l.writeFlow(c.random.IntN(10), c.draining[l])
		}
		return
	}
	var state amqp.Raw
	if x := c.chooseTransaction(); x != nil {
		state = x.state(nil)
	}
	for range 1 + c.random.IntN(4) {
		m := number(c.random.IntN(3))
		m.Body = fmt.Sprint(l.conn.container, "/", len(c.sent))
		if l.answer.Target.Address.V == "" {
			m = addressed(m, c.anyAddress())
		}
		c.send(l, m, state)
	}
}

// settleSome gives outcomes to a receiver's oldest deliveries. One that stays unsettled in a transaction may get another later.
func (c *oddClient) settleSome(l *link) {
	x := c.chooseTransaction()
	for len(l.inbox) > 0 && !chance(c.random, 8) {
		state := pick(c.random, amqp.StateAccepted, amqp.StateAccepted, amqp.StateReleased, stateFailed, stateRejected, stateUndeliverable)
		settled := x == nil || chance(c.random, 2)
		if x != nil {
			state = x.state(state)
		}
		if d := l.inbox[0]; !d.peerSettled {
			d.writeDisposition(state, settled)
		}
		if settled || chance(c.random, 2) {
			l.inbox = l.inbox[1:]
		}
	}
}

// unanswered returns the client's requests that have no answer so far.
func (c *oddClient) unanswered() (requests []string) {
	c.expectConnected()
	s := c.session
	add := func(l *link, what string) {
		requests = append(requests, fmt.Sprintf("%s %s for %q: %s", l.role, l.name, l.address, what))
	}
	s.conn.do(func() {
		for _, l := range s.links {
			switch {
			case s.peerEnd != nil:
				add(l, fmt.Sprintf("the session ended with error %v", s.peerEnd.Error))
			case l.answer == nil:
				add(l, "the attach has no answer")
			case l.peerDetach != nil:
			case c.closing[l]:
				add(l, "the detach has no answer")
			case c.draining[l] && l.credit() > 0:
				add(l, "the drain has not ended")
			case l.role == amqp.RoleSender && l.credit() == 0 && (l.answer.Target == nil || !l.answer.Target.Dynamic):
				add(l, "it has no credit")
			}
		}
		for _, d := range c.sent {
			if !d.answered() && d.link.peerDetach == nil {
				add(d.link, fmt.Sprintf("delivery %d has no outcome", d.id))
			}
		}
	})
	return requests
}
