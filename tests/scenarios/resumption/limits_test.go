package resumption

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// These tests cover resumption within the limits of a connection (QUEUE 9.1).

// startLimitedEdge starts a hub with the queue "q", and an edge router whose user group has the given limits.
func startLimitedEdge(t *Simulation, limits string) (hub, site *Router) {
	hub = Interior(t, "H", StoreSection(t), QueueSection("q"), Section("policy", Attributes{"enableVhostPolicy": "yes"}),
		RouterVhost("$default", `"sources": "*", "targets": "*"`),
		RouterVhost("sites", `"sources": "*", "targets": "*", `+limits))
	site = Edge(t, "E")
	site.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "sites"}))
	Start(hub, site)
	site.AwaitOnline(hub)
	return hub, site
}

// attachUntilRefused returns as many senders to "q" as maxSenders allows.
func attachUntilRefused(t *Simulation, s *Session) (producers []*Sender) {
	for range 100 {
		p := s.Sender(Named, "q")
		time.Sleep(100 * time.Millisecond)
		if Locked(p.Conn, p.Lost) != nil {
			return producers
		}
		producers = append(producers, p)
	}
	t.Fatal("no sender was refused")
	return nil
}

// The claims are larger than maxMessageSize, and the clients use all of maxSenders.
func TestEdgeRouterResumesWithinItsPolicy(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const held = 200
		hub, site := startLimitedEdge(t, `"maxMessageSize": 2000, "maxSenders": 8`)
		hub.Publish("q", Numbers(0, held)...)
		s := site.Connect(t)
		consumer := s.Receiver("q")
		consumer.Grant(1000)
		prefetch := consumer.Expect(Numbers(0, held)...)
		producers := attachUntilRefused(t, s)

		reset := t.LoseTraffic(site, hub)
		sent := producers[0].Send(Durable("in flight"))
		time.Sleep(100 * time.Millisecond)
		reset()
		sent.ExpectOutcome(amqp.CodeAccepted)
		Accept(prefetch...)
		Accept(consumer.Expect("in flight")...)
		for _, p := range producers {
			p.Put(Durable("after"))
			Accept(consumer.Expect("after")...)
		}
		hub.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
	})
}

// The attach of the broker link fits only without the binding, at the client's router or at a relay.
func TestLongClientIDPassesSmallFrames(t *testing.T) {
	t.Parallel()
	for _, small := range []string{"A", "B"} {
		Simulated(t, small, func(t *Simulation) {
			const name = "news"
			host, transit, access := Interior(t, "A", StoreSection(t), QueueSection("q"), TopicSection(name)), Interior(t, "B"), Interior(t, "X")
			for from, to := range map[*Router]*Router{transit: host, access: transit} {
				settings := Attributes{"role": "inter-router"}
				if to.ID == small {
					settings["maxFrameSize"] = 512
				}
				from.ConnectTo(to.Listen(settings))
			}
			Start(host, transit, access)
			AwaitQueue(t, access.Clients, "q")
			consumer := DialAs(t, access.Clients, strings.Repeat("c", 240)).Session().Receiver(name, DurableSubscriber("sub"))
			access.Publish(name, "before")
			Accept(consumer.Fetch("before"))
			consumer.ExpectOnly() // the drain follows the outcome
			t.Network.Reset(simnet.Around(transit.ID))
			access.Publish(name, "after")
			consumer.Fetch("after")
		})
	}
}

// The attach fits only without the bindings of the consumers that have just closed.
func TestConsumerThatFollowsOthersResumesWithSmallFrames(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		name := strings.Repeat("q", 200)
		host, access := Interior(t, "A", StoreSection(t), QueueSection(name)), Interior(t, "X")
		access.ConnectTo(host.Listen(Attributes{"role": "inter-router", "maxFrameSize": 512}))
		Start(host, access)
		AwaitQueue(t, access.Clients, name)
		access.Publish(name, "held", "next")
		s := access.Connect(t)
		for range 4 {
			s.Receiver(name).Detach()
		}
		r := s.Receiver(name)
		held := r.Fetch("held")
		host.Process.Terminate(t)
		Accept(held)
		Start(host)
		r.Fetch("next")
	})
}

