package delivery

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// poisonNetwork starts a router with the queue "q" and its dead-letter queue "dead", and a second router for clients.
func poisonNetwork(t *Simulation, kind string, settings Attributes) (host, access *Router) {
	settings["name"], settings["deadLetterAddress"] = "q", "dead"
	host = Interior(t, "A", StoreSection(t), Section(kind, settings), QueueSection("dead"))
	access = Interior(t, "B").Join(host)
	Start(host, access)
	AwaitQueue(t, access.Clients, "dead")
	return host, access
}

// shardsBehindRelay starts two shards of the queue "q". Clients of access reach them through a relay.
func shardsBehindRelay(t *Simulation, settings Attributes) (shards []*Router, access *Router) {
	settings["name"] = "q"
	relay := Interior(t, "R")
	access = Interior(t, "X").Join(relay)
	for _, id := range []string{"A", "B"} {
		shards = append(shards, Interior(t, id, Section("queue", settings)).Join(relay))
	}
	Start(relay, access, shards[0], shards[1])
	AwaitQueue(t, access.Clients, "q")
	time.Sleep(10 * time.Second)
	return shards, access
}

func TestMultiplierKeepsItsType(t *testing.T) {
	t.Parallel()
	Simulate(t, 0, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "redeliveryDelay": 10, "redeliveryDelayMultiplier": "2.0"}))
		Start(r)
		const name = "redeliveryDelayMultiplier"
		for _, c := range []struct {
			attribute   string
			value, want any
		}{
			{"maxCount", 10, int64(2)}, {name, 1.1, 1.1}, {"maxCount", 20, 1.1}, {name, "2.25", 2.25}, {name, 3.0, int64(3)},
		} {
			if got, _ := r.Agent(t).ChangeQueue("q", c.attribute, c.value).Get(name); got != c.want {
				t.Errorf("after %s=%v the multiplier is %#v, want %#v", c.attribute, c.value, got, c.want)
			}
		}
	})
}

func TestRepeatedReleases(t *testing.T) {
	t.Parallel()
	Simulated(t, "with a full prefetch", func(t *Simulation) {
		host, access := poisonNetwork(t, "queue", Attributes{"maxDeliveryAttempts": 2})
		access.Connect(t).Sender(Named, "q").Put(Numbered(100)...)
		consumer, seen := access.Connect(t).Receiver("q"), 0
		consumer.Grant(10)
		for range 60 {
			time.Sleep(100 * time.Millisecond)
			if d := consumer.Receive(1)[0]; d.Body() == "0" {
				seen++
				Release(d)
			} else {
				Accept(d)
			}
			consumer.Replenish(10)
		}
		if host.Agent(t).Await("queue", "dead", Attributes{"msgDepth": 1}); seen != 3 {
			t.Errorf("the message was delivered %d times, want 3", seen)
		}
	})
	Simulated(t, "a batch from two shards is returned", func(t *Simulation) {
		shards, access := shardsBehindRelay(t, Attributes{"maxDeliveryAttempts": 1, "countReleases": "always"})
		access.Connect(t).Sender(Named, "q").Put(Numbered(8)...)
		consumer := access.Connect(t).Receiver("q")
		for range 30 {
			consumer.Grant(3)
			for _, d := range consumer.Receive(3) {
				Release(d)
			}
			consumer.Grant(4)
			for _, d := range consumer.Receive(4) {
				Release(d)
			}
		}
		time.Sleep(time.Second)
		for _, r := range shards {
			r.Agent(t).Await("queue", "q", Attributes{"deadLettered": 0})
		}
	})
	Simulated(t, "one at a time from two shards", func(t *Simulation) {
		_, access := shardsBehindRelay(t, Attributes{"maxDeliveryAttempts": 2, "countReleases": "always"})
		access.Connect(t).Sender(Named, "q").Put(Number(0))
		consumer := access.Connect(t).Receiver("q")
		for range 3 {
			Release(consumer.Fetch("0"))
		}
		time.Sleep(time.Second)
		consumer.ExpectOnly()
	})
	Simulated(t, "the surplus of a shard", func(t *Simulation) {
		shards, access := shardsBehindRelay(t, Attributes{"maxDeliveryAttempts": 1, "countReleases": "always"})
		access.Connect(t).Sender(Named, "q").Put(Numbered(20)...)
		consumer := access.Connect(t).Receiver("q")
		for range 20 {
			consumer.Grant(1)
			d := consumer.Receive(1)[0]
			ExpectDeliveryCount(d, 0)
			time.Sleep(time.Second)
			Accept(d)
		}
		releases := uint64(0)
		for _, r := range shards {
			r.Agent(t).Await("queue", "q", Attributes{"deadLettered": 0, "msgDepth": 0})
			releases += r.Query(t, "queue", "releases")[0]["releases"].(uint64)
		}
		if releases < 5 {
			t.Errorf("the router has released only %d messages, so the test shows nothing", releases)
		}
	})
}

