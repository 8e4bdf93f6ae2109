package forward

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 14.10.
func TestConsumersUseTheShardsThatDoNotForward(t *testing.T) {
	for _, kind := range SpokeKinds {
		for _, single := range []bool{false, true} {
			Simulated(t, fmt.Sprint(kind, ", single consumer: ", single), func(t *Simulation) {
				n := configure(t, kind, "interior", []string{ForwardingQueue("outbox", "orders", Attributes{"singleActiveConsumer": single})},
					[]string{orders, QueueSection("outbox")}).start()
				shop, centre := n.source.Host(), n.target.Host()
				forward := func(at *Router, to string) {
					at.Agent(t).ChangeQueue("outbox", "forwardTo", to)
					time.Sleep(time.Second)
				}
				s := centre.Connect(t)
				l := s.Receiver("outbox")
				l.Grant(10)
				check := func() {
					t.Helper()
					for _, body := range Numbers(0, 2) {
						shop.Publish("outbox", body)
						n.expect(body)
					}
					centre.Publish("outbox", "stays")
					Accept(l.Expect("stays")...)
				}
				check()

				forward(shop, "")
				shop.Publish("outbox", "held")
				held := l.Expect("held")
				forward(shop, "orders")
				Accept(held...)
				check()

				forward(centre, "orders")
				l.ExpectDetach(amqp.ErrCondNotAllowed)
				s.ExpectRefused("outbox", "takes no consumers")
			})
		}
	}
	Simulated(t, "the backlog of a source takes no credit", func(t *Simulation) {
		n := start(t, []string{outbox}, QueueSection("outbox"))
		n.put(0, 10)
		l := n.source.Host().Connect(t).Receiver("outbox")
		for _, body := range Numbers(10, 15) {
			n.target.Host().Publish("outbox", body)
			Accept(l.Fetch(body))
		}
	})
	Simulated(t, "the other shard is offline, and then deleted", func(t *Simulation) {
		n := start(t, []string{outbox}, orders, QueueSection("outbox"))
		heal := n.cut()
		l := n.source.Host().Connect(t).Receiver("outbox")
		l.ExpectAttached()
		heal()
		n.target.Host().Publish("outbox", "a")
		Accept(l.Fetch("a"))
		n.target.Host().Agent(t).Must("DELETE", "queue", "outbox", nil)
		l.ExpectDetach(amqp.ErrCondNotAllowed)
	})
}

// QUEUE 14.1.
func TestTopicOfSeveralSitesIsNoTarget(t *testing.T) {
	for _, kind := range SpokeKinds {
		Simulated(t, kind, func(t *Simulation) {
			n := configure(t, "interior", kind, []string{outbox}, []string{TopicSection("orders")})
			other := Edge(t, "X", StoreSection(t), TopicSection("orders")).Join(n.hub)
			n.start().hub.Archive("orders")
			Start(other)
			n.source.Host().AwaitOnline(other)
			heal := t.CutOff(other)
			n.put(0, 3)
			time.Sleep(30 * time.Second)
			n.awaitOutbox(3)
			n.source.Host().AwaitLog("give each site's topic its own name")
			heal()
			other.Agent(t).Must("DELETE", "topic", "orders", nil)
			n.awaitOutbox(0)
			n.hub.ExpectArchived("orders", Numbers(0, 3)...)
		})
	}
}
