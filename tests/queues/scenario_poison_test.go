package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// poisonNetwork starts a router with the queue "q" and its dead-letter queue "dead", and a second router for clients.
func poisonNetwork(t *simulation, kind string, settings attributes) (host, access *router) {
	settings["name"], settings["deadLetterAddress"] = "q", "dead"
	host = interior(t, "A", storeSection(t), section(kind, settings), queueSection("dead"))
	access = interior(t, "B").join(host)
	start(host, access)
	awaitQueue(t, access.clients, "dead")
	return host, access
}

// shardsBehindRelay starts two shards of the queue "q". Clients of access reach them through a relay.
func shardsBehindRelay(t *simulation, settings attributes) (shards []*router, access *router) {
	settings["name"] = "q"
	relay := interior(t, "R")
	access = interior(t, "X").join(relay)
	for _, id := range []string{"A", "B"} {
		shards = append(shards, interior(t, id, section("queue", settings)).join(relay))
	}
	start(relay, access, shards[0], shards[1])
	awaitQueue(t, access.clients, "q")
	time.Sleep(10 * time.Second)
	return shards, access
}

// changeQueue updates one setting of a queue, and returns the reply.
func (a *agent) changeQueue(name, attribute string, value any) amqp.Map {
	a.t.Helper()
	return a.change("queue", name, attribute, value)
}

// change updates one attribute of an entity, and returns the reply.
func (a *agent) change(entityType, name, attribute string, value any) amqp.Map {
	a.t.Helper()
	reply, err := a.request(amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch." + entityType}, {Key: "name", Value: name}},
		amqp.Map{{Key: attribute, Value: value}})
	if err != nil {
		a.t.Fatalf("UPDATE of %s: %v", attribute, err)
	}
	return reply
}

func TestMultiplierKeepsItsType(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(t *simulation) {
		r := standalone(t, storeSection(t), section("queue", attributes{"name": "q", "redeliveryDelay": 10, "redeliveryDelayMultiplier": "2.0"}))
		start(r)
		const name = "redeliveryDelayMultiplier"
		for _, c := range []struct {
			attribute   string
			value, want any
		}{
			{"maxCount", 10, int64(2)}, {name, 1.1, 1.1}, {"maxCount", 20, 1.1}, {name, "2.25", 2.25}, {name, 3.0, int64(3)},
		} {
			if got, _ := r.agent(t).changeQueue("q", c.attribute, c.value).Get(name); got != c.want {
				t.Errorf("after %s=%v the multiplier is %#v, want %#v", c.attribute, c.value, got, c.want)
			}
		}
	})
}

func TestRepeatedReleases(t *testing.T) {
	t.Parallel()
	simulated(t, "with a full prefetch", func(t *simulation) {
		host, access := poisonNetwork(t, "queue", attributes{"maxDeliveryAttempts": 2})
		access.connect(t).sender(named, "q").put(numbered(100)...)
		consumer, seen := access.connect(t).receiver("q"), 0
		consumer.grant(10)
		for range 60 {
			time.Sleep(100 * time.Millisecond)
			if d := consumer.receive(1)[0]; d.body() == "0" {
				seen++
				release(d)
			} else {
				accept(d)
			}
			consumer.replenish(10)
		}
		if host.agent(t).await("queue", "dead", attributes{"msgDepth": 1}); seen != 3 {
			t.Errorf("the message was delivered %d times, want 3", seen)
		}
	})
	simulated(t, "a batch from two shards is returned", func(t *simulation) {
		shards, access := shardsBehindRelay(t, attributes{"maxDeliveryAttempts": 1})
		access.connect(t).sender(named, "q").put(numbered(8)...)
		consumer := access.connect(t).receiver("q")
		for range 30 {
			consumer.grant(3)
			for _, d := range consumer.receive(3) {
				release(d)
			}
			consumer.grant(4)
			for _, d := range consumer.receive(4) {
				release(d)
			}
		}
		time.Sleep(time.Second)
		for _, r := range shards {
			r.agent(t).await("queue", "q", attributes{"deadLettered": 0})
		}
	})
	simulated(t, "one at a time from two shards", func(t *simulation) {
		_, access := shardsBehindRelay(t, attributes{"maxDeliveryAttempts": 2})
		access.connect(t).sender(named, "q").put(number(0))
		consumer := access.connect(t).receiver("q")
		for range 3 {
			release(consumer.fetch("0"))
		}
		time.Sleep(time.Second)
		consumer.expectOnly()
	})
	simulated(t, "the surplus of a shard", func(t *simulation) {
		shards, access := shardsBehindRelay(t, attributes{"maxDeliveryAttempts": 1})
		access.connect(t).sender(named, "q").put(numbered(20)...)
		consumer := access.connect(t).receiver("q")
		for range 20 {
			consumer.grant(1)
			d := consumer.receive(1)[0]
			expectDeliveryCount(d, 0)
			time.Sleep(time.Second)
			accept(d)
		}
		releases := uint64(0)
		for _, r := range shards {
			r.agent(t).await("queue", "q", attributes{"deadLettered": 0, "msgDepth": 0})
			releases += r.query(t, "queue", "releases")[0]["releases"].(uint64)
		}
		if releases < 5 {
			t.Errorf("the router has released only %d messages, so the test shows nothing", releases)
		}
	})
}

