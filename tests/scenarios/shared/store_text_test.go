package shared

import (
	"fmt"
	"testing"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios in which a store and its router have different shared texts (CFG B42).

const (
	clashingListener = "listener { name: clash; host: 127.0.0.1; port: 9000 }\n"
	clashingAddress  = "address { name: clash; prefix: a }"
	clusterQueue     = "queue { name: q; broker: broker; routers: * }"
)

func ringTemplate(broker, prefix string, maxCount int) string {
	return fmt.Sprintf("queueTemplate { prefix: %s; broker: %s; limitPolicy: ring; maxCount: %d; routers: * }", prefix, broker, maxCount)
}

// expectTenKept checks that a template creates a queue which keeps ten messages.
func expectTenKept(r *Router, queue string) {
	r.T.Helper()
	r.Publish(queue, Numbers(0, 10)...)
	expectQueue(r, queue, Attributes{"msgDepth": 10})
}

func TestRouterTakesTheNextStoredTextAfterARefusal(t *testing.T) {
	simulate(t, func(t *Simulation) {
		leader, member := startMembersWithSecondBroker(t)
		member.PublishShared(2, ringTemplate("b2", "${router}.r", 100))
		member.AddSection(clashingListener)
		leader.PublishShared(3, clusterQueue, clashingAddress)
		expectQueue(member, "q", nil)
		member.Process.Kill()
		member.WriteShared(1, ringTemplate("b2", "${router}.r", 2))
		Start(member)
		AwaitSerial(2, member)
		expectTenKept(member, member.ID+".r.x")
	})
}

func TestStoreThatLosesATieKeepsItsTemplatesAndNonDurableQueues(t *testing.T) {
	simulate(t, func(t *Simulation) {
		leader, member := startMembersWithSecondBroker(t)
		member.PublishShared(2, ringTemplate("b2", "${router}.r", 100), "queue { name: ${router}.v; broker: b2; durable: no; routers: * }")
		winner := []string{ringTemplate("b2", "${router}.r", 2), clusterQueue}
		leader.PublishShared(2, winner...)
		awaitProblem(member, problem.SharedConfiguration, "The store of broker b2 has serial 2", "keeps the queues, topics and templates")
		expectTenKept(member, member.ID+".r.tie")
		member.Reload()
		expectTenKept(member, member.ID+".r.reload")

		member.Process.Kill()
		member.WriteShared(2, winner...)
		Start(member)
		expectQueue(member, member.ID+".v", Attributes{"durable": false})
		expectTenKept(member, member.ID+".r.restart")

		member.PublishShared(3, ringTemplate("b2", "${router}.r", 50), clusterQueue)
		member.AwaitAbsence("queue", member.ID+".v")
		expectTenKept(member, member.ID+".r.next")
		expectQueue(member, member.ID+".r.next", Attributes{"maxCount": 50})
		expectNoProblem(member, problem.SharedConfiguration)
	})
}

func TestLeaderThatRefusesTheNewerTextUsesItsTemplates(t *testing.T) {
	simulate(t, func(t *Simulation) {
		template := func(maxCount int) string {
			return fmt.Sprintf("queueTemplate { prefix: r; limitPolicy: ring; maxCount: %d; routers: A, B, C }", maxCount)
		}
		hub, c := startCluster(t, template(2))
		leader := c.AwaitLeader()
		late := c.Follower(leader)
		late.AddSection(clashingListener)
		hub.PublishShared(2, template(100), "queue { name: volatile; durable: no; routers: A, B, C }", clashingAddress)
		AwaitSerial(2, leader)
		c.MakeLeader(late)
		expectTenKept(late, "r.x")
		expectQueue(late, "volatile", Attributes{"durable": false})
		AwaitSerial(1, late)
	})
}

// The template in the store's text has the name of a listener, so the broker can use no text.
func TestBrokerThatCannotUseItsStoredTextHasNoSharedSections(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const topic = "topic { name: t; routers: Hub }"
		hub := Interior(t, "Hub", StoreSection(t), "subscription { topic: t; name: s }\n").
			Serve(2, topic, ring("Hub", 100), "queueTemplate { name: clash; prefix: r; routers: Hub }")
		Start(hub)
		hub.Publish("ring", Numbers(0, 10)...)
		hub.Process.Kill()
		hub.Sections = append(hub.Sections, clashingListener)
		hub.WriteShared(1, topic, ring("Hub", 2), "queueTemplate { name: old; prefix: r; limitPolicy: ring; maxCount: 2; routers: Hub }")
		Start(hub)
		awaitProblem(hub, problem.SharedConfiguration, "has serial 2", "counts as offline")
		hub.AwaitAbsence("queueTemplate", "old")
		expectQueue(hub, "ring", Attributes{"maxCount": 100, "msgDepth": 10})

		hub.RemoveSection(clashingListener)
		AwaitSerial(2, hub)
		expectTenKept(hub, "r.x")
		hub.Publish("t", "kept")
		hub.ExpectQueued("t::s", "kept")
	})
}