// Short-lived senders leave messages during the outage. The other clients use all of maxSenders.
func TestClosedSendersFlushWithinMaxSenders(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const closed = 20
		hub, site := startLimitedEdge(t, `"maxSenders": 8`)
		staying := attachUntilRefused(t, site.Connect(t))
		KillAndWait(hub)
		for n := range closed {
			p := site.Connect(t).Sender(Anonymous, "q")
			p.Send(Number(n), Presettled)
			p.Conn.Close()
		}
		Start(hub)
		for _, p := range staying {
			p.Put(Number(closed))
		}
		hub.Agent(t).Await("queue", "q", Attributes{"msgDepth": closed + len(staying)})
	})
}

// Each consumer is replaced during the outage, so the clients' number of receivers does not grow.
func TestClosedConsumersLeaveWithinMaxReceivers(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, site := startLimitedEdge(t, `"maxReceivers": 18`)
		hub.Publish("q", Numbers(0, 14)...)
		var consumers []*Receiver
		var held []*Delivery
		for _, body := range Numbers(0, 14) {
			r := site.Connect(t).Receiver("q")
			consumers, held = append(consumers, r), append(held, r.Fetch(body))
		}
		KillAndWait(hub)
		for i, r := range consumers {
			Accept(held[i])
			r.Conn.Close()
			consumers[i] = site.Connect(t).Receiver("q")
			consumers[i].Grant(5)
		}
		Start(hub)
		hub.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		for _, r := range consumers {
			r.ExpectOnly()
		}
		for _, r := range consumers {
			hub.Publish("q", "after")
			Accept(r.Fetch("after"))
		}
	})
}

// The long container id leaves no space for the binding, so the broker treats the link like one through Qpid Dispatch.
func TestTemporaryQueueWithoutResumptionMovesAtOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first, second := Interior(t, "A", StoreSection(t), QueueSection("a")), Interior(t, "B", StoreSection(t), QueueSection("b"))
		access := Interior(t, "X").Join(second)
		access.ConnectTo(first.Listen(Attributes{"role": "inter-router", "maxFrameSize": 512}))
		Start(first, access)
		access.AwaitOnline(first)
		address := DialAs(t, access.Clients, strings.Repeat("c", 250)).Session().Temporary("temporary-queue")
		Start(second)
		access.AwaitOnline(second)
		first.Process.Terminate(t)
		began := time.Now()
		access.Publish(address, "reply")
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the send took %v, want at most 3s", took)
		}
	})
}

// The inquiries arrive when the hub has lost the senders' links, and are still open when those attach again.
func TestInquiriesLeaveMaxSendersToTheClients(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, site := Interior(t, "A", StoreSection(t), QueueSection("q")), Edge(t, "E")
		hub := Interior(t, "H", Section("policy", Attributes{"enableVhostPolicy": "yes"}),
			RouterVhost("$default", `"sources": "*", "targets": "*"`),
			RouterVhost("sites", `"sources": "*", "targets": "*", "maxSenders": 30`))
		site.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "sites"}))
		transit, startSpare := startTwoPaths(t, hub, host)
		Start(site)
		site.AwaitOnline(host)
		producers := attachUntilRefused(t, site.Connect(t))
		startSpare()
		t.Cleanup(t.Network.Delay(simnet.Between(site.ID, hub.ID), 20*time.Millisecond))
		t.Cleanup(t.Network.Block(simnet.Between(transit.ID, host.ID)))
		var sent []*Delivery
		for _, p := range producers {
			sent = append(sent, p.Send(Durable("in flight")))
		}
		time.Sleep(100 * time.Millisecond)
		transit.Process.Kill()
		for _, d := range sent {
			d.ExpectOutcome(amqp.CodeAccepted)
		}
	})
}

