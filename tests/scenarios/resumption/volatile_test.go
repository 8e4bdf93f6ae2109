package resumption

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.2 and 9.6: each consumer holds one message, and has no credit for the others.
func TestVolatileNodesKeepTheirMessagesThroughPlannedEvents(t *testing.T) {
	t.Parallel()
	planned := []string{"restart", "leader-stop", "leader-drain", "transit-drain"}
	sections := []string{
		TopicSection("news"),
		Section("queueTemplate", Attributes{"prefix": "session", "lifetimePolicy": "delete-on-no-links"}),
	}
	ForInterruptions(t, planned, sections, func(t *Simulation, n Interruption) {
		s := n.Access.Connect(t)
		consumers := []*Receiver{s.Receiver(s.Temporary("temporary-queue")), s.Receiver("news", Subscriber), s.Receiver("session.1")}
		var held []*Delivery
		for _, consumer := range consumers {
			producer := s.Sender(Named, consumer.Address)
			producer.Put(Numbered(5)...)
			producer.Detach()
			held = append(held, consumer.Fetch("0"))
		}
		n.Begin()
		n.End()
		Accept(held...)
		for _, consumer := range consumers {
			s.Sender(Named, consumer.Address).Put(Number(5))
			consumer.Grant(10)
			consumer.Expect(Numbers(1, 6)...)
			consumer.ExpectOnly()
		}
	})
}

// The outcome released would invite a retry, and a link without credit would block the service that replies.
func TestSendToADeletedTemporaryQueueIsRefused(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"same-leader", "new-leader"} {
		Simulated(t, name, func(t *Simulation) {
			leader, follower := StartLeaderAndFollower(t)
			requester := follower.Connect(t)
			address := requester.Temporary("temporary-queue")
			follower.Publish(address, "reply")
			requester.Conn.Close()
			time.Sleep(time.Second)
			if name == "new-leader" {
				if err := leader.Process.(*SimProcess).Cluster("broker").Transfer(follower.ID); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}

			s, began := follower.Connect(t), time.Now()
			if got := s.Sender(Anonymous, address).Send(Text("late")).Outcome(); !got.RejectedWith(amqp.ErrCondNotFound) {
				t.Errorf("anonymous sender: outcome %v, want rejected with %s", got, amqp.ErrCondNotFound)
			}
			late := s.Sender(Named, address)
			late.AwaitDetach()
			if err := late.PeerDetach.Error; err == nil || err.Condition != amqp.ErrCondNotFound {
				t.Errorf("named sender: detached with %v, want %s", err, amqp.ErrCondNotFound)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("the refusals took %v, want at most 1s", took)
			}
		})
	}
}

// The first broker returns with the queue that it has had, and the second restarts.
func TestSendersStayWithATemporaryQueueThatHasMoved(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first, second := Interior(t, "A", StoreSection(t), QueueSection("a")), Interior(t, "B", StoreSection(t), QueueSection("b"))
		access := Interior(t, "X").Join(first, second)
		Start(first, access)
		access.AwaitOnline(first)
		s := access.Connect(t)
		address := s.Temporary("temporary-queue")
		consumer, producer := s.Receiver(address), access.Connect(t).Sender(Anonymous, address)
		Start(second)
		access.AwaitOnline(second)
		first.Process.Terminate(t)
		time.Sleep(HostPatience)
		producer.Put(Durable("at the second"))
		Accept(consumer.Fetch("at the second"))
		Start(first)
		access.AwaitOnline(first)

		second.Process.Terminate(t)
		time.Sleep(time.Second)
		sent := producer.Send(Durable("during its restart"))
		time.Sleep(time.Second)
		Start(second)
		sent.ExpectOutcome(amqp.CodeAccepted)
		consumer.Fetch("during its restart")
	})
}

// A member loses the leadership again before its router has connected to its broker.
func TestTransfersInQuickSuccession(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t)
		s := access.Connect(t)
		address := s.Temporary("temporary-queue")
		producer, consumer := s.Sender(Anonymous, address), s.Receiver(address)
		for n := range 6 {
			producer.Send(Number(n))
			c.TransferFrom(c.AwaitLeader())
		}
		consumer.Grant(10)
		consumer.Expect(Numbers(0, 6)...)
		consumer.ExpectOnly()
	})
}

