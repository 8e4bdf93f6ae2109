package queues

import (
	"slices"
	"testing"
	"time"

	"qdrouter/tests/internal/simnet"
)

// QUEUE 9.4: of its prefetch, the consumer acknowledges one part before the outage, one during it and one afterwards.
func TestPrefetchIsProcessedOnce(t *testing.T) {
	t.Parallel()
	forInterruptions(t, everyInterruption, nil, func(t *simulation, n interruption) {
		producer, consumer := n.access.connect(t).sender(named, "q"), n.access.connect(t).receiver("q")
		producer.put(numbered(50)...)
		consumer.grant(1000)
		held := consumer.expect(numbers(0, 50)...)
		accept(held[:10]...)
		n.host.agent(t).await("queue", "q", attributes{"msgDepth": 40})
		n.begin()
		accept(held[10:40]...)
		time.Sleep(time.Second)
		n.end()
		producer.put(durable("after"))
		accept(consumer.expect("after")...)
		accept(held[40:]...)
		consumer.expectOnly()
		consumer.detach() // returns a message whose acknowledgement did not count
		expectNothingStored(producer, n.access.connect(t).receiver("q"))
	})
}

// QUEUE 9.4: the standby consumer has credit, so it would get any message that the queue offered to others.
func TestConsumerKeepsItsGroupAndActiveRole(t *testing.T) {
	t.Parallel()
	single := section("queue", attributes{"name": "single", "singleActiveConsumer": true})
	for name, address := range map[string]string{"group": "q", "active-role": "single"} {
		t.Run(name, func(t *testing.T) {
			forInterruptions(t, everyInterruption, []string{single}, func(t *simulation, n interruption) {
				producer := n.access.connect(t).sender(named, address)
				standby, active := n.access.connect(t).receiver(address), n.access.connect(t).receiver(address)
				messages := numbered(5)
				if name == "group" {
					messages = grouped("a0", "a1", "a2", "a3", "a4")
				}
				body := func(i int) string { return messages[i].Body.(string) }
				producer.put(messages[:4]...)
				active.grant(2)
				held := active.expect(body(0), body(1))
				standby.grant(10)
				time.Sleep(time.Second)
				n.begin()
				n.end()
				producer.put(messages[4])
				time.Sleep(15 * time.Second) // beyond every wait for a consumer
				standby.check(standby.unread(), nil)
				accept(held...)
				active.expectOnly(body(2), body(3), body(4))
			})
		})
	}
}

// QUEUE 9.2: the broker link through the silent uplink is still attached at the broker, and has credit.
func TestEarlierBrokerLinkGetsNoMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("q"))
		other := interior(t, "B").join(host)
		site := edge(t, "E").join(host, other)
		start(host, site) // The second uplink is down, so the edge router uses the first.
		awaitQueue(t, site.clients, "q")
		start(other)
		time.Sleep(15 * time.Second)
		producer, consumer := host.connect(t).sender(named, "q"), site.connect(t).receiver("q")
		consumer.acceptAll()
		producer.put(durable("before"))
		consumer.expect("before")
		host.agent(t).await("queue", "q", attributes{"msgDepth": 0})

		t.Cleanup(t.network.Block(simnet.Between("A", "E")))
		site.publish("q", "through the second uplink")
		consumer.expect("through the second uplink")
		producer.put(numbered(10)...)
		for _, d := range consumer.expect(numbers(0, 10)...) {
			expectDeliveryCount(d, 0)
		}
	})
}

// QUEUE 9.5: the broker has lost its memory of the delivery, and the consumer cannot claim it.
func TestRedeliveryAfterAnOutageIsMarked(t *testing.T) {
	t.Parallel()
	forInterruptions(t, []string{"restart", "crash", "leader-kill"}, nil, func(t *simulation, n interruption) {
		producer, first := n.access.connect(t).sender(named, "q"), n.access.connect(t).receiver("q")
		producer.put(durable("held"))
		expectDeliveryCount(first.fetch("held"), 0)
		n.begin()
		n.access.process.Kill()
		start(n.access)
		n.end()
		expectDeliveryCount(n.access.connect(t).receiver("q").fetch("held"), 1)
	})
}

