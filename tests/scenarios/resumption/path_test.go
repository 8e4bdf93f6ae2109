package resumption

import (
	"slices"
	"sync"
	"testing"
	"time"

	brokercluster "qdrouter/broker/cluster"
	"qdrouter/internal/timing"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// startTwoPaths connects access to the hosts through two transit routers. The broker links pass through the first one, because the
// second starts only with startSpare.
func startTwoPaths(t *Simulation, access *Router, hosts ...*Router) (transit *Router, startSpare func()) {
	transit, spare := Interior(t, "P").Join(hosts...), Interior(t, "Q").Join(hosts...)
	access.Join(transit, spare)
	Start(hosts...)
	Start(transit, access)
	AwaitMesh(append(slices.Clone(hosts), transit)...)
	AwaitQueue(t, access.Clients, "q")
	return transit, func() {
		Start(spare)
		spare.AwaitNeighbours(append(slices.Clone(hosts), access)...)
	}
}

// QUEUE 9.4: the claims arrive while the leader withdraws the offers of the lost link.
func TestClaimsDoNotDependOnTheCommitTime(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = 10 * time.Millisecond
		access := Edge(t, "X")
		transit, startSpare := startTwoPaths(t, access, NewCluster(t, []string{QueueSection("q")}).Members...)
		s := access.Connect(t)
		control, producer, consumer := s.Controller(), s.Sender(Named, "q"), s.Receiver("q")
		producer.Put(Numbered(5)...)
		consumer.Grant(100)
		held := consumer.Expect(Numbers(0, 5)...)
		startSpare()
		transit.Process.Kill()
		x := control.Declare()
		x.Acknowledge(held[0])
		x.Post(producer, Durable("result"))
		x.Commit()
		Accept(held[1:]...)
		consumer.Expect("result")
		consumer.ExpectOnly()
	})
}

// QUEUE 9.2: the edge router has a second uplink, so the rival must not get the messages of its consumer.
func TestEdgeConsumerKeepsItsMessagesWhenItsUplinkFails(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*Simulation, *Router){
		"kill":    func(_ *Simulation, transit *Router) { transit.Process.Kill() },
		"stop":    func(t *Simulation, transit *Router) { transit.Process.Terminate(t) },
		"drain":   func(_ *Simulation, transit *Router) { transit.Process.(*SimProcess).Drain() },
		"silence": func(t *Simulation, transit *Router) { t.Cleanup(t.Network.Block(simnet.Around(transit.ID))) },
	} {
		Simulated(t, name, func(t *Simulation) {
			host, access := Interior(t, "A", StoreSection(t), QueueSection("q")), Edge(t, "X")
			transit, startSpare := startTwoPaths(t, access, host)
			consumer, rival := access.Connect(t).Receiver("q"), host.Connect(t).Receiver("q")
			host.Publish("q", "held")
			held := consumer.Fetch("held")
			rival.Grant(10)
			startSpare()
			fault(t, transit)
			time.Sleep(25 * time.Second) // beyond the idle timeout
			Accept(held)
			rival.ExpectOnly()
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		})
	}
}

// QUEUE 9.2: the client acknowledges its message and detaches, as a polling consumer does.
func TestAcknowledgementBeforeADetachSurvivesALostPath(t *testing.T) {
	t.Parallel()
	for delay := time.Duration(0); delay < 5*time.Millisecond; delay += time.Millisecond {
		Simulated(t, delay.String(), func(t *Simulation) {
			t.DiskLatency = 2 * time.Millisecond
			host, access := Interior(t, "A", StoreSection(t), QueueSection("q")), Edge(t, "X")
			transit, startSpare := startTwoPaths(t, access, host)
			s := access.Connect(t)
			consumer := s.Receiver("q")
			host.Publish("q", "held")
			held := consumer.Fetch("held")
			rival := host.Connect(t).Receiver("q")
			rival.Grant(10)
			startSpare()
			Accept(held)
			consumer.SendDetach()
			time.Sleep(delay)
			transit.Process.Kill()
			time.Sleep(10 * time.Second)
			rival.ExpectOnly()
		})
	}
}