// The record of the second broker stays for a while after that has stopped. The first broker may never see it.
func TestTemporaryQueueReturnsToItsFirstBroker(t *testing.T) {
	t.Parallel()
	for name, overlap := range map[string]time.Duration{"overlap": 15 * time.Second, "no-overlap": 0} {
		Simulated(t, name, func(t *Simulation) {
			first, second := Interior(t, "A", StoreSection(t), QueueSection("a")), Interior(t, "B", StoreSection(t), QueueSection("b"))
			access := Interior(t, "X").Join(first, second)
			Start(first, access)
			access.AwaitOnline(first)
			s := access.Connect(t)
			address := s.Temporary("temporary-queue")
			Start(second)
			access.AwaitOnline(second)
			first.Process.Terminate(t)
			time.Sleep(HostPatience + 5*time.Second)
			Start(first)
			time.Sleep(overlap)
			second.Process.Kill()
			time.Sleep(HostPatience + time.Second)
			access.Publish(address, "reply")
			s.Receiver(address).Fetch("reply")
		})
	}
}

// QUEUE 9.2: the subscriber cannot be told, so the operator is.
func TestLossesOfAnAbsentSubscriberAreReported(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, Section("topic", Attributes{"name": "news", "maxCount": 5}))
		consumer := access.Connect(t).Receiver("news", Subscriber)
		heal := t.CutOff(access)
		host.Publish("news", Numbers(0, 10)...)
		ExpectEvent(t, host, "broker warning", `subscription to "news" is full`)
		time.Sleep(65 * time.Second)
		ExpectEvent(t, host, "broker warning", "deleted with their messages (count: 1)")
		heal()
		access.AwaitOnline(host)
		access.Publish("news", "after")
		consumer.Fetch("after")
	})
}

// QUEUE 9.6
func TestOperatorsCommandsHandOverVolatileMessages(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"stop", "remove", "stop-all"} {
		Simulated(t, name, func(t *Simulation) {
			c, access := StartClusterAndAccess(t, TopicSection("news"))
			s, leader := access.Connect(t), c.AwaitLeader()
			consumers := []*Receiver{s.Receiver(s.Temporary("temporary-queue")), s.Receiver("news", Subscriber)}
			for _, r := range consumers {
				access.Publish(r.Address, "kept")
			}
			member := leader.Process.(*SimProcess).Cluster("broker")
			var err error
			switch name {
			case "stop":
				err = member.As("").Stop(leader.ID)
			case "remove":
				err = member.As("").Remove(leader.ID)
			default:
				err = member.As("").StopAll()
				for _, m := range c.Members {
					m.Process.Terminate(t)
				}
				Start(c.Members...)
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range consumers {
				r.Fetch("kept")
			}
		})
	}
}

// QUEUE 9.2: after a failed transfer, the publisher's link returns before that of the subscriber, which holds no message.
func TestFullSubscriptionStillStopsItsPublisher(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, Section("topic", Attributes{"name": "news", "maxCount": 10}))
		leader := c.AwaitLeader()
		t.Cleanup(t.Network.Delay(simnet.Around(access.ID), 50*time.Millisecond))
		r, p := access.Connect(t).Receiver("news", Subscriber), leader.Connect(t).Sender(Named, "news")
		sent := 0
		fill := func() {
			for ; sent < 30 && p.Within(time.Second, func() bool { return p.Credit() > 0 }); sent++ {
				p.Send(Number(sent))
			}
		}
		fill()
		target := c.Members[(slices.Index(c.Members, leader)+1)%len(c.Members)]
		target.Process.Kill()
		if leader.Process.(*SimProcess).Cluster("broker").Transfer(target.ID) == nil {
			t.Fatal("the transfer has succeeded")
		}
		fill()
		for _, body := range Numbers(0, sent) {
			Accept(r.Fetch(body))
		}
	})
}

// QUEUE 9.2: the subscriber is at the leader's router, and its subscription fills up while the next leader waits for it.
func TestLostSubscriberRefusesNoPublish(t *testing.T) {
	t.Parallel()
	sections := []string{Section("topic", Attributes{"name": "news", "maxSize": 20000})}
	ForInterruptions(t, []string{"leader-kill", "leader-stop"}, sections, func(t *Simulation, i Interruption) {
		i.Host.Connect(t).Receiver("news", Subscriber).Grant(1000)
		p := i.Access.Connect(t).Sender(Named, "news")
		i.Access.Publish("q", "stores the ledger")
		i.Begin()
		for range 30 {
			p.Put(Durable(LargeBody(3000)))
		}
	})
}

