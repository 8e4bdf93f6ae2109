package queues

import (
	"slices"
	"sync"
	"testing"
	"time"

	brokercluster "qdrouter/broker/cluster"
	"qdrouter/internal/queuelink"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
)

// startTwoPaths connects access to the hosts through two transit routers. The broker links pass through the first one, because the
// second starts only with startSpare.
func startTwoPaths(t *simulation, access *router, hosts ...*router) (transit *router, startSpare func()) {
	transit, spare := interior(t, "P").join(hosts...), interior(t, "Q").join(hosts...)
	access.join(transit, spare)
	start(hosts...)
	start(transit, access)
	awaitMesh(append(slices.Clone(hosts), transit)...)
	awaitQueue(t, access.clients, "q")
	return transit, func() {
		start(spare)
		spare.awaitNeighbours(append(slices.Clone(hosts), access)...)
	}
}

// QUEUE 9.4: the claims arrive while the leader withdraws the offers of the lost link.
func TestClaimsDoNotDependOnTheCommitTime(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		t.diskLatency = 10 * time.Millisecond
		access := edge(t, "X")
		transit, startSpare := startTwoPaths(t, access, newCluster(t, []string{queueSection("q")}).members...)
		s := access.connect(t)
		control, producer, consumer := s.controller(), s.sender(named, "q"), s.receiver("q")
		producer.put(numbered(5)...)
		consumer.grant(100)
		held := consumer.expect(numbers(0, 5)...)
		startSpare()
		transit.process.Kill()
		x := control.declare()
		x.acknowledge(held[0])
		x.post(producer, durable("result"))
		x.commit()
		accept(held[1:]...)
		consumer.expect("result")
		consumer.expectOnly()
	})
}

// QUEUE 9.2: the edge router has a second uplink, so the rival must not get the messages of its consumer.
func TestEdgeConsumerKeepsItsMessagesWhenItsUplinkFails(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(*simulation, *router){
		"kill":    func(_ *simulation, transit *router) { transit.process.Kill() },
		"stop":    func(t *simulation, transit *router) { transit.process.Terminate(t) },
		"drain":   func(_ *simulation, transit *router) { transit.process.(*simProcess).drain() },
		"silence": func(t *simulation, transit *router) { t.Cleanup(t.network.Block(simnet.Around(transit.id))) },
	} {
		simulated(t, name, func(t *simulation) {
			host, access := interior(t, "A", storeSection(t), queueSection("q")), edge(t, "X")
			transit, startSpare := startTwoPaths(t, access, host)
			consumer, rival := access.connect(t).receiver("q"), host.connect(t).receiver("q")
			host.publish("q", "held")
			held := consumer.fetch("held")
			rival.grant(10)
			startSpare()
			fault(t, transit)
			time.Sleep(25 * time.Second) // beyond the idle timeout
			accept(held)
			rival.expectOnly()
			host.agent(t).await("queue", "q", attributes{"msgDepth": 0})
		})
	}
}

// QUEUE 9.2: the client acknowledges its message and detaches, as a polling consumer does.
func TestAcknowledgementBeforeADetachSurvivesALostPath(t *testing.T) {
	t.Parallel()
	for delay := time.Duration(0); delay < 5*time.Millisecond; delay += time.Millisecond {
		simulated(t, delay.String(), func(t *simulation) {
			t.diskLatency = 2 * time.Millisecond
			host, access := interior(t, "A", storeSection(t), queueSection("q")), edge(t, "X")
			transit, startSpare := startTwoPaths(t, access, host)
			s := access.connect(t)
			consumer := s.receiver("q")
			host.publish("q", "held")
			held := consumer.fetch("held")
			rival := host.connect(t).receiver("q")
			rival.grant(10)
			startSpare()
			accept(held)
			consumer.sendDetach()
			time.Sleep(delay)
			transit.process.Kill()
			time.Sleep(10 * time.Second)
			rival.expectOnly()
		})
	}
}

// QUEUE 9.5: the leader changes after the consumer's router has crashed.
func TestMarkSurvivesALaterFailover(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"same-leader", "new-leader"} {
		simulated(t, name, func(t *simulation) {
			c, access := startClusterAndAccess(t, queueSection("q"))
			access.connect(t).sender(named, "q").put(durable("held"))
			access.connect(t).receiver("q").fetch("held")
			access.process.Kill()
			time.Sleep(5 * time.Second)
			if name == "new-leader" {
				c.failOver()
			}
			expectDeliveryCount(c.awaitLeader().connect(t).receiver("q").fetch("held"), 1)
		})
	}
}