func TestAckTimeout(t *testing.T) {
	t.Parallel()
	const timeout = 2 * time.Second
	settings := func() attributes { return attributes{"ackTimeout": timeout.Milliseconds(), "maxDeliveryAttempts": 1} }
	work := func(consumer *receiver, count int) {
		for range count {
			d := consumer.receive(1)[0]
			time.Sleep(timeout / 4)
			accept(d)
		}
		consumer.expectOnly()
	}
	simulated(t, "a prefetch waits", func(t *simulation) {
		host, access := poisonNetwork(t, "queue", settings())
		access.connect(t).sender(named, "q").put(numbered(40)...)
		s := access.connect(t)
		first, second := s.receiver("q"), s.receiver("q") // one thread serves both
		first.grant(20)
		time.Sleep(timeout / 4)
		second.grant(20)
		work(first, 20)
		work(second, 20)
		time.Sleep(2 * timeout)
		host.agent(t).await("queue", "q", attributes{"msgDepth": 0, "deadLettered": 0, "consumerCount": 2})
	})
	simulated(t, "the session hangs on another queue's message", func(t *simulation) {
		r := standalone(t, queueSection("slow"), section("queue", attributes{"name": "q", "ackTimeout": 1000, "maxDeliveryAttempts": 1}))
		start(r)
		r.publish("slow", "hard")
		r.publish("q", "innocent")
		s := r.connect(t)
		s.receiver("slow").fetch("hard")
		waiting := s.receiver("q")
		waiting.fetch("innocent")
		waiting.expectDetach(queuelink.AckTimeout)
		r.expectQueued("q", "innocent")
	})
	simulated(t, "the client of a link route claims to be a waypoint", func(t *simulation) {
		r := standalone(t, section("queue", attributes{"name": "q", "ackTimeout": timeout.Milliseconds()}),
			section("linkRoute", attributes{"prefix": "q", "direction": "out", "containerId": "broker"}))
		start(r)
		r.publish("q", "m")
		hung := r.connect(t).receiver("q", func(a *amqp.Attach) { a.DesiredCapabilities = symbols("other", queuelink.Waypoint) })
		hung.fetch("m")
		hung.expectTimeOut()
	})
	simulated(t, "the wait for a hung session does not grow with its consumers", func(t *simulation) {
		r := standalone(t, section("queue", attributes{"name": "q", "ackTimeout": timeout.Milliseconds()}))
		start(r)
		r.connect(t).sender(named, "q").put(numbered(50)...)
		s, began := r.connect(t), time.Now()
		var hung []*receiver
		for range 50 {
			l := s.receiver("q")
			l.grant(1)
			hung = append(hung, l)
		}
		for _, l := range hung {
			l.expectTimeOut()
		}
		if took := time.Since(began); took > 3*timeout+time.Second {
			t.Errorf("the time-outs took %v, want at most %v", took, 3*timeout)
		}
	})
	simulated(t, "the consumers behind one slow message stay", func(t *simulation) {
		r := standalone(t, section("topicTemplate", attributes{"prefix": "t", "ackTimeout": 4000}))
		start(r)
		s := r.connect(t)
		var consumers []*receiver
		for i := range 3 {
			l := s.receiver(fmt.Sprint("t.", i))
			l.expectAttached()
			r.publish(fmt.Sprint("t.", i), "m")
			l.fetch("m")
			consumers = append(consumers, l)
			time.Sleep(300 * time.Millisecond)
		}
		consumers[0].expectTimeOut()
		time.Sleep(2 * time.Second)
		consumers[1].expectUsable()
		consumers[2].expectUsable()
	})
	simulated(t, "two consumers of a session hang in turn", func(t *simulation) {
		with := attributes{"prefix": "q", "ackTimeout": timeout.Milliseconds(), "maxDeliveryAttempts": 3, "deadLetterAddress": "dead"}
		r := standalone(t, queueSection("dead"), section("queueTemplate", with))
		start(r)
		s := r.connect(t)
		r.publish("q.0", "poison")
		r.publish("q.1", "poison")
		var consumers [2]*receiver
		for step := range 300 {
			for i, l := range consumers { // the second starts half a time-out later
				if step >= 10*i && (l == nil || !l.usable()) {
					consumers[i] = s.receiver(fmt.Sprint("q.", i))
					consumers[i].grant(1)
				}
			}
			time.Sleep(timeout / 20)
		}
		r.agent(t).await("queue", "dead", attributes{"msgDepth": 2})
	})
	simulated(t, "a prefetch from two shards waits", func(t *simulation) {
		shards, access := shardsBehindRelay(t, settings())
		access.connect(t).sender(named, "q").put(numbered(40)...)
		consumer := access.connect(t).receiver("q")
		consumer.grant(100)
		work(consumer, 40)
		for _, r := range shards {
			r.agent(t).await("queue", "q", attributes{"msgDepth": 0, "deadLettered": 0, "consumerCount": 1})
		}
	})
	simulated(t, "the standby takes over", func(t *simulation) {
		with := settings()
		with["singleActiveConsumer"] = true
		host, access := poisonNetwork(t, "queue", with)
		access.connect(t).sender(named, "q").put(grouped("a1", "a2", "a3")...)
		hung, standby := access.connect(t).receiver("q"), access.connect(t).receiver("q")
		hung.grant(10)
		hung.receive(3)
		began := time.Now()
		standby.grant(10)
		hung.expectTimeOut()
		if took := time.Since(began); took < timeout-100*time.Millisecond || took > timeout+time.Second {
			t.Errorf("the time-out took %v, want %v", took, timeout)
		}
		for _, d := range standby.expect("a2", "a3") {
			expectDeliveryCount(d, 1)
			accept(d)
		}
		host.agent(t).await("queue", "q", attributes{"msgDepth": 0, "deadLettered": 1})
	})
	simulated(t, "one message is forgotten", func(t *simulation) {
		host, access := poisonNetwork(t, "queue", settings())
		access.connect(t).sender(named, "q").put(numbered(20)...)
		consumer := access.connect(t).receiver("q")
		consumer.grant(20)
		for _, d := range consumer.receive(20)[1:] {
			if time.Sleep(timeout / 4); consumer.usable() {
				accept(d)
			}
		}
		if consumer.usable() {
			t.Errorf("the outcomes of later messages have kept the consumer from timing out")
		}
		host.agent(t).await("queue", "q", attributes{"unsettled": 0, "deadLettered": 1})
	})
	for _, settled := range []bool{true, false} {
		simulated(t, fmt.Sprint("a transaction stays open, settled ", settled), func(t *simulation) {
			host, access := poisonNetwork(t, "queue", settings())
			access.connect(t).sender(named, "q").put(numbered(10)...)
			s := access.connect(t)
			x, consumer := s.controller().declare(), s.receiver("q")
			consumer.grant(10)
			for _, d := range consumer.receive(10)[:8] {
				if time.Sleep(timeout / 2); settled {
					x.acknowledge(d)
				} else {
					d.update(x.state(amqp.StateAccepted))
				}
			}
			consumer.expectTimeOut()
			host.agent(t).await("queue", "q", attributes{"unsettled": 0, "deadLettered": 8, "msgDepth": 2})
			x.expectFailedCommit()
			accept(access.connect(t).receiver("q").expectOnly("8", "9")...)
		})
	}
	simulated(t, "a durable subscription stays", func(t *simulation) {
		_, access := poisonNetwork(t, "topic", settings())
		hung := dialAs(t, access.clients, "alice").session().receiver("q", durableSubscriber("s"))
		hung.expectAttached()
		access.connect(t).sender(named, "q").put(numbered(2)...)
		hung.grant(10)
		hung.expectTimeOut()
		hung.conn.close()
		time.Sleep(time.Second)
		dialAs(t, access.clients, "alice").session().receiver("q", durableSubscriber("s")).expectOnly("1")
	})
	simulated(t, "it is set while a consumer hangs", func(t *simulation) {
		host, access := poisonNetwork(t, "queue", attributes{})
		access.connect(t).sender(named, "q").put(number(0))
		hung := access.connect(t).receiver("q")
		hung.fetch("0")
		host.agent(t).changeQueue("q", "ackTimeout", "2s")
		hung.expectTimeOut()
	})
}

