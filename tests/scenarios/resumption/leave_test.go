package resumption

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// These tests cover clients that close their links around an outage (QUEUE 9.2).

// holdThree sends three messages to "q", and returns a consumer that has them.
func holdThree(t *Simulation, at *Router) (*Receiver, []*Delivery) {
	at.Publish("q", Numbers(0, 3)...)
	r := at.Connect(t).Receiver("q")
	r.Grant(3)
	return r, r.Expect(Numbers(0, 3)...)
}

// The route of the client's router does not change.
func TestLastOutcomesPassASilentRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"))
		transit, spare := Interior(t, "B").Join(host), Interior(t, "C")
		spare.Sections = append(spare.Sections, Section("connector",
			Attributes{"host": "127.0.0.1", "port": host.Listen(Attributes{"role": "inter-router"}), "role": "inter-router", "cost": 5}))
		hub := Interior(t, "H").Join(transit, spare)
		access := Edge(t, "X").Join(hub)
		Start(host, transit, spare, hub, access)
		hub.AwaitCost(host, 2)
		access.AwaitOnline(host)
		r, held := holdThree(t, access)

		t.Cleanup(t.Network.Block(simnet.Around(transit.ID)))
		Accept(held...)
		r.Conn.Close()
		expectQueued(t, host)
	})
}

// The former leader still seems reachable when the new one stops waiting for the consumer.
func TestLastOutcomesReachTheNextLeader(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		access.Process.Terminate(t)
		access.Settings = Attributes{"helloMaxAgeSeconds": 8}
		Start(access)
		AwaitMesh(append(c.Members, access)...)
		r, held := holdThree(t, access)
		rival := access.Connect(t).Receiver("q")
		rival.Grant(10)
		time.Sleep(time.Second)

		t.Cleanup(t.Network.Block(simnet.Around(c.AwaitLeader().ID)))
		Accept(held...)
		r.Conn.Close()
		time.Sleep(20 * time.Second)
		rival.ExpectOnly()
	})
}

// The second loss comes at each step between the claims and the confirmation of the outcomes.
func TestLastOutcomesSurviveASecondLoss(t *testing.T) {
	t.Parallel()
	for step := range 6 {
		Simulated(t, fmt.Sprint(step), func(t *Simulation) {
			awaitClaims := t.WatchFor("/claims/")
			host, access := StartHostAndAccess(t, nil)
			r, held := holdThree(t, access)
			KillAndWait(host)
			Accept(held...)
			r.Conn.Close()
			Start(host)
			awaitClaims()
			time.Sleep(time.Duration(step)*time.Millisecond + 100*time.Microsecond)
			t.Network.Reset(simnet.Between(host.ID, access.ID))
			expectQueued(t, host)
		})
	}
}

func TestReplacementOfAClosedConsumerContinuesInOrder(t *testing.T) {
	t.Parallel()
	ForInterruptions(t, []string{"restart", "leader-kill"}, nil, func(t *Simulation, n Interruption) {
		r, held := holdThree(t, n.Access)
		n.Access.Publish("q", "3")
		n.Begin()
		time.Sleep(10 * time.Millisecond)
		Accept(held[:2]...)
		r.Conn.Close()
		replacement := n.Access.Connect(t).Receiver("q")
		replacement.Grant(10)
		n.End()
		replacement.Expect("2", "3")
	})
}

// One client after another leaves messages that wait for their queue.
func TestClosedSendersLeaveMemoryToOthers(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "4M"})
		KillAndWait(host)
		for range 100 {
			p := access.Connect(t).Sender(Anonymous, "q")
			for range 4 {
				p.Send(Durable(LargeBody(15_000)), Presettled)
			}
			p.Conn.Close()
		}
		sent := access.Connect(t).Sender(Anonymous, "q").Send(Durable(LargeBody(15_000)))
		time.Sleep(time.Second)
		Start(host)
		sent.ExpectOutcome(amqp.CodeAccepted)
	})
}