func TestAckTimeout(t *testing.T) {
	t.Parallel()
	const timeout = 2 * time.Second
	settings := func() Attributes { return Attributes{"ackTimeout": timeout.Milliseconds(), "maxDeliveryAttempts": 1} }
	work := func(consumer *Receiver, count int) {
		for range count {
			d := consumer.Receive(1)[0]
			time.Sleep(timeout / 4)
			Accept(d)
		}
		consumer.ExpectOnly()
	}
	Simulated(t, "a prefetch waits", func(t *Simulation) {
		host, access := poisonNetwork(t, "queue", settings())
		access.Connect(t).Sender(Named, "q").Put(Numbered(40)...)
		s := access.Connect(t)
		first, second := s.Receiver("q"), s.Receiver("q") // one thread serves both
		first.Grant(20)
		time.Sleep(timeout / 4)
		second.Grant(20)
		work(first, 20)
		work(second, 20)
		time.Sleep(2 * timeout)
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "deadLettered": 0, "consumerCount": 2})
	})
	Simulated(t, "the session hangs on another queue's message", func(t *Simulation) {
		r := Standalone(t, QueueSection("slow"), Section("queue", Attributes{"name": "q", "ackTimeout": 1000, "maxDeliveryAttempts": 1}))
		Start(r)
		r.Publish("slow", "hard")
		r.Publish("q", "innocent")
		s := r.Connect(t)
		s.Receiver("slow").Fetch("hard")
		waiting := s.Receiver("q")
		waiting.Fetch("innocent")
		waiting.ExpectDetach(queuelink.AckTimeout)
		r.ExpectQueued("q", "innocent")
	})
	Simulated(t, "the client of a link route claims to be a waypoint", func(t *Simulation) {
		r := Standalone(t, Section("queue", Attributes{"name": "q", "ackTimeout": timeout.Milliseconds()}),
			Section("linkRoute", Attributes{"prefix": "q", "direction": "out", "containerId": "broker"}))
		Start(r)
		r.Publish("q", "m")
		hung := r.Connect(t).Receiver("q", func(a *amqp.Attach) { a.DesiredCapabilities = Symbols("other", queuelink.Waypoint) })
		hung.Fetch("m")
		hung.ExpectTimeOut()
	})
	Simulated(t, "the wait for a hung session does not grow with its consumers", func(t *Simulation) {
		r := Standalone(t, Section("queue", Attributes{"name": "q", "ackTimeout": timeout.Milliseconds()}))
		Start(r)
		r.Connect(t).Sender(Named, "q").Put(Numbered(50)...)
		s, began := r.Connect(t), time.Now()
		var hung []*Receiver
		for range 50 {
			l := s.Receiver("q")
			l.Grant(1)
			hung = append(hung, l)
		}
		for _, l := range hung {
			l.ExpectTimeOut()
		}
		if took := time.Since(began); took > 3*timeout+time.Second {
			t.Errorf("the time-outs took %v, want at most %v", took, 3*timeout)
		}
	})
	Simulated(t, "the consumers behind one slow message stay", func(t *Simulation) {
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "t", "ackTimeout": 4000}))
		Start(r)
		s := r.Connect(t)
		var consumers []*Receiver
		for i := range 3 {
			l := s.Receiver(fmt.Sprint("t.", i))
			l.ExpectAttached()
			r.Publish(fmt.Sprint("t.", i), "m")
			l.Fetch("m")
			consumers = append(consumers, l)
			time.Sleep(300 * time.Millisecond)
		}
		consumers[0].ExpectTimeOut()
		time.Sleep(2 * time.Second)
		consumers[1].ExpectUsable()
		consumers[2].ExpectUsable()
	})
	Simulated(t, "two consumers of a session hang in turn", func(t *Simulation) {
		with := Attributes{"prefix": "q", "ackTimeout": timeout.Milliseconds(), "maxDeliveryAttempts": 3, "deadLetterAddress": "dead"}
		r := Standalone(t, QueueSection("dead"), Section("queueTemplate", with))
		Start(r)
		s := r.Connect(t)
		r.Publish("q.0", "poison")
		r.Publish("q.1", "poison")
		var consumers [2]*Receiver
		for step := range 300 {
			for i, l := range consumers { // the second starts half a time-out later
				if step >= 10*i && (l == nil || !l.Usable()) {
					consumers[i] = s.Receiver(fmt.Sprint("q.", i))
					consumers[i].Grant(1)
				}
			}
			time.Sleep(timeout / 20)
		}
		r.Agent(t).Await("queue", "dead", Attributes{"msgDepth": 2})
	})
	Simulated(t, "a prefetch from two shards waits", func(t *Simulation) {
		shards, access := shardsBehindRelay(t, settings())
		access.Connect(t).Sender(Named, "q").Put(Numbered(40)...)
		consumer := access.Connect(t).Receiver("q")
		consumer.Grant(100)
		work(consumer, 40)
		for _, r := range shards {
			r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "deadLettered": 0, "consumerCount": 1})
		}
	})
	Simulated(t, "the standby takes over", func(t *Simulation) {
		with := settings()
		with["singleActiveConsumer"] = true
		host, access := poisonNetwork(t, "queue", with)
		access.Connect(t).Sender(Named, "q").Put(Grouped("a1", "a2", "a3")...)
		hung, standby := access.Connect(t).Receiver("q"), access.Connect(t).Receiver("q")
		hung.Grant(10)
		hung.Receive(3)
		began := time.Now()
		standby.Grant(10)
		hung.ExpectTimeOut()
		if took := time.Since(began); took < timeout-100*time.Millisecond || took > timeout+time.Second {
			t.Errorf("the time-out took %v, want %v", took, timeout)
		}
		for _, d := range standby.Expect("a2", "a3") {
			ExpectDeliveryCount(d, 1)
			Accept(d)
		}
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "deadLettered": 1})
	})
	Simulated(t, "one message is forgotten", func(t *Simulation) {
		host, access := poisonNetwork(t, "queue", settings())
		access.Connect(t).Sender(Named, "q").Put(Numbered(20)...)
		consumer := access.Connect(t).Receiver("q")
		consumer.Grant(20)
		for _, d := range consumer.Receive(20)[1:] {
			if time.Sleep(timeout / 4); consumer.Usable() {
				Accept(d)
			}
		}
		if consumer.Usable() {
			t.Errorf("the outcomes of later messages have kept the consumer from timing out")
		}
		host.Agent(t).Await("queue", "q", Attributes{"unsettled": 0, "deadLettered": 1})
	})
	for _, settled := range []bool{true, false} {
		Simulated(t, fmt.Sprint("a transaction stays open, settled ", settled), func(t *Simulation) {
			host, access := poisonNetwork(t, "queue", settings())
			access.Connect(t).Sender(Named, "q").Put(Numbered(10)...)
			s := access.Connect(t)
			x, consumer := s.Controller().Declare(), s.Receiver("q")
			consumer.Grant(10)
			for _, d := range consumer.Receive(10)[:8] {
				if time.Sleep(timeout / 2); settled {
					x.Acknowledge(d)
				} else {
					d.Update(x.State(amqp.StateAccepted))
				}
			}
			consumer.ExpectTimeOut()
			host.Agent(t).Await("queue", "q", Attributes{"unsettled": 0, "deadLettered": 8, "msgDepth": 2})
			x.ExpectFailedCommit()
			Accept(access.Connect(t).Receiver("q").ExpectOnly("8", "9")...)
		})
	}
	Simulated(t, "a durable subscription stays", func(t *Simulation) {
		_, access := poisonNetwork(t, "topic", settings())
		hung := DialAs(t, access.Clients, "alice").Session().Receiver("q", DurableSubscriber("s"))
		hung.ExpectAttached()
		access.Connect(t).Sender(Named, "q").Put(Numbered(2)...)
		hung.Grant(10)
		hung.ExpectTimeOut()
		hung.Conn.Close()
		time.Sleep(time.Second)
		DialAs(t, access.Clients, "alice").Session().Receiver("q", DurableSubscriber("s")).ExpectOnly("1")
	})
	Simulated(t, "it is set while a consumer hangs", func(t *Simulation) {
		host, access := poisonNetwork(t, "queue", Attributes{})
		access.Connect(t).Sender(Named, "q").Put(Number(0))
		hung := access.Connect(t).Receiver("q")
		hung.Fetch("0")
		host.Agent(t).ChangeQueue("q", "ackTimeout", "2s")
		hung.ExpectTimeOut()
	})
}