// QUEUE 9.6: a restarted member becomes the leader before other routers have connected to its router again.
func TestRestartedLeaderWaitsForConsumers(t *testing.T) {
	t.Parallel()
	for _, pause := range []time.Duration{50 * time.Millisecond, 5 * time.Second} {
		simulated(t, pause.String(), func(t *simulation) {
			c, access := startClusterAndAccess(t, queueSection("q"))
			member := c.members[0] // It has no connectors.
			for c.awaitLeader() != c.members[2] {
				c.transferFrom(c.awaitLeader())
			}
			access.publish("q", "held")
			held := access.connect(t).receiver("q").fetch("held")
			member.process.Terminate(t)
			start(member)
			time.Sleep(pause)
			c.transferFrom(c.members[2])
			rival := member.connect(t).receiver("q")
			rival.grant(10)
			time.Sleep(15 * time.Second)
			accept(held)
			rival.expectOnly()
		})
	}
}

// QUEUE 9.6: in a rolling restart, the new leader has so far reached the client's router only through the former one.
func TestNewLeaderThatHasJustStartedWaitsForConsumers(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, queueSection("q"))
		leader, next := c.members[0], c.members[1] // next has a connector only to leader
		for c.awaitLeader() != leader {
			c.transferFrom(c.awaitLeader())
		}
		access.publish("q", "held")
		held := access.connect(t).receiver("q").fetch("held")
		next.process.Terminate(t)
		time.Sleep(7 * time.Second) // The connectors of the other routers now try at long intervals.
		start(next)
		next.awaitCost(access, 2)
		rival := next.connect(t).receiver("q")
		rival.grant(1)
		member := next.process.(*simProcess).Cluster("broker")
		rig.Eventually(t, patience, func() bool { return member.Status().State == brokercluster.Ready }, func() string { return "it has not caught up" })
		leader.process.Terminate(t)
		access.awaitCost(next, 1)
		accept(held)
		next.agent(t).await("queue", "q", attributes{"msgDepth": 0})
		rival.expectOnly()
	})
}

// QUEUE 9.2: the subscriber's edge router has ended, and it reconnects at once.
func TestSubscriberIsNotLockedOutByItsFormerRouter(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"stop", "silent-restart"} {
		simulated(t, name, func(t *simulation) {
			host, access := interior(t, "A", storeSection(t), queueSection("q"), topicSection("news")), edge(t, "X")
			transit, startSpare := startTwoPaths(t, access, host)
			subscribe := func(at *router) *receiver {
				return dialAs(t, at.clients, "alice").session().receiver("news", durableSubscriber("sub"))
			}
			first, next := subscribe(access), host
			host.publish("news", "held")
			first.fetch("held")
			startSpare()
			if name == "stop" {
				access.process.Terminate(t)
			} else {
				t.Cleanup(t.network.Block(simnet.Around(transit.id)))
				access.process.Kill()
				start(access)
				next = access
			}
			expectDeliveryCount(subscribe(next).fetch("held"), 1)
		})
	}
}

// QUEUE 9.2: the subscriber's detach is lost on a silent uplink of the broker's router, and its next link takes the other uplink.
func TestSubscriberIsNotLockedOutByItsClosedLink(t *testing.T) {
	t.Parallel()
	for pause := time.Second; pause < 12*time.Second; pause += 2 * time.Second {
		simulated(t, pause.String(), func(t *simulation) {
			first := interior(t, "A")
			access := interior(t, "X").join(first)
			host := edge(t, "E", storeSection(t), topicSection("news")).join(first, access)
			start(first, host)
			first.awaitOnline(host)
			start(access)
			access.awaitNeighbours(first, host)
			access.awaitOnline(host)
			s := dialAs(t, access.clients, "alice").session()
			former := s.receiver("news", durableSubscriber("sub"))
			host.publish("news", "taken", "kept")
			accept(former.fetch("taken"))
			t.Cleanup(t.network.Block(simnet.Between(first.id, host.id)))
			former.suspend()
			time.Sleep(pause)
			s.receiver("news", durableSubscriber("sub")).fetch("kept")
		})
	}
}