// The backlog takes more than half of messageMemory.
func TestClosedSenderKeepsItsBacklog(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 90
		host, access := StartHostAndAccess(t, Attributes{"messageMemory": "16M"})
		p := access.Connect(t).Sender(Anonymous, "q")
		KillAndWait(host)
		for range count {
			p.Send(Durable(LargeBody(100_000)), Presettled)
		}
		p.Conn.Close()
		Start(host)
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": count})
	})
}

func TestDroppedMessagesOfAClosedSenderAreReported(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		p := access.Connect(t).Sender(Anonymous, "q")
		KillAndWait(host)
		p.Send(Number(0))
		p.Conn.Close()
		time.Sleep(65 * time.Second)
		access.Agent(t).Must("FORGET", "knownBroker", host.ID+":broker", nil)
		ExpectEvent(t, access, "messages dropped", "was deleted")
	})
}

func TestLastOutcomesOutlastALongOutage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		r, held := holdThree(t, access)
		host.Process.Terminate(t)
		Accept(held[:2]...)
		r.Conn.Close()
		time.Sleep(15 * time.Minute)
		Start(host)
		expectQueued(t, host, "2")
	})
}

// The consumer has acknowledged nothing. Its detach is held up in the silent router, so its link still has the messages.
func TestReplacementOfAConsumerOnASilentPathContinuesInOrder(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := Interior(t, "A", StoreSection(t), QueueSection("q")), Interior(t, "X")
		transit, startSpare := startTwoPaths(t, access, host)
		r, _ := holdThree(t, access)
		host.Publish("q", "3")
		startSpare()
		t.Cleanup(t.Network.Block(simnet.Around(transit.ID)))
		r.Conn.Cut()
		replacement := access.Connect(t).Receiver("q")
		replacement.Grant(10)
		replacement.Expect(Numbers(0, 4)...)
	})
}

// The consumer ends at each step of its claims. The relay then keeps the consumer's link, which has the messages, until the leaving link arrives.
func TestReplacementOfAClaimingConsumerContinuesInOrder(t *testing.T) {
	t.Parallel()
	ends := map[string]func(*Conn){"closed": (*Conn).Close, "cut": (*Conn).Cut}
	for name, end := range ends {
		for step := range 8 {
			Simulated(t, fmt.Sprint(name, "-", step), func(t *Simulation) {
				awaitClaims := t.WatchFor("/claims/")
				host := Interior(t, "A", StoreSection(t), QueueSection("q"))
				relay := Interior(t, "P").Join(host)
				access := Interior(t, "X").Join(relay)
				Start(host, relay, access)
				access.AwaitOnline(host)
				r, _ := holdThree(t, access)
				host.Publish("q", "3")

				t.Network.Reset(simnet.Between(host.ID, relay.ID))
				awaitClaims()
				time.Sleep(time.Duration(step)*time.Millisecond + 100*time.Microsecond)
				end(r.Conn)
				replacement := access.Connect(t).Receiver("q")
				replacement.Grant(10)
				replacement.Expect(Numbers(0, 4)...)
			})
		}
	}
}

// The queue no longer waits for the closed consumer, and its replacement asks for messages while the claims are answered.
func TestLateLeavingLinkKeepsTheOrder(t *testing.T) {
	t.Parallel()
	for step := range 6 {
		Simulated(t, fmt.Sprint(step), func(t *Simulation) {
			awaitClaims := t.WatchFor("/claims/")
			host, access := StartHostAndAccess(t, nil)
			r, _ := holdThree(t, access)
			host.Publish("q", "3")
			heal := t.CutOff(access)
			access.AwaitOffline(host)
			r.Conn.Close()
			replacement := host.Connect(t).Receiver("q")
			heal()
			awaitClaims()
			time.Sleep(time.Duration(step)*time.Millisecond + 100*time.Microsecond)
			replacement.Grant(10)
			replacement.Expect(Numbers(0, 4)...)
		})
	}
}

// The broker no longer waits for the consumer when its claim arrives.
func TestClosedConsumersTransactionCommitsAfterAnOutage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		access.Publish("q", "held")
		s := access.Connect(t)
		r, control := s.Receiver("q"), s.Controller()
		held := r.Fetch("held")
		heal := t.CutOff(access)
		access.AwaitOffline(host)
		time.Sleep(3 * time.Second)
		x := control.Declare()
		x.Acknowledge(held)
		r.Detach()
		heal()
		x.Commit()
		expectQueued(t, host)
	})
}

