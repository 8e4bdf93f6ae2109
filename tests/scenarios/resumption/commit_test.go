package resumption

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// A pendingCommit is a transaction that has sent one message to the queue "q" and is about to commit.
type pendingCommit struct {
	*Txn
	producer *Sender
}

func prepareCommit(t testing.TB, access *Router) pendingCommit {
	t.Helper()
	AwaitQueue(t, access.Clients, "q")
	s := access.Connect(t)
	control, producer := s.Controller(), s.Sender(Named, "q")
	first := control.Declare() // so that the router's links to the broker are attached
	first.Post(producer, Durable("first"))
	first.Commit()
	x := control.Declare()
	x.Post(producer, Durable("second"))
	return pendingCommit{x, producer}
}

// start sends the commit, and returns once the client's router has read it.
func (c pendingCommit) start() *Delivery {
	commit := c.Controller.Send(Command(amqp.CodeDischarge, c.ID, false))
	c.producer.Session.DynamicReceiver() // a round trip
	return commit
}

// TestCommitWhoseAnswerIsLost covers QUEUE 5.6: the router finds out the result, or says that it cannot.
func TestCommitWhoseAnswerIsLost(t *testing.T) {
	t.Parallel()
	single := func(t *Simulation) (host, access *Router) {
		host = Interior(t, "A", StoreSection(t), QueueSection("q"))
		access = Interior(t, "B").Join(host)
		Start(host, access)
		return host, access
	}
	Simulated(t, "it took effect", func(t *Simulation) {
		host, access := single(t)
		x := prepareCommit(t, access)
		reset := t.LoseTraffic(host, access)
		commit := x.start()
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 2})
		reset()
		commit.ExpectOutcome(amqp.CodeAccepted)
	})
	Simulated(t, "it never arrived", func(t *Simulation) {
		host, access := single(t)
		x := prepareCommit(t, access)
		reset := t.LoseTraffic(access, host)
		commit := x.start()
		reset()
		if got := commit.Outcome(); !got.RejectedWith(CondRollback) {
			t.Errorf("commit: outcome %v, want rejected with %s", got, CondRollback)
		}
		host.Connect(t).Receiver("q").ExpectOnly("first")
	})
	for name, want := range map[string][]string{"it took effect": {"first", "second"}, "it never arrived": {"first"}} {
		Simulated(t, name+" before an orderly restart", func(t *Simulation) {
			host, access := single(t)
			x := prepareCommit(t, access)
			from, to := access, host
			if len(want) > 1 {
				from, to = host, access
			}
			reset := t.LoseTraffic(from, to)
			commit := x.start()
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": len(want)})
			host.Process.Terminate(t)
			reset()
			Start(host)
			if got := commit.Outcome(); len(want) > 1 {
				commit.ExpectOutcome(amqp.CodeAccepted)
			} else if !got.RejectedWith(CondRollback) {
				t.Errorf("commit: outcome %v, want rejected with %s", got, CondRollback)
			}
			host.Connect(t).Receiver("q").ExpectOnly(want...)
		})
	}
	Simulated(t, "a full queue refused it just before an orderly restart", func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"), Section("queue", Attributes{"name": "small", "maxCount": 1, "lastValueKey": "k"}))
		access := Interior(t, "B").Join(host)
		Start(host, access)
		x := prepareCommit(t, access)
		small := x.producer.Session.Sender(Named, "small")
		for key := range 2 {
			m := Durable("value")
			m.ApplicationProperties = amqp.Map{{Key: "k", Value: key}}
			x.Post(small, m)
		}
		reset := t.LoseTraffic(host, access)
		commit := x.start()
		time.Sleep(time.Second)
		host.Process.Terminate(t)
		reset()
		Start(host)
		if got := commit.Outcome(); !got.RejectedWith(CondRollback) {
			t.Errorf("commit: outcome %v, want rejected with %s", got, CondRollback)
		}
	})
	Simulated(t, "the broker crashed", func(t *Simulation) {
		host, access := single(t)
		prepareCommit(t, access).Commit()
		Accept(host.Connect(t).Receiver("q").ExpectOnly("first", "second")...)
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		host.Process.Terminate(t) // The journal that it saves must not answer for later commits.
		Start(host)
		x := prepareCommit(t, access)
		reset := t.LoseTraffic(host, access)
		commit := x.start()
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 2})
		host.Process.Kill()
		reset()
		Start(host)
		if got := commit.Outcome(); !got.RejectedWith("qd:transaction-in-doubt") {
			t.Errorf("commit: outcome %v, want rejected as in doubt", got)
		}
	})
	Simulated(t, "the leader died", func(t *Simulation) {
		c := NewCluster(t, []string{QueueSection("q")})
		access := Interior(t, "D").Join(c.Members...)
		Start(c.Members...)
		leader := c.AwaitLeader()
		Start(access)
		rig.Eventually(t, Patience, func() bool { // the route to the leader must be the connection that loses the answer
			direct := 0
			for _, node := range access.Query(t, "router.node", "cost") {
				if rig.Number(node["cost"]) == 1 {
					direct++
				}
			}
			return direct == len(c.Members)
		}, func() string { return "the client's router has no direct route to every member" })
		x := prepareCommit(t, access)
		reset := t.LoseTraffic(leader, access)
		commit := x.start()
		leader.Agent(t).Await("queue", "q", Attributes{"msgTotalEnqueues": 3}) // with the probe
		leader.Process.Kill()
		reset()
		commit.ExpectOutcome(amqp.CodeAccepted)
		access.Connect(t).Receiver("q").ExpectOnly("first", "second")
	})
}

