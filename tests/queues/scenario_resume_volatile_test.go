package queues

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// QUEUE 9.2 and 9.6: each consumer holds one message, and has no credit for the others.
func TestVolatileNodesKeepTheirMessagesThroughPlannedEvents(t *testing.T) {
	t.Parallel()
	planned := []string{"restart", "leader-stop", "leader-drain", "transit-drain"}
	sections := []string{
		topicSection("news"),
		section("queueTemplate", attributes{"prefix": "session", "lifetimePolicy": "delete-on-no-links"}),
	}
	forInterruptions(t, planned, sections, func(t *simulation, n interruption) {
		s := n.access.connect(t)
		consumers := []*receiver{s.receiver(s.temporary("temporary-queue")), s.receiver("news", subscriber), s.receiver("session.1")}
		var held []*delivery
		for _, consumer := range consumers {
			producer := s.sender(named, consumer.address)
			producer.put(numbered(5)...)
			producer.detach()
			held = append(held, consumer.fetch("0"))
		}
		n.begin()
		n.end()
		accept(held...)
		for _, consumer := range consumers {
			s.sender(named, consumer.address).put(number(5))
			consumer.grant(10)
			consumer.expect(numbers(1, 6)...)
			consumer.expectOnly()
		}
	})
}

// The outcome released would invite a retry, and a link without credit would block the service that replies.
func TestSendToADeletedTemporaryQueueIsRefused(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"same-leader", "new-leader"} {
		simulated(t, name, func(t *simulation) {
			leader, follower := startLeaderAndFollower(t)
			requester := follower.connect(t)
			address := requester.temporary("temporary-queue")
			follower.publish(address, "reply")
			requester.conn.close()
			time.Sleep(time.Second)
			if name == "new-leader" {
				if err := leader.process.(*simProcess).Cluster("broker").Transfer(follower.id); err != nil {
					t.Fatal(err)
				}
				time.Sleep(time.Second)
			}

			s, began := follower.connect(t), time.Now()
			if got := s.sender(anonymous, address).send(text("late")).outcome(); !got.rejectedWith(amqp.ErrCondNotFound) {
				t.Errorf("anonymous sender: outcome %v, want rejected with %s", got, amqp.ErrCondNotFound)
			}
			late := s.sender(named, address)
			late.awaitDetach()
			if err := late.peerDetach.Error; err == nil || err.Condition != amqp.ErrCondNotFound {
				t.Errorf("named sender: detached with %v, want %s", err, amqp.ErrCondNotFound)
			}
			if took := time.Since(began); took > time.Second {
				t.Errorf("the refusals took %v, want at most 1s", took)
			}
		})
	}
}

// hostPatience is how long a temporary queue waits for a broker (QUEUE 8.1, 8.3).
const hostPatience = 45 * time.Second

// The first broker returns with the queue that it has had, and the second restarts.
func TestSendersStayWithATemporaryQueueThatHasMoved(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first, second := interior(t, "A", storeSection(t), queueSection("a")), interior(t, "B", storeSection(t), queueSection("b"))
		access := interior(t, "X").join(first, second)
		start(first, access)
		access.awaitOnline(first)
		s := access.connect(t)
		address := s.temporary("temporary-queue")
		consumer, producer := s.receiver(address), access.connect(t).sender(anonymous, address)
		start(second)
		access.awaitOnline(second)
		first.process.Terminate(t)
		time.Sleep(hostPatience)
		producer.put(durable("at the second"))
		accept(consumer.fetch("at the second"))
		start(first)
		access.awaitOnline(first)

		second.process.Terminate(t)
		time.Sleep(time.Second)
		sent := producer.send(durable("during its restart"))
		time.Sleep(time.Second)
		start(second)
		sent.expectOutcome(amqp.CodeAccepted)
		consumer.fetch("during its restart")
	})
}

// A member loses the leadership again before its router has connected to its broker.
func TestTransfersInQuickSuccession(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t)
		s := access.connect(t)
		address := s.temporary("temporary-queue")
		producer, consumer := s.sender(anonymous, address), s.receiver(address)
		for n := range 6 {
			producer.send(number(n))
			c.transferFrom(c.awaitLeader())
		}
		consumer.grant(10)
		consumer.expect(numbers(0, 6)...)
		consumer.expectOnly()
	})
}

