package queues

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
)

// A pendingCommit is a transaction that has sent one message to the queue "q" and is about to commit.
type pendingCommit struct {
	*txn
	producer *sender
}

func prepareCommit(t *testing.T, access *router) pendingCommit {
	t.Helper()
	awaitQueue(t, access.clients, "q")
	s := access.connect(t)
	control, producer := s.controller(), s.sender(named, "q")
	first := control.declare() // so that the router's links to the broker are attached
	first.post(producer, durable("first"))
	first.commit()
	x := control.declare()
	x.post(producer, durable("second"))
	return pendingCommit{x, producer}
}

// start sends the commit, and returns once the client's router has read it.
func (c pendingCommit) start() *delivery {
	commit := c.controller.send(&amqp.Message{Body: amqp.Described{Descriptor: uint64(amqp.CodeDischarge), Value: amqp.List{c.id, false}}})
	c.producer.session.dynamicReceiver() // a round trip
	return commit
}

// TestCommitWhoseAnswerIsLost covers QUEUE 5.6: the router finds out the result, or says that it cannot.
func TestCommitWhoseAnswerIsLost(t *testing.T) {
	t.Parallel()
	single := func(t *testing.T) (host, access *router, path *relay) {
		t.Parallel()
		host, access = interior(t, "A", storeSection(t), queueSection("q")), interior(t, "B")
		path = access.relayTo(host)
		start(host, access)
		return host, access, path
	}
	t.Run("it took effect", func(t *testing.T) {
		host, access, path := single(t)
		x := prepareCommit(t, access)
		path.current().dropsAnswers.Store(true)
		commit := x.start()
		host.agent(t).await("queue", "q", attributes{"msgDepth": 2})
		path.reset()
		commit.expectOutcome(amqp.CodeAccepted)
	})
	t.Run("it never arrived", func(t *testing.T) {
		host, access, path := single(t)
		x := prepareCommit(t, access)
		path.current().dropsRequests.Store(true)
		commit := x.start()
		path.reset()
		if got := commit.outcome(); !got.rejectedWith(condRollback) {
			t.Errorf("commit: outcome %v, want rejected with %s", got, condRollback)
		}
		host.connect(t).receiver("q").expectOnly("first")
	})
	t.Run("the broker restarted", func(t *testing.T) {
		host, access, path := single(t)
		x := prepareCommit(t, access)
		path.current().dropsAnswers.Store(true)
		commit := x.start()
		host.agent(t).await("queue", "q", attributes{"msgDepth": 2})
		host.process.Kill()
		path.reset()
		start(host)
		if got := commit.outcome(); !got.rejectedWith("qd:transaction-in-doubt") {
			t.Errorf("commit: outcome %v, want rejected as in doubt", got)
		}
	})
	t.Run("the leader died", func(t *testing.T) {
		t.Parallel()
		c, access := newCluster(t, []string{queueSection("q")}), interior(t, "D")
		paths := map[*router]*relay{}
		for _, member := range c.members {
			paths[member] = access.relayTo(member)
		}
		start(c.members...)
		leader := c.awaitLeader()
		start(access)
		rig.Eventually(t, patience, func() bool { // the route to the leader must be the relay that drops the answer
			direct := 0
			for _, node := range access.query(t, "router.node", "cost") {
				if rig.Number(node["cost"]) == 1 {
					direct++
				}
			}
			return direct == len(c.members)
		}, func() string { return "the client's router has no direct route to every member" })
		x := prepareCommit(t, access)
		paths[leader].current().dropsAnswers.Store(true)
		commit := x.start()
		leader.agent(t).await("queue", "q", attributes{"msgTotalEnqueues": 3}) // with the probe
		c.failOver()
		commit.expectOutcome(amqp.CodeAccepted)
		access.connect(t).receiver("q").expectOnly("first", "second")
	})
}

// TestExternalCoordinatorCannotCommitWorkOnEmbeddedQueue covers QUEUE 5.8.
func TestExternalCoordinatorCannotCommitWorkOnEmbeddedQueue(t *testing.T) {
	t.Parallel()
	external := rig.StartBroker(t, "outside")
	route := func(prefix string) string {
		return section("linkRoute", attributes{"prefix": prefix, "direction": "in", "connection": "external"})
	}
	// Both brokers have the container id "broker"; the embedded queue's autolinks must tell them apart.
	r := standalone(t, queueSection("q"), route("outside"), route("$coordinator"),
		section("connector", attributes{"name": "external", "role": "route-container", "host": "127.0.0.1", "port": external.Port()}))
	start(r)
	awaitQueue(t, r.clients, "q")
	rig.Eventually(t, patience, func() bool { return r.query(t, "router.config.linkRoute", "operStatus")[1]["operStatus"] == "active" },
		func() string { return "the link route for the coordinator is not active" })
	s := r.connect(t)
	control, outside, inside := s.controller(), s.sender(named, "outside"), s.sender(named, "q")

	mixed := control.declare()
	mixed.post(outside, text("rolled back"))
	inside.send(text("refused"), mixed.enlist).expectOutcome(amqp.CodeRejected)
	mixed.expectFailedCommit()

	alone := control.declare()
	alone.post(outside, text("committed"))
	alone.commit()
	if depth := external.Depth(t, "outside"); depth != 1 {
		t.Errorf("the external queue has %d messages, want 1", depth)
	}
	s.receiver("q").expectOnly()
}

// TestClientCannotUseReservedAddresses covers QUEUE 2.6: they would bypass policy, or forge the directory.
func TestClientCannotUseReservedAddresses(t *testing.T) {
	t.Parallel()
	r := standalone(t, queueSection("q"))
	start(r)
	for _, address := range []string{"$broker/R:broker/queue/q", "/$broker/R:broker/queue/q", "$queues/x//q"} {
		if err := r.connect(t).receiver(address).expectRefusal(); err.Condition != "qd:forbidden" {
			t.Errorf("a receiver from %s was refused with %v, want qd:forbidden", address, err)
		}
	}
}