// QUEUE 9.6: the attach to the second broker fits into a frame only without its binding.
func TestLinkWithoutResumptionLeavesAnotherBrokersHandover(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		name := strings.Repeat("n", 225)
		first, second := Interior(t, "A", StoreSection(t), TopicSection(name)), Interior(t, "B", StoreSection(t), TopicSection(name))
		access := Interior(t, "X").Join(first)
		access.ConnectTo(second.Listen(Attributes{"role": "inter-router", "maxFrameSize": 512}))
		Start(first, access)
		access.AwaitOnline(first)
		r := access.Connect(t).Receiver(name, Subscriber)
		first.Publish(name, "kept")
		Start(second)
		access.AwaitOnline(second)
		first.Process.Terminate(t)
		Start(first)
		r.Fetch("kept")
	})
}

// QUEUE 8.1: another client gives up its request meanwhile.
func TestTemporaryQueueFromAFailoverStoresMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		access.Publish("q", "the leader is online")
		c.AwaitLeader().Process.Kill()
		time.Sleep(200 * time.Millisecond)
		impatient, a := access.Connect(t), SenderAttach()
		a.Target.Dynamic, a.Target.Capabilities = true, Symbols("temporary-queue")
		impatient.Conn.Do(func() { impatient.SendAttach("", a) })
		impatient.Conn.Close()

		s := access.Connect(t)
		address := s.Temporary("temporary-queue")
		s.Sender(Anonymous, address).Put(Text("reply"))
		s.Receiver(address).Fetch("reply")
	})
}

// QUEUE 8.1
func TestTemporaryQueueFromALongOutageIsAnAddress(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		KillAndWait(host)
		time.Sleep(HostPatience - 10*time.Second)
		s := access.Connect(t)
		r := s.Receiver(s.Temporary("temporary-queue"))
		s.Sender(Named, r.Address).Send(Text("reply"))
		r.Fetch("reply")
	})
}

func TestTemporaryQueueWaitsForASlowRestart(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, other := Interior(t, "A", StoreSection(t), QueueSection("q")), Interior(t, "Z", StoreSection(t), QueueSection("z"))
		access := Interior(t, "X").Join(host, other)
		Start(host, access)
		AwaitQueue(t, access.Clients, "q")
		s := access.Connect(t)
		r := s.Receiver(s.Temporary("temporary-queue"))
		access.Publish(r.Address, "kept")
		Start(other)
		access.AwaitOnline(other)
		host.Process.Terminate(t)
		time.Sleep(30 * time.Second)
		Start(host)
		r.Fetch("kept")
	})
}

// QUEUE 8.3: at some latency, the creator's retry falls between the loss of the last route and the update of the directory.
func TestTemporaryQueueWaitsForABrokerThatIsCutOff(t *testing.T) {
	t.Parallel()
	for latency := 3 * time.Millisecond; latency < 8*time.Millisecond; latency += time.Millisecond {
		Simulated(t, latency.String(), func(t *Simulation) {
			t.Cleanup(t.Network.Delay(simnet.Around("X"), latency))
			host := Interior(t, "A", StoreSection(t))
			transit := Interior(t, "B").Join(host)
			other := Interior(t, "C", StoreSection(t)).Join(transit)
			access := Interior(t, "X").Join(host, other)
			Start(host, transit, access)
			access.AwaitOnline(host)
			s := access.Connect(t)
			var queues []string
			for range 10 {
				queues = append(queues, s.Temporary("temporary-queue"))
				s.Sender(Named, queues[len(queues)-1]).Put(Text("kept"))
			}
			Start(other)
			for range 3 {
				time.Sleep(time.Minute) // so that no host has changed lately
				heal := t.Network.Block(simnet.Around(host.ID))
				access.AwaitOffline(host)
				heal()
			}
			for _, name := range queues {
				s.Receiver(name).Fetch("kept")
			}
		})
	}
}
