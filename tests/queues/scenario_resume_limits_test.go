package queues

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests cover resumption within the limits of a connection (QUEUE 9.1).

// startLimitedEdge starts a hub with the queue "q", and an edge router whose user group has the given limits.
func startLimitedEdge(t *simulation, limits string) (hub, site *router) {
	hub = interior(t, "H", storeSection(t), queueSection("q"), section("policy", attributes{"enableVhostPolicy": "yes"}),
		routerVhost("$default", `"sources": "*", "targets": "*"`),
		routerVhost("sites", `"sources": "*", "targets": "*", `+limits))
	site = edge(t, "E")
	site.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "sites"}))
	start(hub, site)
	site.awaitOnline(hub)
	return hub, site
}

// attachUntilRefused returns as many senders to "q" as maxSenders allows.
func attachUntilRefused(t *simulation, s *session) (producers []*sender) {
	for range 100 {
		p := s.sender(named, "q")
		time.Sleep(100 * time.Millisecond)
		if locked(p.conn, p.lost) != nil {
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
	simulate(t, time.Millisecond, func(t *simulation) {
		const held = 200
		hub, site := startLimitedEdge(t, `"maxMessageSize": 2000, "maxSenders": 8`)
		hub.publish("q", numbers(0, held)...)
		s := site.connect(t)
		consumer := s.receiver("q")
		consumer.grant(1000)
		prefetch := consumer.expect(numbers(0, held)...)
		producers := attachUntilRefused(t, s)

		reset := t.loseTraffic(site, hub)
		sent := producers[0].send(durable("in flight"))
		time.Sleep(100 * time.Millisecond)
		reset()
		sent.expectOutcome(amqp.CodeAccepted)
		accept(prefetch...)
		accept(consumer.expect("in flight")...)
		for _, p := range producers {
			p.put(durable("after"))
			accept(consumer.expect("after")...)
		}
		hub.agent(t).await("queue", "q", attributes{"msgDepth": 0})
	})
}

// The attach of the broker link fits only without the binding, at the client's router or at a relay.
func TestLongClientIDPassesSmallFrames(t *testing.T) {
	t.Parallel()
	for _, small := range []string{"A", "B"} {
		simulated(t, small, func(t *simulation) {
			const name = "news"
			host, transit, access := interior(t, "A", storeSection(t), queueSection("q"), topicSection(name)), interior(t, "B"), interior(t, "X")
			for from, to := range map[*router]*router{transit: host, access: transit} {
				settings := attributes{"role": "inter-router"}
				if to.id == small {
					settings["maxFrameSize"] = 512
				}
				from.connectTo(to.listen(settings))
			}
			start(host, transit, access)
			awaitQueue(t, access.clients, "q")
			consumer := dialAs(t, access.clients, strings.Repeat("c", 240)).session().receiver(name, durableSubscriber("sub"))
			access.publish(name, "before")
			accept(consumer.fetch("before"))
			consumer.expectOnly() // the drain follows the outcome
			t.network.Reset(simnet.Around(transit.id))
			access.publish(name, "after")
			consumer.fetch("after")
		})
	}
}

// The attach fits only without the bindings of the consumers that have just closed.
func TestConsumerThatFollowsOthersResumesWithSmallFrames(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		name := strings.Repeat("q", 200)
		host, access := interior(t, "A", storeSection(t), queueSection(name)), interior(t, "X")
		access.connectTo(host.listen(attributes{"role": "inter-router", "maxFrameSize": 512}))
		start(host, access)
		awaitQueue(t, access.clients, name)
		access.publish(name, "held", "next")
		s := access.connect(t)
		for range 4 {
			s.receiver(name).detach()
		}
		r := s.receiver(name)
		held := r.fetch("held")
		host.process.Terminate(t)
		accept(held)
		start(host)
		r.fetch("next")
	})
}

// Short-lived senders leave messages during the outage. The other clients use all of maxSenders.
func TestClosedSendersFlushWithinMaxSenders(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const closed = 20
		hub, site := startLimitedEdge(t, `"maxSenders": 8`)
		staying := attachUntilRefused(t, site.connect(t))
		killAndWait(hub)
		for n := range closed {
			p := site.connect(t).sender(anonymous, "q")
			p.send(number(n), presettled)
			p.conn.close()
		}
		start(hub)
		for _, p := range staying {
			p.put(number(closed))
		}
		hub.agent(t).await("queue", "q", attributes{"msgDepth": closed + len(staying)})
	})
}

// Each consumer is replaced during the outage, so the clients' number of receivers does not grow.
func TestClosedConsumersLeaveWithinMaxReceivers(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, site := startLimitedEdge(t, `"maxReceivers": 18`)
		hub.publish("q", numbers(0, 14)...)
		var consumers []*receiver
		var held []*delivery
		for _, body := range numbers(0, 14) {
			r := site.connect(t).receiver("q")
			consumers, held = append(consumers, r), append(held, r.fetch(body))
		}
		killAndWait(hub)
		for i, r := range consumers {
			accept(held[i])
			r.conn.close()
			consumers[i] = site.connect(t).receiver("q")
			consumers[i].grant(5)
		}
		start(hub)
		hub.agent(t).await("queue", "q", attributes{"msgDepth": 0})
		for _, r := range consumers {
			r.expectOnly()
		}
		for _, r := range consumers {
			hub.publish("q", "after")
			accept(r.fetch("after"))
		}
	})
}