// A polling consumer ends each call with a drain. The draining router waits for the other consumer's outcome meanwhile.
func TestDrainOfARouterDoesNotBlockAPollingConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		access.publish("q", "held")
		access.connect(t).receiver("q").fetch("held")
		poller := access.connect(t).receiver("q")
		poller.expectOnly()
		var draining sync.WaitGroup
		defer draining.Wait()
		draining.Go(host.process.(*simProcess).drain)
		for range 20 {
			began := time.Now()
			if poller.expectOnly(); time.Since(began) > time.Second {
				t.Fatalf("a poll took %v of simulated time", time.Since(began))
			}
			time.Sleep(100 * time.Millisecond)
		}
	})
}

// QUEUE 9.6: the leader is also the edge router's active uplink, and the edge router notices its silence long after the election.
func TestNewLeaderWaitsForRoutersBehindASilentOne(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, other := startClusterAndAccess(t, queueSection("q"))
		leader, access := c.awaitLeader(), edge(t, "E")
		access.join(leader, other)
		unblock := t.network.Block(simnet.Between(access.id, other.id))
		leader.reload()
		other.reload()
		start(access)
		access.awaitOnline(leader)
		unblock()
		time.Sleep(queuelink.ReconnectGrace) // a member that has just started waits in any case
		_, held := holdThree(t, access)
		rival := other.connect(t).receiver("q")
		rival.grant(10)

		t.Cleanup(t.network.Block(simnet.Around(leader.id)))
		time.Sleep(25 * time.Second) // beyond the idle timeout
		accept(held...)
		other.publish("q", "next")
		rival.expect("next")
	})
}

// QUEUE 9.2: the broker's edge router leaves a silent uplink, whose other end keeps it until the idle timeout.
func TestBrokerAtAnEdgeWaitsForItsSilentUplink(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		access, host := interior(t, "A"), edge(t, "E", storeSection(t), queueSection("q"))
		spare := interior(t, "B").join(access)
		host.join(access, spare)
		start(access, host)
		access.awaitOnline(host)
		start(spare)
		spare.awaitNeighbours(access, host)
		_, held := holdThree(t, access)
		rival := host.connect(t).receiver("q")
		rival.grant(10)

		t.Cleanup(t.network.Block(simnet.Between(host.id, access.id)))
		time.Sleep(25 * time.Second) // beyond the idle timeout
		accept(held...)
		rival.expectOnly()
		host.agent(t).await("queue", "q", attributes{"msgDepth": 0})
	})
}

// QUEUE 9.2: the first consumer's link is on a slower path than that of the one which replaces it.
func TestNextConsumerStartsWithTheReturnedMessages(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"close", "router-restart"} {
		simulated(t, name, func(t *simulation) {
			host := interior(t, "A", storeSection(t), queueSection("q"))
			detour := interior(t, "B").join(host)
			access := interior(t, "X").join(detour, host)
			unblock := t.network.Block(simnet.Between(access.id, host.id))
			start(host, detour, access)
			access.awaitOnline(host)
			first, _ := holdThree(t, access)
			host.publish("q", "3")
			unblock()
			access.awaitCost(host, 1)

			if name == "close" {
				t.Cleanup(t.network.Delay(simnet.Around(detour.id), 50*time.Millisecond))
				access.connect(t).receiver("q").conn.close() // its detach is unanswered too
				first.conn.close()
			} else {
				t.Cleanup(t.network.Block(simnet.Around(detour.id)))
				access.process.Kill()
				start(access)
			}
			next := access.connect(t).receiver("q")
			next.grant(10)
			next.expect(numbers(0, 4)...)
		})
	}
}

