package server

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/alloctest"
	"qdrouter/internal/testkit/testsize"
	"qdrouter/tests/freeport"
)

// A follower lists and withdraws a queue without a pass over the others.
func TestFollowerHandlesOnlyTheChangedQueue(t *testing.T) {
	testsize.Heavy(t)
	const others, allowed = 3000, 200 // bytes for each of the others; a copy of a definition has twice as many
	var queues strings.Builder
	for i := range others {
		queues.WriteString(section("queue", fmt.Sprint("name: q", i)))
	}
	members := fmt.Sprintf("members: A=127.0.0.1:%d,B=127.0.0.1:%d", freeport.Get(t), freeport.Get(t))
	// A busy machine must not change the leader.
	const patient = "electionTimeout: 2000\n    watchdogInterval: 60"
	member := func(id string) *testServer {
		return start(t, section("router", "id: "+id)+section("broker", "name: b", "dataDir: "+t.TempDir())+section("brokerCluster", members, patient)+queues.String())
	}
	leader, follower := member("A"), member("B")
	eventually(t, "a leader that has applied the file", func() bool {
		leader, follower = follower, leader
		return leader.Broker("b").AppliedSections() != ""
	})
	eventually(t, "a commit after that of the file", func() bool { // AppliedSections has the record as soon as it is proposed
		q, _ := leader.Broker("b").Queue("q0")
		q.Definition.MaxDeliveryAttempts++
		return leader.Broker("b").UpdateFor("", q.Definition) == nil
	})
	createAndDelete := func(name, address string) {
		if err := leader.Broker("b").CreateFor("", queue.Definition{Name: name, Durable: true, Waypoint: true}); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the follower to list "+name, func() bool { return follower.router.BrokerOf(address) == "b" })
		if err := leader.Broker("b").Delete(name, false, false); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the follower to withdraw "+name, func() bool { return follower.router.BrokerOf(address) == "" })
	}
	createAndDelete("/spelled", "spelled")
	attempt := 0 // an attempt also counts the flushes of the stores and state files that fall into it
	eventually(t, "a creation and a deletion that allocate little", func() bool {
		attempt++
		name := fmt.Sprint("new", attempt)
		used := alloctest.Bytes(func() { createAndDelete(name, name) })
		t.Logf("%d bytes beside %d queues", used, others)
		return used <= others*allowed
	})
	if err := leader.Broker("b").Delete("q1", false, false); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the follower to withdraw a queue of the file", func() bool { return follower.router.BrokerOf("q1") == "" })
	if follower.router.BrokerOf("q2") != "b" {
		t.Error("the follower has withdrawn another queue")
	}
}
