package queues

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
)

// A pendingCommit is a transaction that has sent one message to the queue "q" and is about to commit.
type pendingCommit struct {
	*txn
	producer *sender
}

func prepareCommit(t testing.TB, access *router) pendingCommit {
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
	commit := c.controller.send(command(amqp.CodeDischarge, c.id, false))
	c.producer.session.dynamicReceiver() // a round trip
	return commit
}

// loseTraffic holds back what one router sends to another. The returned function ends their connection, which loses those bytes.
func (s *simulation) loseTraffic(from, to *router) (reset func()) {
	unblock := s.network.Block(func(a, b string) bool { return a == from.id && b == to.id })
	return func() {
		s.network.Reset(simnet.Between(from.id, to.id))
		unblock()
	}
}

// TestCommitWhoseAnswerIsLost covers QUEUE 5.6: the router finds out the result, or says that it cannot.
func TestCommitWhoseAnswerIsLost(t *testing.T) {
	t.Parallel()
	single := func(t *simulation) (host, access *router) {
		host = interior(t, "A", storeSection(t), queueSection("q"))
		access = interior(t, "B").join(host)
		start(host, access)
		return host, access
	}
	simulated(t, "it took effect", func(t *simulation) {
		host, access := single(t)
		x := prepareCommit(t, access)
		reset := t.loseTraffic(host, access)
		commit := x.start()
		host.agent(t).await("queue", "q", attributes{"msgDepth": 2})
		reset()
		commit.expectOutcome(amqp.CodeAccepted)
	})
	simulated(t, "it never arrived", func(t *simulation) {
		host, access := single(t)
		x := prepareCommit(t, access)
		reset := t.loseTraffic(access, host)
		commit := x.start()
		reset()
		if got := commit.outcome(); !got.rejectedWith(condRollback) {
			t.Errorf("commit: outcome %v, want rejected with %s", got, condRollback)
		}
		host.connect(t).receiver("q").expectOnly("first")
	})
	for name, want := range map[string][]string{"it took effect": {"first", "second"}, "it never arrived": {"first"}} {
		simulated(t, name+" before an orderly restart", func(t *simulation) {
			host, access := single(t)
			x := prepareCommit(t, access)
			from, to := access, host
			if len(want) > 1 {
				from, to = host, access
			}
			reset := t.loseTraffic(from, to)
			commit := x.start()
			host.agent(t).await("queue", "q", attributes{"msgDepth": len(want)})
			host.process.Terminate(t)
			reset()
			start(host)
			if got := commit.outcome(); len(want) > 1 {
				commit.expectOutcome(amqp.CodeAccepted)
			} else if !got.rejectedWith(condRollback) {
				t.Errorf("commit: outcome %v, want rejected with %s", got, condRollback)
			}
			host.connect(t).receiver("q").expectOnly(want...)
		})
	}
	simulated(t, "the broker crashed", func(t *simulation) {
		host, access := single(t)
		prepareCommit(t, access).commit()
		accept(host.connect(t).receiver("q").expectOnly("first", "second")...)
		host.agent(t).await("queue", "q", attributes{"msgDepth": 0})
		host.process.Terminate(t) // The journal that it saves must not answer for later commits.
		start(host)
		x := prepareCommit(t, access)
		reset := t.loseTraffic(host, access)
		commit := x.start()
		host.agent(t).await("queue", "q", attributes{"msgDepth": 2})
		host.process.Kill()
		reset()
		start(host)
		if got := commit.outcome(); !got.rejectedWith("qd:transaction-in-doubt") {
			t.Errorf("commit: outcome %v, want rejected as in doubt", got)
		}
	})
	simulated(t, "the leader died", func(t *simulation) {
		c := newCluster(t, []string{queueSection("q")})
		access := interior(t, "D").join(c.members...)
		start(c.members...)
		leader := c.awaitLeader()
		start(access)
		rig.Eventually(t, patience, func() bool { // the route to the leader must be the connection that loses the answer
			direct := 0
			for _, node := range access.query(t, "router.node", "cost") {
				if rig.Number(node["cost"]) == 1 {
					direct++
				}
			}
			return direct == len(c.members)
		}, func() string { return "the client's router has no direct route to every member" })
		x := prepareCommit(t, access)
		reset := t.loseTraffic(leader, access)
		commit := x.start()
		leader.agent(t).await("queue", "q", attributes{"msgTotalEnqueues": 3}) // with the probe
		leader.process.Kill()
		reset()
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

// TestClientCannotUseReservedAddresses covers QUEUE 2.1: they would bypass policy, or forge the directory.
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