// The record of the second broker stays for a while after that has stopped. The first broker may never see it.
func TestTemporaryQueueReturnsToItsFirstBroker(t *testing.T) {
	t.Parallel()
	for name, overlap := range map[string]time.Duration{"overlap": 15 * time.Second, "no-overlap": 0} {
		simulated(t, name, func(t *simulation) {
			first, second := interior(t, "A", storeSection(t), queueSection("a")), interior(t, "B", storeSection(t), queueSection("b"))
			access := interior(t, "X").join(first, second)
			start(first, access)
			access.awaitOnline(first)
			s := access.connect(t)
			address := s.temporary("temporary-queue")
			start(second)
			access.awaitOnline(second)
			first.process.Terminate(t)
			time.Sleep(hostPatience + 5*time.Second)
			start(first)
			time.Sleep(overlap)
			second.process.Kill()
			time.Sleep(hostPatience + time.Second)
			access.publish(address, "reply")
			s.receiver(address).fetch("reply")
		})
	}
}

// QUEUE 9.2: the subscriber cannot be told, so the operator is.
func TestLossesOfAnAbsentSubscriberAreReported(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, section("topic", attributes{"name": "news", "maxCount": 5}))
		consumer := access.connect(t).receiver("news", subscriber)
		heal := t.cutOff(access)
		host.publish("news", numbers(0, 10)...)
		expectEvent(t, host, "broker warning", `subscription to "news" is full`)
		time.Sleep(65 * time.Second)
		expectEvent(t, host, "broker warning", "deleted with their messages (count: 1)")
		heal()
		access.awaitOnline(host)
		access.publish("news", "after")
		consumer.fetch("after")
	})
}

// QUEUE 9.6
func TestOperatorsCommandsHandOverVolatileMessages(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"stop", "remove", "stop-all"} {
		simulated(t, name, func(t *simulation) {
			c, access := startClusterAndAccess(t, topicSection("news"))
			s, leader := access.connect(t), c.awaitLeader()
			consumers := []*receiver{s.receiver(s.temporary("temporary-queue")), s.receiver("news", subscriber)}
			for _, r := range consumers {
				access.publish(r.address, "kept")
			}
			member := leader.process.(*simProcess).Cluster("broker")
			var err error
			switch name {
			case "stop":
				err = member.Stop(leader.id)
			case "remove":
				err = member.Remove(leader.id)
			default:
				err = member.StopAll()
				for _, m := range c.members {
					m.process.Terminate(t)
				}
				start(c.members...)
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, r := range consumers {
				r.fetch("kept")
			}
		})
	}
}

// QUEUE 9.2: after a failed transfer, the publisher's link returns before that of the subscriber, which holds no message.
func TestFullSubscriptionStillStopsItsPublisher(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, section("topic", attributes{"name": "news", "maxCount": 10}))
		leader := c.awaitLeader()
		t.Cleanup(t.network.Delay(simnet.Around(access.id), 50*time.Millisecond))
		r, p := access.connect(t).receiver("news", subscriber), leader.connect(t).sender(named, "news")
		sent := 0
		fill := func() {
			for ; sent < 30 && p.within(time.Second, func() bool { return p.credit() > 0 }); sent++ {
				p.send(number(sent))
			}
		}
		fill()
		target := c.members[(slices.Index(c.members, leader)+1)%len(c.members)]
		target.process.Kill()
		if leader.process.(*simProcess).Cluster("broker").Transfer(target.id) == nil {
			t.Fatal("the transfer has succeeded")
		}
		fill()
		for _, body := range numbers(0, sent) {
			accept(r.fetch(body))
		}
	})
}