// QUEUE 9.5: the leader changes after the consumer's router has crashed.
func TestMarkSurvivesALaterFailover(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"same-leader", "new-leader"} {
		Simulated(t, name, func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			access.Connect(t).Sender(Named, "q").Put(Durable("held"))
			access.Connect(t).Receiver("q").Fetch("held")
			access.Process.Kill()
			time.Sleep(5 * time.Second)
			if name == "new-leader" {
				c.FailOver()
			}
			ExpectDeliveryCount(c.AwaitLeader().Connect(t).Receiver("q").Fetch("held"), 1)
		})
	}
}

// QUEUE 9.6: a restarted member becomes the leader before other routers have connected to its router again.
func TestRestartedLeaderWaitsForConsumers(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{50 * time.Millisecond, 5 * time.Second} {
		Simulated(t, pause.String(), func(t *Simulation) {
			c, access := StartClusterAndAccess(t, QueueSection("q"))
			member := c.Members[0] // It has no connectors.
			for c.AwaitLeader() != c.Members[2] {
				c.TransferFrom(c.AwaitLeader())
			}
			access.Publish("q", "held")
			held := access.Connect(t).Receiver("q").Fetch("held")
			member.Process.Terminate(t)
			Start(member)
			time.Sleep(pause)
			c.TransferFrom(c.Members[2])
			rival := member.Connect(t).Receiver("q")
			rival.Grant(10)
			time.Sleep(15 * time.Second)
			Accept(held)
			rival.ExpectOnly()
		})
	}
}

// QUEUE 9.6: in a rolling restart, the new leader has so far reached the client's router only through the former one.
func TestNewLeaderThatHasJustStartedWaitsForConsumers(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		leader, next := c.Members[0], c.Members[1] // next has a connector only to leader
		for c.AwaitLeader() != leader {
			c.TransferFrom(c.AwaitLeader())
		}
		access.Publish("q", "held")
		held := access.Connect(t).Receiver("q").Fetch("held")
		next.Process.Terminate(t)
		time.Sleep(8 * time.Second) // The connectors of the other routers now try at long intervals.
		Start(next)
		next.AwaitCost(access, 2)
		rival := next.Connect(t).Receiver("q")
		rival.Grant(1)
		member := next.Process.(*SimProcess).Cluster("broker")
		rig.Eventually(t, Patience, func() bool { return member.Status().State == brokercluster.Ready }, func() string { return "it has not caught up" })
		leader.Process.Terminate(t)
		access.AwaitCost(next, 1)
		Accept(held)
		next.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		rival.ExpectOnly()
	})
}

// QUEUE 9.2: the subscriber's edge router has ended, and it reconnects at once.
func TestSubscriberIsNotLockedOutByItsFormerRouter(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"stop", "silent-restart"} {
		Simulated(t, name, func(t *Simulation) {
			host, access := Interior(t, "A", StoreSection(t), QueueSection("q"), TopicSection("news")), Edge(t, "X")
			transit, startSpare := startTwoPaths(t, access, host)
			subscribe := func(at *Router) *Receiver {
				return DialAs(t, at.Clients, "alice").Session().Receiver("news", DurableSubscriber("sub"))
			}
			first, next := subscribe(access), host
			host.Publish("news", "held")
			first.Fetch("held")
			startSpare()
			if name == "stop" {
				access.Process.Terminate(t)
			} else {
				t.Cleanup(t.Network.Block(simnet.Around(transit.ID)))
				access.Process.Kill()
				Start(access)
				next = access
			}
			ExpectDeliveryCount(subscribe(next).Fetch("held"), 1)
		})
	}
}

// QUEUE 9.2: the subscriber's detach is lost on a silent uplink of the broker's router, and its next link takes the other uplink.
func TestSubscriberIsNotLockedOutByItsClosedLink(t *testing.T) {
	t.Parallel()
	for pause := time.Second; pause < 12*time.Second; pause += 2 * time.Second {
		Simulated(t, pause.String(), func(t *Simulation) {
			first := Interior(t, "A")
			access := Interior(t, "X").Join(first)
			host := Edge(t, "E", StoreSection(t), TopicSection("news")).Join(first, access)
			Start(first, host)
			first.AwaitOnline(host)
			Start(access)
			access.AwaitNeighbours(first, host)
			access.AwaitOnline(host)
			s := DialAs(t, access.Clients, "alice").Session()
			former := s.Receiver("news", DurableSubscriber("sub"))
			host.Publish("news", "taken", "kept")
			Accept(former.Fetch("taken"))
			t.Cleanup(t.Network.Block(simnet.Between(first.ID, host.ID)))
			former.Suspend()
			time.Sleep(pause)
			s.Receiver("news", DurableSubscriber("sub")).Fetch("kept")
		})
	}
}