func TestTenantSeesOnlyItsOwnActiveConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", Section("queue", Attributes{"name": "acme/q", "singleActiveConsumer": true}))
		access := Interior(t, "B").Join(host)
		tenants := access.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
		Start(host, access)
		access.AwaitOnline(host)
		tenant := TenantsAgent(t, Dial(t, tenants).Session())

		foreign := DialAs(t, access.Clients, "operator").Session().Receiver("acme/q")
		foreign.ExpectOnly()
		if got, _ := host.Agent(t).ActiveConsumerOf("acme/q").Get("router"); got != "B" {
			t.Errorf("the operator sees the router %v, want B", got)
		}
		updated, _ := tenant.ChangeQueue("acme/q", "maxCount", 10).Get("activeConsumer")
		for _, got := range []any{tenant.ActiveConsumerOf("acme/q"), updated} {
			if m, ok := got.(amqp.Map); !ok || len(m) > 0 {
				t.Errorf("the tenant sees %v, want an empty map", got)
			}
		}
		foreign.Detach()

		DialAs(t, tenants, "own").Session().Receiver("q").ExpectOnly()
		if got, _ := tenant.ActiveConsumerOf("acme/q").Get("container"); got != "own" {
			t.Errorf("the tenant sees the container %v, want its own", got)
		}
	})
}