// QUEUE 9.6: the network grows together slowly after the restart. A consumer whose router has restarted too will not return.
func TestRestartedBrokerWaitsWhileRoutersConnect(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"late", "restarted"} {
		simulated(t, name, func(t *simulation) {
			host := interior(t, "A", storeSection(t), queueSection("q"))
			near, access := interior(t, "B").join(host), interior(t, "X").join(host)
			start(host, near, access)
			access.awaitOnline(host)
			_, held := holdThree(t, access)
			host.process.Terminate(t)
			if name == "restarted" {
				access.process.Kill()
				start(host, access)
				began := time.Now()
				host.connect(t).receiver("q").fetch("0")
				if took := time.Since(began); took >= queuelink.ReconnectGrace/2 {
					t.Errorf("the queue has waited %v for a process that has ended", took)
				}
				return
			}
			time.AfterFunc(6*time.Second, t.network.Block(simnet.Between(host.id, near.id)))
			time.AfterFunc(11*time.Second, t.network.Block(simnet.Between(host.id, access.id)))
			start(host)
			rival := host.connect(t).receiver("q")
			rival.grant(10)
			accept(held...)
			access.publish("q", "next")
			rival.expect("next")
		})
	}
}

// QUEUE 9.6: the message is suspect already, so its delivery needs no offer.
func TestNewLeaderKnowsAConsumerThatHasJustAttached(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, queueSection("q"))
		leader := c.awaitLeader()
		follower := c.members[(slices.Index(c.members, leader)+1)%len(c.members)]
		rival := follower.connect(t).receiver("q")
		access.publish("q", "held")
		access.connect(t).receiver("q").fetch("held")
		access.process.Kill()
		start(access)
		access.awaitNeighbours(c.members...)

		held := access.connect(t).receiver("q").fetch("held")
		leader.process.Kill()
		t.Cleanup(t.network.Delay(simnet.Around(access.id), 20*time.Millisecond))
		rival.grant(10)
		accept(held)
		access.publish("q", "next")
		rival.expect("next")
	})
}

// QUEUE 9.6
func TestNewLeaderDoesNotWaitForTheKilledOnesConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		leader, follower := startLeaderAndFollower(t)
		holdThree(t, leader)
		leader.process.Kill()
		follower.publish("q", "3")
		follower.connect(t).receiver("q").expectOnly(numbers(0, 4)...)
	})
}

// QUEUE 9.6: the leadership moves before the consumer's router has noticed that its path is silent.
func TestNewLeaderWaitsForARouterOnASilentPath(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"interior", "edge"} {
		simulated(t, mode, func(t *simulation) {
			c, access := newCluster(t, []string{queueSection("q")}), interior(t, "X")
			if mode == "edge" {
				access = edge(t, "X")
			}
			transit, startSpare := startTwoPaths(t, access, c.members...)
			_, held := holdThree(t, access)
			leader := c.awaitLeader()
			rival := leader.connect(t).receiver("q")
			rival.grant(10)
			startSpare()
			time.Sleep(queuelink.ReconnectGrace) // a member that has just started waits in any case
			t.Cleanup(t.network.Block(simnet.Around(transit.id)))
			c.transferFrom(leader)
			accept(held...)
			access.publish("q", "next")
			rival.expect("next")
		})
	}
}

// QUEUE 9.2: the drain closes the edge router's only uplink some seconds before it stops the broker.
func TestDrainOfABrokerKeepsTheMessagesOfItsEdgeRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("q"))
		access, other := edge(t, "E").join(host), interior(t, "B").join(host)
		start(host, access, other)
		awaitQueue(t, access.clients, "q")
		other.awaitOnline(host)
		_, held := holdThree(t, access)
		rival := other.connect(t).receiver("q")
		rival.grant(10)

		host.process.(*simProcess).drain()
		accept(held...)
		heal := t.cutOff(access) // so that the rival returns first
		start(host)
		other.publish("q", "next")
		heal()
		rival.expect("next")
	})
}

// QUEUE 9.6: the drain begins before the edge router has returned, and its many clients make it outlast the wait for that router.
func TestDrainJustAfterARestartKeepsWaitingForAnEdgeRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("q"), queueSection("busy"))
		access, other := edge(t, "E").join(host), interior(t, "B").join(host)
		start(host, access, other)
		awaitQueue(t, access.clients, "q")
		other.awaitOnline(host)
		_, held := holdThree(t, access)
		rival := other.connect(t).receiver("q")
		rival.grant(10)

		host.process.Terminate(t)
		heal := t.cutOff(access)
		start(host)
		for range 400 {
			host.connect(t)
		}
		host.publish("busy", "unsettled")
		host.connect(t).receiver("busy").fetch("unsettled")
		host.process.(*simProcess).drain()
		heal()
		accept(held...)
		start(host)
		other.publish("q", "next")
		rival.expect("next")
	})
}
