package resumption

import (
	"slices"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.4: of its prefetch, the consumer acknowledges one part before the outage, one during it and one afterwards.
func TestPrefetchIsProcessedOnce(t *testing.T) {
	t.Parallel()
	ForInterruptions(t, EveryInterruption, nil, func(t *Simulation, n Interruption) {
		producer, consumer := n.Access.Connect(t).Sender(Named, "q"), n.Access.Connect(t).Receiver("q")
		producer.Put(Numbered(50)...)
		consumer.Grant(1000)
		held := consumer.Expect(Numbers(0, 50)...)
		Accept(held[:10]...)
		n.Host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 40})
		n.Begin()
		Accept(held[10:40]...)
		time.Sleep(time.Second)
		n.End()
		producer.Put(Durable("after"))
		Accept(consumer.Expect("after")...)
		Accept(held[40:]...)
		consumer.ExpectOnly()
		consumer.Detach() // returns a message whose acknowledgement did not count
		ExpectNothingStored(producer, n.Access.Connect(t).Receiver("q"))
	})
}

// QUEUE 9.4: the standby consumer has credit, so it would get any message that the queue offered to others.
func TestConsumerKeepsItsGroupAndActiveRole(t *testing.T) {
	t.Parallel()
	single := Section("queue", Attributes{"name": "single", "singleActiveConsumer": true})
	for name, address := range map[string]string{"group": "q", "active-role": "single"} {
		t.Run(name, func(t *testing.T) {
			ForInterruptions(t, EveryInterruption, []string{single}, func(t *Simulation, n Interruption) {
				producer := n.Access.Connect(t).Sender(Named, address)
				standby, active := n.Access.Connect(t).Receiver(address), n.Access.Connect(t).Receiver(address)
				messages := Numbered(5)
				if name == "group" {
					messages = Grouped("a0", "a1", "a2", "a3", "a4")
				}
				body := func(i int) string { return messages[i].Body.(string) }
				producer.Put(messages[:4]...)
				active.Grant(2)
				held := active.Expect(body(0), body(1))
				standby.Grant(10)
				time.Sleep(time.Second)
				n.Begin()
				n.End()
				producer.Put(messages[4])
				time.Sleep(15 * time.Second) // beyond every wait for a consumer
				standby.Check(standby.Unread(), nil)
				Accept(held...)
				active.ExpectOnly(body(2), body(3), body(4))
			})
		})
	}
}

// QUEUE 9.2: the broker link through the silent uplink is still attached at the broker, and has credit.
func TestEarlierBrokerLinkGetsNoMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"))
		other := Interior(t, "B").Join(host)
		site := Edge(t, "E").Join(host, other)
		Start(host, site) // The second uplink is down, so the edge router uses the first.
		AwaitQueue(t, site.Clients, "q")
		Start(other)
		time.Sleep(15 * time.Second)
		producer, consumer := host.Connect(t).Sender(Named, "q"), site.Connect(t).Receiver("q")
		consumer.AcceptAll()
		producer.Put(Durable("before"))
		consumer.Expect("before")
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})

		t.Cleanup(t.Network.Block(simnet.Between("A", "E")))
		site.Publish("q", "through the second uplink")
		consumer.Expect("through the second uplink")
		producer.Put(Numbered(10)...)
		for _, d := range consumer.Expect(Numbers(0, 10)...) {
			ExpectDeliveryCount(d, 0)
		}
	})
}

// QUEUE 9.5: the broker has lost its memory of the delivery, and the consumer cannot claim it.
func TestRedeliveryAfterAnOutageIsMarked(t *testing.T) {
	t.Parallel()
	ForInterruptions(t, []string{"restart", "crash", "leader-kill"}, nil, func(t *Simulation, n Interruption) {
		producer, first := n.Access.Connect(t).Sender(Named, "q"), n.Access.Connect(t).Receiver("q")
		producer.Put(Durable("held"))
		ExpectDeliveryCount(first.Fetch("held"), 0)
		n.Begin()
		n.Access.Process.Kill()
		Start(n.Access)
		n.End()
		ExpectDeliveryCount(n.Access.Connect(t).Receiver("q").Fetch("held"), 1)
	})
}