func TestConsumerThatCannotKeepItsMessagesStaysAttached(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		producer, remote, local := host.connect(t).sender(named, "q"), access.connect(t).receiver("q"), host.connect(t).receiver("q")
		producer.put(durable("held"))
		stale := remote.fetch("held")
		heal := t.cutOff(access)
		again := local.fetch("held")
		expectDeliveryCount(again, 1)
		heal()

		producer.put(durable("after"))
		accept(stale, remote.fetch("after"))
		events := access.query(t, "event", "what", "address", "count")
		if !slices.ContainsFunc(events, func(e attributes) bool {
			return e["what"] == "consumer not resumed" && e["address"] == "q" && matches(e["count"], 1)
		}) {
			t.Errorf(`the events are %v, want "consumer not resumed" for one message of q`, events)
		}
		release(again) // The stale acknowledgement has not removed the message.
		local.fetch("held")
	})
}

// QUEUE 9.2: the message loses two consumers, and is dead-lettered only after two failed deliveries.
func TestMarkIsNoDeliveryAttempt(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"in-memory", "recovered"} {
		simulated(t, name, func(t *simulation) {
			host, access := startHostAndAccess(t, nil, section("queue", attributes{"name": "limited", "maxDeliveryAttempts": 2}))
			host.publish("limited", "held")
			marks := uint32(2)
			for n := range marks {
				expectDeliveryCount(access.connect(t).receiver("limited").fetch("held"), n)
				access.process.Kill()
				start(access)
				access.awaitOnline(host)
			}
			if name == "recovered" {
				host.agent(t).await("queue", "limited", attributes{"msgDepth": 1, "unsettled": 0})
				host.process.Terminate(t)
				start(host)
				marks = 1 // A single broker stores that a message is marked, but not how often (QUEUE 9.5).
			}
			consumer := host.connect(t).receiver("limited")
			for failures := range uint32(2) {
				d := consumer.fetch("held")
				expectDeliveryCount(d, marks+failures)
				failDelivery(d)
			}
			host.agent(t).await("queue", "limited", attributes{"msgDepth": 0, "deadLettered": 1})
		})
	}
}

// QUEUE 9.5: messages that are not stored need no record of their delivery.
func TestTransientMessagesDoNotWaitForTheDisk(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		t.diskLatency = 100 * time.Millisecond
		host, _ := startHostAndAccess(t, nil)
		producer, consumer := host.connect(t).sender(named, "q"), host.connect(t).receiver("q")
		began := time.Now()
		for _, body := range numbers(0, 10) {
			producer.put(text(body))
			accept(consumer.fetch(body))
		}
		if took := time.Since(began); took >= t.diskLatency {
			t.Errorf("ten messages took %v of simulated time, want less than one commit", took)
		}
	})
}

// QUEUE 9.4: with this latency, the links' second retry falls between the loss of the route and the update of the directory.
func TestConsumersKeepTheMessagesOfAShardThatRestarts(t *testing.T) {
	t.Parallel()
	simulate(t, 5*time.Millisecond, func(t *simulation) {
		shard := interior(t, "A", storeSection(t), queueSection("q"))
		other := interior(t, "B", storeSection(t), queueSection("q")).join(shard)
		access := interior(t, "X").join(shard, other)
		start(shard, access)
		access.awaitOnline(shard)
		var held []*delivery
		for _, body := range numbers(0, 10) {
			access.publish("q", body)
			held = append(held, access.connect(t).receiver("q").fetch(body))
		}
		start(other)
		for range 10 {
			awaitMesh(shard, other, access)
			access.awaitOnline(shard, other)
			shard.agent(t).await("queue", "q", attributes{"unsettled": len(held)})
			shard.process.Terminate(t)
			access.awaitOffline(shard)
			start(shard)
		}
		accept(held...)
		shard.agent(t).await("queue", "q", attributes{"msgDepth": 0})
	})
}
