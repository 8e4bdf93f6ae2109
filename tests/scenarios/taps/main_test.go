// Package taps tests qdstat --tap (MG 4.15).
package taps

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/tap"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

func TestMain(m *testing.M) { Main(m) }

// A network has the senders at one router, and the consumers at the same or another.
type network struct {
	*Simulation
	senders, consumers, operator *Router
}

// forNetworks runs a test at one router, and with edge routers around a hub that has the sections.
func forNetworks(t *testing.T, sections []string, test func(*network)) {
	t.Parallel()
	Simulated(t, "one router", func(t *Simulation) {
		r := Interior(t, "H", sections...)
		Start(r)
		test(&network{t, r, r, r})
	})
	Simulated(t, "three routers", func(t *Simulation) {
		hub := Interior(t, "H", sections...)
		a, b := Edge(t, "A", multicast).Join(hub), Edge(t, "B", multicast).Join(hub)
		Start(hub, a, b)
		time.Sleep(5 * time.Second)
		test(&network{t, a, b, a})
	})
}

// multicast is a section of every router.
var multicast = Section("address", Attributes{"prefix": "news", "distribution": "multicast"})

var plain = []string{multicast}

func (n *network) tap(what tap.Selection) *Tap { return n.Tap(n.operator.Clients, what, TapOptions{}) }

func (n *network) session(at *Router, container string) *Session {
	return DialAs(n.Simulation, at.Clients, container).Session()
}

// consumer attaches a receiver with much credit, and waits until senders can reach it.
func (n *network) consumer(container, address string, options ...LinkOption) *Receiver {
	r := n.session(n.consumers, container).Receiver(address, options...)
	r.Grant(100)
	time.Sleep(2 * time.Second)
	return r
}

func (n *network) sender(container, address string) *Sender {
	return n.session(n.senders, container).Sender(Named, address)
}

func message(id, correlationID any, replyTo string) *amqp.Message {
	m := Text("text")
	m.Properties = &amqp.Properties{MessageID: id, CorrelationID: correlationID}
	if replyTo != "" {
		m.Properties.ReplyTo = amqp.Some(replyTo)
	}
	return m
}

// deliver sends a message, lets the consumer settle it, and waits for the sender's outcome.
func deliver(s *Sender, r *Receiver, m *amqp.Message, outcome amqp.Raw) *amqp.Message {
	sent := s.Send(m)
	got := r.Receive(1)[0]
	time.Sleep(10 * time.Millisecond)
	got.Settle(outcome)
	sent.Outcome()
	return got.Message
}

var outOfStock = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{Condition: "shop:stock", Description: "none left"}))