// The long container id leaves no space for the binding, so the broker treats the link like one of an earlier release.
func TestTemporaryQueueWithoutResumptionMovesAtOnce(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first, second := interior(t, "A", storeSection(t), queueSection("a")), interior(t, "B", storeSection(t), queueSection("b"))
		access := interior(t, "X").join(second)
		access.connectTo(first.listen(attributes{"role": "inter-router", "maxFrameSize": 512}))
		start(first, access)
		access.awaitOnline(first)
		address := dialAs(t, access.clients, strings.Repeat("c", 250)).session().temporary("temporary-queue")
		start(second)
		access.awaitOnline(second)
		first.process.Terminate(t)
		began := time.Now()
		access.publish(address, "reply")
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("the send took %v, want at most 3s", took)
		}
	})
}

// The inquiries arrive when the hub has lost the senders' links, and are still open when those attach again.
func TestInquiriesLeaveMaxSendersToTheClients(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, site := interior(t, "A", storeSection(t), queueSection("q")), edge(t, "E")
		hub := interior(t, "H", section("policy", attributes{"enableVhostPolicy": "yes"}),
			routerVhost("$default", `"sources": "*", "targets": "*"`),
			routerVhost("sites", `"sources": "*", "targets": "*", "maxSenders": 30`))
		site.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "sites"}))
		transit, startSpare := startTwoPaths(t, hub, host)
		start(site)
		site.awaitOnline(host)
		producers := attachUntilRefused(t, site.connect(t))
		startSpare()
		t.Cleanup(t.network.Delay(simnet.Between(site.id, hub.id), 20*time.Millisecond))
		t.Cleanup(t.network.Block(simnet.Between(transit.id, host.id)))
		var sent []*delivery
		for _, p := range producers {
			sent = append(sent, p.send(durable("in flight")))
		}
		time.Sleep(100 * time.Millisecond)
		transit.process.Kill()
		for _, d := range sent {
			d.expectOutcome(amqp.CodeAccepted)
		}
	})
}

// QUEUE 9.3: each reply's broker link ends with its temporary queue.
func TestRepliesDoNotUseUpAQuota(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", queueSection("q"), section("broker", attributes{"name": "broker", "maxMemoryPerUser": 100_000}))
		start(host)
		awaitQueue(t, host.clients, "q")
		client, service := host.connect(t), host.connect(t).sender(anonymous, "q")
		for range 500 {
			creator := client.requestTemporary("temporary-queue")
			creator.expectAttached()
			service.put(addressed(text("reply"), creator.answer.Target.Address.V))
			creator.detach()
		}
	})
}

func TestIncompleteMessagesLeaveMemoryForOtherSenders(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "16M"}, queueSection("other"))
		idle := dial(t, access.clients)
		for range 30 {
			idle.session().sender(named, "other").prepare(text(largeBody(500_000))).sendUpTo(400_000)
		}
		p := access.connect(t).sender(named, "q")
		for range 8 { // more than the share of a connection
			p.put(durable(largeBody(400_000)))
		}
		reset := t.loseTraffic(access, host)
		d := p.send(durable(largeBody(400_000)))
		time.Sleep(100 * time.Millisecond)
		reset()
		d.expectOutcome(amqp.CodeAccepted)
	})
}

// The connection's share of the memory has space for three of the long outcomes, which it gets back after each outage. A short one needs none.
func TestLongOutcomesOutlastAnOutageWithinTheBudget(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "1M"})
		r := access.connect(t).receiver("q")
		for range 2 {
			access.publish("q", numbers(0, 5)...)
			r.grant(5)
			held := r.expect(numbers(0, 5)...)
			host.process.Terminate(t)
			access.awaitOffline(host)
			for i, size := range []int{9000, 9000, 9000, 9000, 10} {
				note := amqp.Map{{Key: amqp.Symbol("x-note"), Value: strings.Repeat("n", size)}}
				held[i].settle(amqp.AppendModified(nil, true, false, amqp.AppendValue(nil, note)))
			}
			start(host)
			for i, want := range []bool{true, true, true, false, true} {
				d := r.fetch(held[i].body())
				expectDeliveryCount(d, 1)
				if _, has := d.message.MessageAnnotations.Get(amqp.Symbol("x-note")); has != want {
					t.Errorf("message %d has its annotation: %v, want %v", i, has, want)
				}
				d.settle(amqp.StateAccepted)
			}
		}
	})
}

// QUEUE 9.6: the size of the handover does not depend on the length of the names.
func TestHandoverDoesNotRepeatNames(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, section("topicTemplate", attributes{"prefix": "news"}))
		s, name := access.connect(t), "news."+strings.Repeat("n", 12_000)
		r := s.receiver(name, subscriber)
		s.sender(named, name).put(numbered(1000)...)
		leader := c.awaitLeader()
		member := leader.process.(*simProcess).Cluster("broker")
		before := member.LogSize()
		c.transferFrom(leader)
		if grown := member.LogSize() - before; grown > 4<<20 {
			t.Errorf("the Raft log has grown by %d bytes", grown)
		}
		r.grant(1000)
		r.expect(numbers(0, 1000)...)
	})
}

func TestOutcomesOfIdleConsumersLeaveMemoryForSends(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "1M"})
		for range 18 {
			r := access.connect(t).receiver("q")
			access.publish("q", numbers(0, 32)...)
			r.grant(32)
			for _, d := range r.expect(numbers(0, 32)...) {
				d.settle(amqp.AppendRejected(nil, &amqp.Error{Condition: "app:failed", Description: strings.Repeat("n", 1000)}))
			}
		}
		p := access.connect(t).sender(named, "q")
		p.put(durable("first"))
		heal := t.network.Block(simnet.Around(access.id))
		sent := p.send(durable(largeBody(3000)))
		time.Sleep(time.Second)
		host.process.Kill()
		heal()
		start(host)
		sent.expectOutcome(amqp.CodeAccepted)
	})
}