// QUEUE 9.2: the consumer closes just before the leader falls silent.
func TestNewLeaderDoesNotWaitForAClosedConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		leader, closed := c.AwaitLeader(), access.Connect(t).Receiver("q")
		r, _ := holdThree(t, access)
		access.Publish("q", "next")
		closed.Conn.Close()
		time.Sleep(10 * time.Millisecond)
		t.Cleanup(t.Network.Block(simnet.Around(leader.ID)))
		began := time.Now()
		r.Fetch("next")
		if took := time.Since(began); took > 6*time.Second {
			t.Errorf("the pause took %v", took)
		}
	})
}

// The consumer's link to shard A has a slow path, and a new link would take a faster one. The loss of shard B calls for leaving links.
func TestLeavingLinkDoesNotOvertakeTheLastOutcomes(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"shard-lost-before", "shard-lost-after", "path-lost-too"} {
		Simulated(t, name, func(t *Simulation) {
			host, other := Interior(t, "A", StoreSection(t), QueueSection("q")), Interior(t, "B", StoreSection(t), QueueSection("q"))
			transit := Interior(t, "P").Join(host)
			access := Interior(t, "X").Join(host, transit, other)
			openShortcut := t.Network.Block(simnet.Between(access.ID, host.ID))
			Start(host, transit, access)
			access.AwaitOnline(host)
			r, held := holdThree(t, access)
			openShortcut()
			Start(other)
			access.AwaitCost(host, 1)
			access.AwaitOnline(other)
			rival := host.Connect(t).Receiver("q")
			rival.Grant(10)
			time.Sleep(time.Second)

			t.Cleanup(t.Network.Delay(simnet.Between(access.ID, transit.ID), 200*time.Millisecond))
			heal := t.Network.Block(simnet.Around(other.ID))
			if name == "shard-lost-before" {
				access.AwaitOffline(other)
			}
			Accept(held...)
			r.Conn.Close()
			t.Network.Reset(simnet.Around(other.ID))
			heal()
			if name == "path-lost-too" {
				time.Sleep(100 * time.Millisecond)
				transit.Process.Kill()
			}
			time.Sleep(15 * time.Second)
			rival.ExpectOnly()
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}

// The consumer moves to the waypoint and back, while its first link to shard A waits for outcomes. A restart of B raises the generation.
func TestNewLinkKeepsTheMessagesOfARetiredOne(t *testing.T) {
	t.Parallel()
	for _, steps := range []string{
		"share unshare accept",
		"share enlist unshare commit",
		"share enlist wait unshare commit",
		"restart share unshare share enlist unshare commit",
		"restart share unshare accept",
		"share unshare restart share unshare accept",
		"restart share unshare restart share unshare enlist commit",
	} {
		Simulated(t, steps, func(t *Simulation) {
			host, other := Interior(t, "A", StoreSection(t), QueueSection("q")), Interior(t, "B", StoreSection(t), QueueSection("q"))
			access := Interior(t, "X").Join(host, other)
			Start(host, access)
			access.AwaitOnline(host)
			r, held := holdThree(t, access)
			Start(other)
			access.AwaitOnline(other)
			rival := host.Connect(t).Receiver("q")
			rival.Grant(10)
			time.Sleep(time.Second)
			var service *Receiver
			var x *Txn
			for step := range strings.FieldsSeq(steps) {
				switch step {
				case "restart":
					KillAndWait(other)
					access.AwaitOffline(other)
					Start(other)
				case "share":
					service = access.Connect(t).Receiver("q", WithCapability("qd.waypoint"))
				case "unshare":
					service.Conn.Close()
				case "accept":
					Accept(held...)
				case "enlist":
					x = r.Session.Controller().Declare()
					for _, d := range held {
						x.Acknowledge(d)
					}
					continue // skip the pause: the retired link is now idle, and ends within a second
				case "wait": // only the pause below, during which the idle link ends
				case "commit":
					x.Commit()
				}
				time.Sleep(70 * time.Second)
			}
			rival.ExpectOnly()
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}