func TestTenantSeesOnlyItsOwnActiveConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", section("queue", attributes{"name": "acme/q", "singleActiveConsumer": true}))
		access := interior(t, "B").join(host)
		tenants := access.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"})
		start(host, access)
		access.awaitOnline(host)
		tenant := tenantsAgent(t, dial(t, tenants).session())

		foreign := dialAs(t, access.clients, "operator").session().receiver("acme/q")
		foreign.expectOnly()
		if got, _ := host.agent(t).activeConsumerOf("acme/q").Get("router"); got != "B" {
			t.Errorf("the operator sees the router %v, want B", got)
		}
		updated, _ := tenant.changeQueue("acme/q", "maxCount", 10).Get("activeConsumer")
		for _, got := range []any{tenant.activeConsumerOf("acme/q"), updated} {
			if m, ok := got.(amqp.Map); !ok || len(m) > 0 {
				t.Errorf("the tenant sees %v, want an empty map", got)
			}
		}
		foreign.detach()

		dialAs(t, tenants, "own").session().receiver("q").expectOnly()
		if got, _ := tenant.activeConsumerOf("acme/q").Get("container"); got != "own" {
			t.Errorf("the tenant sees the container %v, want its own", got)
		}
	})
}

func TestReturnedMessageClosesNoGroup(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil)
		owner, other := access.connect(t).receiver("q"), access.connect(t).receiver("q")
		host.connect(t).sender(named, "q").put(inGroup("a", "first"), closing(inGroup("a", "last")))
		held := owner.expectOnly("first", "last")
		accept(held[0])
		held[1].settle(amqp.StateReleased)
		time.Sleep(time.Second)
		other.expectOnly()
		accept(owner.fetch("last"))
		host.agent(t).await("queue", "q", attributes{"msgDepth": 0, "groupCount": 0})
	})
}

func TestAckTimeoutIgnoresTheDefaultOutcome(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, section("queue", attributes{"name": "timed", "ackTimeout": 20_000}))
		host.publish("timed", "hangs", "waits")
		consumer := access.connect(t).receiver("timed", func(a *amqp.Attach) { a.Source.DefaultOutcome = amqp.StateAccepted })
		consumer.expectOnly("hangs", "waits")
		consumer.expectTimeOut()
		time.Sleep(time.Minute)
		host.expectQueued("timed", "hangs", "waits")
	})
}

func TestTransactionWithTwoBrokersIsAFailedDelivery(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", queueSection("dead"), section("queue", attributes{"name": "once", "maxDeliveryAttempts": 1, "deadLetterAddress": "dead"}))
		access := interior(t, "X", queueSection("replies")).join(host)
		start(host, access)
		access.awaitOnline(host)
		host.publish("once", "request")
		s := access.connect(t)
		x := s.controller().declare()
		x.post(s.sender(named, "replies"), durable("reply"))
		x.acknowledge(s.receiver("once").fetch("request"))
		x.expectFailedCommit()
		host.expectQueued("dead", "request")
	})
}