// TestExternalCoordinatorCannotCommitWorkOnEmbeddedQueue covers QUEUE 5.8.
func TestExternalCoordinatorCannotCommitWorkOnEmbeddedQueue(t *testing.T) {
	t.Parallel()
	external := rig.StartBroker(t, "outside")
	route := func(prefix string) string {
		return Section("linkRoute", Attributes{"prefix": prefix, "direction": "in", "connection": "external"})
	}
	// Both brokers have the container id "broker"; the embedded queue's autolinks must tell them apart.
	r := Standalone(t, QueueSection("q"), route("outside"), route("$coordinator"),
		Section("connector", Attributes{"name": "external", "role": "route-container", "host": "127.0.0.1", "port": external.Port()}))
	Start(r)
	AwaitQueue(t, r.Clients, "q")
	rig.Eventually(t, Patience, func() bool { return r.Query(t, "router.config.linkRoute", "operStatus")[1]["operStatus"] == "active" },
		func() string { return "the link route for the coordinator is not active" })
	s := r.Connect(t)
	control, outside, inside := s.Controller(), s.Sender(Named, "outside"), s.Sender(Named, "q")

	mixed := control.Declare()
	mixed.Post(outside, Text("rolled back"))
	inside.Send(Text("refused"), mixed.Enlist).ExpectOutcome(amqp.CodeRejected)
	mixed.ExpectFailedCommit()

	alone := control.Declare()
	alone.Post(outside, Text("committed"))
	alone.Commit()
	if depth := external.Depth(t, "outside"); depth != 1 {
		t.Errorf("the external queue has %d messages, want 1", depth)
	}
	s.Receiver("q").ExpectOnly()
}

// TestClientCannotUseReservedAddresses covers QUEUE 2.1: they would bypass policy, or forge the directory.
func TestClientCannotUseReservedAddresses(t *testing.T) {
	t.Parallel()
	r := Standalone(t, QueueSection("q"))
	Start(r)
	for _, address := range []string{"$broker/R:broker/queue/q", "/$broker/R:broker/queue/q", "$queues/x//q"} {
		if err := r.Connect(t).Receiver(address).ExpectRefusal(); err.Condition != "qd:forbidden" {
			t.Errorf("a receiver from %s was refused with %v, want qd:forbidden", address, err)
		}
	}
}