func TestReturnedMessageClosesNoGroup(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		owner, other := access.Connect(t).Receiver("q"), access.Connect(t).Receiver("q")
		host.Connect(t).Sender(Named, "q").Put(InGroup("a", "first"), Closing(InGroup("a", "last")))
		held := owner.ExpectOnly("first", "last")
		Accept(held[0])
		held[1].Settle(amqp.StateReleased)
		time.Sleep(time.Second)
		other.ExpectOnly()
		Accept(owner.Fetch("last"))
		host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "groupCount": 0})
	})
}

func TestAckTimeoutIgnoresTheDefaultOutcome(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "timed", "ackTimeout": 20_000}))
		host.Publish("timed", "hangs", "waits")
		consumer := access.Connect(t).Receiver("timed", func(a *amqp.Attach) { a.Source.DefaultOutcome = amqp.StateAccepted })
		consumer.ExpectOnly("hangs", "waits")
		consumer.ExpectTimeOut()
		time.Sleep(time.Minute)
		host.ExpectQueued("timed", "hangs", "waits")
	})
}

func TestTransactionWithTwoBrokersIsAFailedDelivery(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", QueueSection("dead"), Section("queue", Attributes{"name": "once", "maxDeliveryAttempts": 1, "deadLetterAddress": "dead"}))
		access := Interior(t, "X", QueueSection("replies")).Join(host)
		Start(host, access)
		access.AwaitOnline(host)
		host.Publish("once", "request")
		s := access.Connect(t)
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "replies"), Durable("reply"))
		x.Acknowledge(s.Receiver("once").Fetch("request"))
		x.ExpectFailedCommit()
		host.ExpectQueued("dead", "request")
	})
}