// QUEUE 9.2: the subscriber is at the leader's router, and its subscription fills up while the next leader waits for it.
func TestLostSubscriberRefusesNoPublish(t *testing.T) {
	t.Parallel()
	sections := []string{section("topic", attributes{"name": "news", "maxSize": 20000})}
	forInterruptions(t, []string{"leader-kill", "leader-stop"}, sections, func(t *simulation, i interruption) {
		i.host.connect(t).receiver("news", subscriber).grant(1000)
		p := i.access.connect(t).sender(named, "news")
		i.access.publish("q", "stores the ledger")
		i.begin()
		for range 30 {
			p.put(durable(largeBody(3000)))
		}
	})
}

// QUEUE 9.6: the attach to the second broker fits into a frame only without its binding.
func TestLinkWithoutResumptionLeavesAnotherBrokersHandover(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		name := strings.Repeat("n", 250)
		first, second := interior(t, "A", storeSection(t), topicSection(name)), interior(t, "B", storeSection(t), topicSection(name))
		access := interior(t, "X").join(first)
		access.connectTo(second.listen(attributes{"role": "inter-router", "maxFrameSize": 512}))
		start(first, access)
		access.awaitOnline(first)
		r := access.connect(t).receiver(name, subscriber)
		first.publish(name, "kept")
		start(second)
		access.awaitOnline(second)
		first.process.Terminate(t)
		start(first)
		r.fetch("kept")
	})
}

// QUEUE 8.1: another client gives up its request meanwhile.
func TestTemporaryQueueFromAFailoverStoresMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, queueSection("q"))
		access.publish("q", "the leader is online")
		c.awaitLeader().process.Kill()
		time.Sleep(200 * time.Millisecond)
		impatient, a := access.connect(t), senderAttach()
		a.Target.Dynamic, a.Target.Capabilities = true, symbols("temporary-queue")
		impatient.conn.do(func() { impatient.sendAttach("", a) })
		impatient.conn.close()

		s := access.connect(t)
		address := s.temporary("temporary-queue")
		s.sender(anonymous, address).put(text("reply"))
		s.receiver(address).fetch("reply")
	})
}

// QUEUE 8.1
func TestTemporaryQueueFromALongOutageIsAnAddress(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		killAndWait(host)
		time.Sleep(hostPatience - 10*time.Second)
		s := access.connect(t)
		r := s.receiver(s.temporary("temporary-queue"))
		s.sender(named, r.address).send(text("reply"))
		r.fetch("reply")
	})
}

func TestTemporaryQueueWaitsForASlowRestart(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, other := interior(t, "A", storeSection(t), queueSection("q")), interior(t, "Z", storeSection(t), queueSection("z"))
		access := interior(t, "X").join(host, other)
		start(host, access)
		awaitQueue(t, access.clients, "q")
		s := access.connect(t)
		r := s.receiver(s.temporary("temporary-queue"))
		access.publish(r.address, "kept")
		start(other)
		access.awaitOnline(other)
		host.process.Terminate(t)
		time.Sleep(30 * time.Second)
		start(host)
		r.fetch("kept")
	})
}

// QUEUE 8.3: at some latency, the creator's retry falls between the loss of the last route and the update of the directory.
func TestTemporaryQueueWaitsForABrokerThatIsCutOff(t *testing.T) {
	t.Parallel()
	for latency := 3 * time.Millisecond; latency < 8*time.Millisecond; latency += time.Millisecond {
		simulated(t, latency.String(), func(t *simulation) {
			t.Cleanup(t.network.Delay(simnet.Around("X"), latency))
			host := interior(t, "A", storeSection(t))
			transit := interior(t, "B").join(host)
			other := interior(t, "C", storeSection(t)).join(transit)
			access := interior(t, "X").join(host, other)
			start(host, transit, access)
			access.awaitOnline(host)
			s := access.connect(t)
			var queues []string
			for range 10 {
				queues = append(queues, s.temporary("temporary-queue"))
				s.sender(named, queues[len(queues)-1]).put(text("kept"))
			}
			start(other)
			for range 3 {
				time.Sleep(time.Minute) // so that no host has changed lately
				heal := t.network.Block(simnet.Around(host.id))
				access.awaitOffline(host)
				heal()
			}
			for _, name := range queues {
				s.receiver(name).fetch("kept")
			}
		})
	}
}