// QUEUE 9.3: each reply's broker link ends with its temporary queue.
func TestRepliesDoNotUseUpAQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", QueueSection("q"), Section("broker", Attributes{"name": "broker", "maxMemoryPerUser": 100_000}))
		Start(host)
		AwaitQueue(t, host.Clients, "q")
		client, service := host.Connect(t), host.Connect(t).Sender(Anonymous, "q")
		for range 500 {
			creator := client.RequestTemporary("temporary-queue")
			creator.ExpectAttached()
			service.Put(Addressed(Text("reply"), creator.Answer.Target.Address.V))
			creator.Detach()
		}
	})
}

func TestIncompleteMessagesLeaveMemoryForOtherSenders(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "16M"}, QueueSection("other"))
		idle := Dial(t, access.Clients)
		for range 30 {
			idle.Session().Sender(Named, "other").Prepare(Text(LargeBody(500_000))).SendUpTo(400_000)
		}
		p := access.Connect(t).Sender(Named, "q")
		for range 8 { // more than the share of a connection
			p.Put(Durable(LargeBody(400_000)))
		}
		reset := t.LoseTraffic(access, host)
		d := p.Send(Durable(LargeBody(400_000)))
		time.Sleep(100 * time.Millisecond)
		reset()
		d.ExpectOutcome(amqp.CodeAccepted)
	})
}

// The connection's share of the memory has space for three of the long outcomes, which it gets back after each outage. A short one needs none.
func TestLongOutcomesOutlastAnOutageWithinTheBudget(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "1M"})
		r := access.Connect(t).Receiver("q")
		for range 2 {
			access.Publish("q", Numbers(0, 5)...)
			r.Grant(5)
			held := r.Expect(Numbers(0, 5)...)
			host.Process.Terminate(t)
			access.AwaitOffline(host)
			for i, size := range []int{9000, 9000, 9000, 9000, 10} {
				note := amqp.Map{{Key: amqp.Symbol("x-note"), Value: strings.Repeat("n", size)}}
				held[i].Settle(amqp.AppendModified(nil, true, false, amqp.AppendValue(nil, note)))
			}
			Start(host)
			for i, want := range []bool{true, true, true, false, true} {
				d := r.Fetch(held[i].Body())
				ExpectDeliveryCount(d, 1)
				if _, has := d.Message.MessageAnnotations.Get(amqp.Symbol("x-note")); has != want {
					t.Errorf("message %d has its annotation: %v, want %v", i, has, want)
				}
				d.Settle(amqp.StateAccepted)
			}
		}
	})
}

// QUEUE 9.6: the size of the handover does not depend on the length of the names.
func TestHandoverDoesNotRepeatNames(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, Section("topicTemplate", Attributes{"prefix": "news"}))
		s, name := access.Connect(t), "news."+strings.Repeat("n", 4000)
		r := s.Receiver(name, Subscriber)
		s.Sender(Named, name).Put(Numbered(1000)...)
		leader := c.AwaitLeader()
		member := leader.Process.(*SimProcess).Cluster("broker")
		before := member.LogSize()
		c.TransferFrom(leader)
		if grown := member.LogSize() - before; grown > 4<<20/3 {
			t.Errorf("the Raft log has grown by %d bytes", grown)
		}
		r.Grant(1000)
		r.Expect(Numbers(0, 1000)...)
	})
}

func TestOutcomesOfIdleConsumersLeaveMemoryForSends(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "1M"})
		for range 18 {
			r := access.Connect(t).Receiver("q")
			access.Publish("q", Numbers(0, 32)...)
			r.Grant(32)
			for _, d := range r.Expect(Numbers(0, 32)...) {
				d.Settle(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:failed", Description: strings.Repeat("n", 1000)}))
			}
		}
		p := access.Connect(t).Sender(Named, "q")
		p.Put(Durable("first"))
		heal := t.Network.Block(simnet.Around(access.ID))
		sent := p.Send(Durable(LargeBody(3000)))
		time.Sleep(time.Second)
		host.Process.Kill()
		heal()
		Start(host)
		sent.ExpectOutcome(amqp.CodeAccepted)
	})
}
