package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// These tests cover clients that close their links around an outage (QUEUE 9.2).

// holdThree sends three messages to "q", and returns a consumer that has them.
func holdThree(t *simulation, at *router) (*receiver, []*delivery) {
	at.publish("q", numbers(0, 3)...)
	r := at.connect(t).receiver("q")
	r.grant(3)
	return r, r.expect(numbers(0, 3)...)
}

// The route of the client's router does not change.
func TestLastOutcomesPassASilentRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("q"))
		transit, spare := interior(t, "B").join(host), interior(t, "C")
		spare.sections = append(spare.sections, section("connector",
			attributes{"host": "127.0.0.1", "port": host.listen(attributes{"role": "inter-router"}), "role": "inter-router", "cost": 5}))
		hub := interior(t, "H").join(transit, spare)
		access := edge(t, "X").join(hub)
		start(host, transit, spare, hub, access)
		hub.awaitCost(host, 2)
		access.awaitOnline(host)
		r, held := holdThree(t, access)

		t.Cleanup(t.network.Block(simnet.Around(transit.id)))
		accept(held...)
		r.conn.close()
		expectQueued(t, host)
	})
}

// The former leader still seems reachable when the new one stops waiting for the consumer.
func TestLastOutcomesReachTheNextLeader(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, queueSection("q"))
		access.process.Terminate(t)
		access.settings = attributes{"helloMaxAgeSeconds": 8}
		start(access)
		awaitMesh(append(c.members, access)...)
		r, held := holdThree(t, access)
		rival := access.connect(t).receiver("q")
		rival.grant(10)
		time.Sleep(time.Second)

		t.Cleanup(t.network.Block(simnet.Around(c.awaitLeader().id)))
		accept(held...)
		r.conn.close()
		time.Sleep(20 * time.Second)
		rival.expectOnly()
	})
}

// The second loss comes at each step between the claims and the confirmation of the outcomes.
func TestLastOutcomesSurviveASecondLoss(t *testing.T) {
	t.Parallel()
	for step := range 6 {
		simulated(t, fmt.Sprint(step), func(t *simulation) {
			awaitClaims := t.watchFor("/claims/")
			host, access := startHostAndAccess(t, nil)
			r, held := holdThree(t, access)
			killAndWait(host)
			accept(held...)
			r.conn.close()
			start(host)
			awaitClaims()
			time.Sleep(time.Duration(step)*time.Millisecond + 100*time.Microsecond)
			t.network.Reset(simnet.Between(host.id, access.id))
			expectQueued(t, host)
		})
	}
}

func TestReplacementOfAClosedConsumerContinuesInOrder(t *testing.T) {
	t.Parallel()
	forInterruptions(t, []string{"restart", "leader-kill"}, nil, func(t *simulation, n interruption) {
		r, held := holdThree(t, n.access)
		n.access.publish("q", "3")
		n.begin()
		time.Sleep(10 * time.Millisecond)
		accept(held[:2]...)
		r.conn.close()
		replacement := n.access.connect(t).receiver("q")
		replacement.grant(10)
		n.end()
		replacement.expect("2", "3")
	})
}

// One client after another leaves messages that wait for their queue.
func TestClosedSendersLeaveMemoryToOthers(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, attributes{"messageMemory": "4M"})
		killAndWait(host)
		for range 100 {
			p := access.connect(t).sender(anonymous, "q")
			for range 4 {
				p.send(durable(largeBody(15_000)), presettled)
			}
			p.conn.close()
		}
		sent := access.connect(t).sender(anonymous, "q").send(durable(largeBody(15_000)))
		time.Sleep(time.Second)
		start(host)
		sent.expectOutcome(amqp.CodeAccepted)
	})
}

// The backlog takes more than half of messageMemory.
func TestClosedSenderKeepsItsBacklog(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const count = 90
		host, access := startHostAndAccess(t, attributes{"messageMemory": "16M"})
		p := access.connect(t).sender(anonymous, "q")
		killAndWait(host)
		for range count {
			p.send(durable(largeBody(100_000)), presettled)
		}
		p.conn.close()
		start(host)
		host.agent(t).await("queue", "q", attributes{"msgDepth": count})
	})
}

func TestDroppedMessagesOfAClosedSenderAreReported(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		p := access.connect(t).sender(anonymous, "q")
		killAndWait(host)
		p.send(number(0))
		p.conn.close()
		time.Sleep(65 * time.Second)
		expectEvent(t, access, "messages dropped", "unavailable for 1m0s")
	})
}

func TestLastOutcomesOutlastALongOutage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		r, held := holdThree(t, access)
		host.process.Terminate(t)
		accept(held[:2]...)
		r.conn.close()
		time.Sleep(15 * time.Minute)
		start(host)
		expectQueued(t, host, "2")
	})
}

// The consumer has acknowledged nothing. Its detach is held up in the silent router, so its link still has the messages.
func TestReplacementOfAConsumerOnASilentPathContinuesInOrder(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := interior(t, "A", storeSection(t), queueSection("q")), interior(t, "X")
		transit, startSpare := startTwoPaths(t, access, host)
		r, _ := holdThree(t, access)
		host.publish("q", "3")
		startSpare()
		t.Cleanup(t.network.Block(simnet.Around(transit.id)))
		r.conn.cut()
		replacement := access.connect(t).receiver("q")
		replacement.grant(10)
		replacement.expect(numbers(0, 4)...)
	})
}

// The queue no longer waits for the closed consumer, and its replacement asks for messages while the claims are answered.
func TestLateLeavingLinkKeepsTheOrder(t *testing.T) {
	t.Parallel()
	for step := range 6 {
		simulated(t, fmt.Sprint(step), func(t *simulation) {
			awaitClaims := t.watchFor("/claims/")
			host, access := startHostAndAccess(t, nil)
			r, _ := holdThree(t, access)
			host.publish("q", "3")
			heal := t.cutOff(access)
			access.awaitOffline(host)
			r.conn.close()
			replacement := host.connect(t).receiver("q")
			heal()
			awaitClaims()
			time.Sleep(time.Duration(step)*time.Millisecond + 100*time.Microsecond)
			replacement.grant(10)
			replacement.expect(numbers(0, 4)...)
		})
	}
}

// The broker no longer waits for the consumer when its claim arrives.
func TestClosedConsumersTransactionCommitsAfterAnOutage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		access.publish("q", "held")
		s := access.connect(t)
		r, control := s.receiver("q"), s.controller()
		held := r.fetch("held")
		heal := t.cutOff(access)
		access.awaitOffline(host)
		time.Sleep(3 * time.Second)
		x := control.declare()
		x.acknowledge(held)
		r.detach()
		heal()
		x.commit()
		expectQueued(t, host)
	})
}

// QUEUE 9.2: the consumer closes just before the leader falls silent.
func TestNewLeaderDoesNotWaitForAClosedConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, queueSection("q"))
		leader, closed := c.awaitLeader(), access.connect(t).receiver("q")
		r, _ := holdThree(t, access)
		access.publish("q", "next")
		closed.conn.close()
		time.Sleep(10 * time.Millisecond)
		t.Cleanup(t.network.Block(simnet.Around(leader.id)))
		began := time.Now()
		r.fetch("next")
		if took := time.Since(began); took > 6*time.Second {
			t.Errorf("the pause took %v", took)
		}
	})
}