func TestConsumerThatCannotKeepItsMessagesStaysAttached(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		producer, remote, local := host.Connect(t).Sender(Named, "q"), access.Connect(t).Receiver("q"), host.Connect(t).Receiver("q")
		producer.Put(Durable("held"))
		stale := remote.Fetch("held")
		heal := t.CutOff(access)
		again := local.Fetch("held")
		ExpectDeliveryCount(again, 1)
		heal()

		producer.Put(Durable("after"))
		Accept(stale, remote.Fetch("after"))
		events := access.Query(t, "event", "what", "address", "count")
		if !slices.ContainsFunc(events, func(e Attributes) bool {
			return e["what"] == "consumer not resumed" && e["address"] == "q" && Matches(e["count"], 1)
		}) {
			t.Errorf(`the events are %v, want "consumer not resumed" for one message of q`, events)
		}
		Release(again) // The stale acknowledgement has not removed the message.
		local.Fetch("held")
	})
}

// QUEUE 9.2: the message loses two consumers, and is dead-lettered only after two failed deliveries.
func TestMarkIsNoDeliveryAttempt(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"in-memory", "recovered"} {
		Simulated(t, name, func(t *Simulation) {
			host, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "limited", "maxDeliveryAttempts": 2}))
			host.Publish("limited", "held")
			marks := uint32(2)
			for n := range marks {
				ExpectDeliveryCount(access.Connect(t).Receiver("limited").Fetch("held"), n)
				access.Process.Kill()
				Start(access)
				access.AwaitOnline(host)
			}
			if name == "recovered" {
				host.Agent(t).Await("queue", "limited", Attributes{"msgDepth": 1, "unsettled": 0})
				host.Process.Terminate(t)
				Start(host)
				marks = 1 // A single broker stores that a message is marked, but not how often (QUEUE 9.5).
			}
			consumer := host.Connect(t).Receiver("limited")
			for failures := range uint32(2) {
				d := consumer.Fetch("held")
				ExpectDeliveryCount(d, marks+failures)
				FailDelivery(d)
			}
			host.Agent(t).Await("queue", "limited", Attributes{"msgDepth": 0, "deadLettered": 1})
		})
	}
}

// QUEUE 9.5: messages that are not stored need no record of their delivery.
func TestTransientMessagesDoNotWaitForTheDisk(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = 100 * time.Millisecond
		host, _ := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "scratch", "durable": false}))
		producer, consumer := host.Connect(t).Sender(Named, "scratch"), host.Connect(t).Receiver("scratch")
		began := time.Now()
		for _, body := range Numbers(0, 10) {
			producer.Put(Text(body))
			Accept(consumer.Fetch(body))
		}
		if took := time.Since(began); took >= t.DiskLatency {
			t.Errorf("ten messages took %v of simulated time, want less than one commit", took)
		}
	})
}

// QUEUE 9.4: with this latency, the links' second retry falls between the loss of the route and the update of the directory.
func TestConsumersKeepTheMessagesOfAShardThatRestarts(t *testing.T) {
	t.Parallel()
	Simulate(t, 5*time.Millisecond, func(t *Simulation) {
		shard := Interior(t, "A", StoreSection(t), QueueSection("q"))
		other := Interior(t, "B", StoreSection(t), QueueSection("q")).Join(shard)
		access := Interior(t, "X").Join(shard, other)
		Start(shard, access)
		access.AwaitOnline(shard)
		var held []*Delivery
		for _, body := range Numbers(0, 10) {
			access.Publish("q", body)
			held = append(held, access.Connect(t).Receiver("q").Fetch(body))
		}
		Start(other)
		for range 10 {
			AwaitMesh(shard, other, access)
			access.AwaitOnline(shard, other)
			shard.Agent(t).Await("queue", "q", Attributes{"unsettled": len(held)})
			shard.Process.Terminate(t)
			access.AwaitOffline(shard)
			Start(shard)
		}
		Accept(held...)
		shard.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
	})
}