// A polling consumer ends each call with a drain. The draining router waits for the other consumer's outcome meanwhile.
func TestDrainOfARouterDoesNotBlockAPollingConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		access.Publish("q", "held")
		access.Connect(t).Receiver("q").Fetch("held")
		poller := access.Connect(t).Receiver("q")
		poller.ExpectOnly()
		var draining sync.WaitGroup
		defer draining.Wait()
		draining.Go(host.Process.(*SimProcess).Drain)
		for range 20 {
			began := time.Now()
			if poller.ExpectOnly(); time.Since(began) > time.Second {
				t.Fatalf("a poll took %v of simulated time", time.Since(began))
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// QUEUE 9.6: the leader is also the edge router's active uplink, and the edge router notices its silence long after the election.
func TestNewLeaderWaitsForRoutersBehindASilentOne(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, other := StartClusterAndAccess(t, QueueSection("q"))
		leader, access := c.AwaitLeader(), Edge(t, "E")
		access.Join(leader, other)
		unblock := t.Network.Block(simnet.Between(access.ID, other.ID))
		leader.Reload()
		other.Reload()
		Start(access)
		access.AwaitOnline(leader)
		unblock()
		time.Sleep(timing.ReconnectGrace) // a member that has just started waits in any case
		_, held := holdThree(t, access)
		rival := other.Connect(t).Receiver("q")
		rival.Grant(10)

		t.Cleanup(t.Network.Block(simnet.Around(leader.ID)))
		time.Sleep(25 * time.Second) // beyond the idle timeout
		Accept(held...)
		other.Publish("q", "next")
		rival.Expect("next")
	})
}

// QUEUE 9.2: the broker's edge router leaves a silent uplink, whose other end keeps it until the idle timeout.
func TestBrokerAtAnEdgeWaitsForItsSilentUplink(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		access, host := Interior(t, "A"), Edge(t, "E", StoreSection(t), QueueSection("q"))
		spare := Interior(t, "B").Join(access)
		host.Join(access, spare)
		Start(access, host)
		access.AwaitOnline(host)
		Start(spare)
		spare.AwaitNeighbours(access, host)
		_, held := holdThree(t, access)
		rival := host.Connect(t).Receiver("q")
		rival.Grant(10)

		t.Cleanup(t.Network.Block(simnet.Between(host.ID, access.ID)))
		time.Sleep(25 * time.Second) // beyond the idle timeout
		Accept(held...)
		rival.ExpectOnly()
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
	})
}

// QUEUE 9.2: the first consumer's link is on a slower path than that of the one which replaces it.
func TestNextConsumerStartsWithTheReturnedMessages(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"close", "router-restart"} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), QueueSection("q"))
			detour := Interior(t, "B").Join(host)
			access := Interior(t, "X").Join(detour, host)
			unblock := t.Network.Block(simnet.Between(access.ID, host.ID))
			Start(host, detour, access)
			access.AwaitOnline(host)
			first, _ := holdThree(t, access)
			host.Publish("q", "3")
			unblock()
			access.AwaitCost(host, 1)

			if name == "close" {
				t.Cleanup(t.Network.Delay(simnet.Around(detour.ID), 50*time.Millisecond))
				access.Connect(t).Receiver("q").Conn.Close() // its detach is unanswered too
				first.Conn.Close()
			} else {
				t.Cleanup(t.Network.Block(simnet.Around(detour.ID)))
				access.Process.Kill()
				Start(access)
			}
			next := access.Connect(t).Receiver("q")
			next.Grant(10)
			next.Expect(Numbers(0, 4)...)
		})
	}
}

// QUEUE 9.6: the network grows together slowly after the restart. A consumer whose router has restarted too will not return.
func TestRestartedBrokerWaitsWhileRoutersConnect(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"late", "restarted"} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), QueueSection("q"))
			near, access := Interior(t, "B").Join(host), Interior(t, "X").Join(host)
			Start(host, near, access)
			access.AwaitOnline(host)
			_, held := holdThree(t, access)
			host.Process.Terminate(t)
			if name == "restarted" {
				access.Process.Kill()
				Start(host, access)
				began := time.Now()
				host.Connect(t).Receiver("q").Fetch("0")
				if took := time.Since(began); took >= timing.ReconnectGrace/2 {
					t.Errorf("the queue has waited %v for a process that has ended", took)
				}
				return
			}
			time.AfterFunc(6*time.Second, t.Network.Block(simnet.Between(host.ID, near.ID)))
			time.AfterFunc(11*time.Second, t.Network.Block(simnet.Between(host.ID, access.ID)))
			Start(host)
			rival := host.Connect(t).Receiver("q")
			rival.Grant(10)
			Accept(held...)
			access.Publish("q", "next")
			rival.Expect("next")
		})
	}
}

// QUEUE 9.6: the message is suspect already, so its delivery needs no offer.
func TestNewLeaderKnowsAConsumerThatHasJustAttached(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		leader := c.AwaitLeader()
		follower := c.Members[(slices.Index(c.Members, leader)+1)%len(c.Members)]
		rival := follower.Connect(t).Receiver("q")
		access.Publish("q", "held")
		access.Connect(t).Receiver("q").Fetch("held")
		access.Process.Kill()
		Start(access)
		access.AwaitNeighbours(c.Members...)

		held := access.Connect(t).Receiver("q").Fetch("held")
		leader.Process.Kill()
		t.Cleanup(t.Network.Delay(simnet.Around(access.ID), 20*time.Millisecond))
		rival.Grant(10)
		Accept(held)
		access.Publish("q", "next")
		rival.Expect("next")
	})
}

// QUEUE 9.6
func TestNewLeaderDoesNotWaitForTheKilledOnesConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		leader, follower := StartLeaderAndFollower(t)
		holdThree(t, leader)
		leader.Process.Kill()
		follower.Publish("q", "3")
		follower.Connect(t).Receiver("q").ExpectOnly(Numbers(0, 4)...)
	})
}

// QUEUE 9.6: the leadership moves before the consumer's router has noticed that its path is silent.
func TestNewLeaderWaitsForARouterOnASilentPath(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"interior", "edge"} {
		Simulated(t, mode, func(t *Simulation) {
			c, access := NewCluster(t, []string{QueueSection("q")}), Interior(t, "X")
			if mode == "edge" {
				access = Edge(t, "X")
			}
			transit, startSpare := startTwoPaths(t, access, c.Members...)
			_, held := holdThree(t, access)
			leader := c.AwaitLeader()
			rival := leader.Connect(t).Receiver("q")
			rival.Grant(10)
			startSpare()
			time.Sleep(timing.ReconnectGrace) // a member that has just started waits in any case
			t.Cleanup(t.Network.Block(simnet.Around(transit.ID)))
			c.TransferFrom(leader)
			Accept(held...)
			access.Publish("q", "next")
			rival.Expect("next")
		})
	}
}

// QUEUE 9.2: the drain closes the edge router's only uplink some seconds before it stops the broker.
func TestDrainOfABrokerKeepsTheMessagesOfItsEdgeRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"))
		access, other := Edge(t, "E").Join(host), Interior(t, "B").Join(host)
		Start(host, access, other)
		AwaitQueue(t, access.Clients, "q")
		other.AwaitOnline(host)
		_, held := holdThree(t, access)
		rival := other.Connect(t).Receiver("q")
		rival.Grant(10)

		host.Process.(*SimProcess).Drain()
		Accept(held...)
		heal := t.CutOff(access) // so that the rival returns first
		Start(host)
		other.Publish("q", "next")
		heal()
		rival.Expect("next")
	})
}

// QUEUE 9.6: the drain begins before the edge router has returned, and its many clients make it outlast the wait for that router.
func TestDrainJustAfterARestartKeepsWaitingForAnEdgeRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"), QueueSection("busy"))
		access, other := Edge(t, "E").Join(host), Interior(t, "B").Join(host)
		Start(host, access, other)
		AwaitQueue(t, access.Clients, "q")
		other.AwaitOnline(host)
		_, held := holdThree(t, access)
		rival := other.Connect(t).Receiver("q")
		rival.Grant(10)

		host.Process.Terminate(t)
		heal := t.CutOff(access)
		Start(host)
		for range 400 {
			host.Connect(t)
		}
		host.Publish("busy", "unsettled")
		host.Connect(t).Receiver("busy").Fetch("unsettled")
		host.Process.(*SimProcess).Drain()
		heal()
		Accept(held...)
		Start(host)
		other.Publish("q", "next")
		rival.Expect("next")
	})
}
