package queues

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"qdrouter/amqp"
)

// These tests check that a healthy consumer is not blamed for an outage.

// QUEUE 3.12: the time of a message does not run while the session works on earlier ones of which its broker knows nothing.
func TestAckTimeoutBehindMessagesUnknownToTheBroker(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]string{"its own, lost in a crash": "news", "another consumer's, lost in a crash": "other", "another broker's": "local"} {
		simulated(t, name, func(t *simulation) {
			host := interior(t, "A", storeSection(t), section("topic", attributes{"name": "news", "ackTimeout": 20_000}), topicSection("other"))
			x := interior(t, "X", queueSection("local")).join(host)
			start(host, x)
			x.awaitOnline(host)
			s := x.connect(t)
			timed := s.receiver("news")
			busy := timed
			if timed.grant(100); earlier != "news" {
				busy = s.receiver(earlier)
				busy.grant(100)
			}
			for i := range 60 {
				x.publish(earlier, strconv.Itoa(i))
			}
			prefetch := busy.receive(60)
			host.process.Kill()
			start(host)
			for i, d := range prefetch {
				time.Sleep(time.Second)
				if !d.settledByPeer() { // as Qpid JMS does
					accept(d)
				}
				if i == 15 {
					host.publish("news", "waits")
				}
			}
			accept(timed.expect("waits")[0])
			host.publish("news", "is never settled")
			timed.expect("is never settled")
			timed.expectTimeOut()
		})
	}
}

// QUEUE 5.3: a transaction that an outage rolls back uses no delivery attempt, also for what it acknowledges afterwards.
func TestInterruptedTransactionIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(t *simulation, host, access *router) (connected bool){
		"the client's router crashes": func(_ *simulation, _, access *router) bool { access.process.Kill(); return false },
		"the client's router stops":   func(t *simulation, _, access *router) bool { access.process.Terminate(t); return false },
		"the broker crashes":          func(_ *simulation, host, _ *router) bool { host.process.Kill(); start(host); return true },
		"the broker restarts":         func(t *simulation, host, _ *router) bool { host.process.Terminate(t); start(host); return true },
		"the path is cut": func(t *simulation, _, access *router) bool {
			time.AfterFunc(20*time.Second, t.cutOff(access))
			return true
		},
	} {
		for _, settles := range []bool{true, false} {
			simulated(t, name+", settled "+strconv.FormatBool(settles), func(t *simulation) {
				host, access := startHostAndAccess(t, nil, section("queue", attributes{"name": "once", "maxDeliveryAttempts": 1}))
				host.publish("once", "before", "during", "after")
				s := access.connect(t)
				consumer, x := s.receiver("once"), s.controller().declare()
				consumer.grant(3)
				held := consumer.receive(3)
				acknowledge := func(d *delivery) {
					s.conn.do(func() { d.writeDisposition(x.state(amqp.StateAccepted), settles) })
				}
				acknowledge(held[0])
				time.Sleep(time.Second)
				if fault(t, host, access) {
					acknowledge(held[1])
					time.Sleep(time.Minute)
					acknowledge(held[2])
					x.expectFailedCommit()
					s.conn.close()
				}
				time.Sleep(2 * time.Minute)
				host.expectQueued("once", "before", "during", "after")
			})
		}
	}
}

func TestAckTimeoutBehindTheClaimsOfAnotherConsumer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, section("queue", attributes{"name": "timed", "ackTimeout": 30_000}))
		s := access.connect(t)
		timed, busy := s.receiver("timed"), s.receiver("q")
		busy.grant(90)
		host.publish("q", slices.Repeat([]string{"earlier"}, 90)...)
		prefetch := busy.receive(90)
		host.publish("timed", "waits", "later")
		prefetch = append(prefetch, timed.fetch("waits"))
		host.process.Terminate(t)
		start(host)
		for _, d := range prefetch {
			time.Sleep(time.Second)
			accept(d)
		}
		timed.expectOnly("later")
	})
}

func TestAckTimeoutOfConsumersWithAdjacentDeliveries(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", section("queue", attributes{"name": "timed", "ackTimeout": 20_000}))
		x := interior(t, "X", queueSection("local")).join(host)
		start(host, x)
		x.awaitOnline(host)
		s := x.connect(t)
		busy, first, second := s.receiver("local"), s.receiver("timed"), s.receiver("timed")
		busy.grant(40)
		x.publish("local", slices.Repeat([]string{"earlier"}, 40)...)
		host.publish("timed", "1", "2", "3", "4")
		for _, d := range append(busy.receive(40), first.fetch("1"), second.fetch("2")) {
			time.Sleep(time.Second)
			accept(d)
		}
		first.fetch("3")
		second.fetch("4")
	})
}

func TestAckTimeoutSparesThePrefetchOfOtherShards(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startGroupShards(t, attributes{"ackTimeout": 20_000, "maxDeliveryAttempts": 1})
		s := n.hub.connect(t)
		producer, consumer := s.sender(named, "q"), s.receiver("q")
		consumer.grant(100)
		producer.put(inGroup(n.groups[0], "hangs"))
		time.Sleep(5 * time.Second)
		producer.put(inGroup(n.groups[1], "1"), inGroup(n.groups[1], "2"))
		consumer.receive(3)
		consumer.expectTimeOut()
		time.Sleep(time.Minute)
		n.hub.expectQueued("q", "1", "2")
	})
}

func TestSwitchoverDuringATransactionIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{section("queue", attributes{"name": "once", "maxDeliveryAttempts": 1, "generateQueueEvents": 2})}, nil)
		p.hub.publish("once", "1")
		s := p.hub.connect(t)
		x := s.controller().declare()
		producer := s.sender(named, "orders")
		x.post(producer, durable("at the first site"))
		producer.detach()
		p.second.promoteAll(false)
		time.Sleep(20 * time.Second)
		x.acknowledge(s.receiver("once").fetch("1"))
		x.expectFailedCommit()
		p.hub.expectQueued("once", "1")
	})
}

func TestAckTimeoutPausesWhileACommitWaitsForAnotherBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host := interior(t, "A", storeSection(t), queueSection("q"))
		access := interior(t, "X", section("queue", attributes{"name": "timed", "ackTimeout": 20_000})).join(host)
		start(host, access)
		access.awaitOnline(host)
		access.publish("q", "1")
		access.publish("timed", "waits", "later")
		s := access.connect(t)
		s.conn.do(func() { s.conn.patience = time.Minute })
		first, timed, x := s.receiver("q").fetch("1"), s.receiver("timed"), s.controller().declare()
		timed.fetch("waits")
		host.process.Terminate(t)
		time.Sleep(time.Second)
		x.acknowledge(first)
		x.expectFailedCommit()
		timed.fetch("later")
		timed.expectTimeOut()
	})
}

func TestSendThatAnOutageRefusesIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		host, access := startHostAndAccess(t, nil, section("queue", attributes{"name": "once", "maxDeliveryAttempts": 1}))
		s := access.connect(t)
		producer, x := s.sender(anonymous, "once"), s.controller().declare()
		producer.put(durable("1"))
		host.process.Terminate(t)
		time.Sleep(time.Second)
		producer.send(durable("refused"), x.enlist)
		time.Sleep(100 * time.Second)
		start(host)
		x.acknowledge(s.receiver("once").fetch("1"))
		x.expectFailedCommit()
		host.expectQueued("once", "1")
	})
}

func TestClosingADuplicateIDIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		simulated(t, role, func(t *simulation) {
			host := interior(t, "A", newsTopic(), section("queue", attributes{"name": "once", "maxDeliveryAttempts": 1}))
			port, access := host.listen(attributes{"role": role}), interior(t, "X").join(host)
			start(host, access)
			access.awaitOnline(host)
			host.publish("once", "in a transaction", "prefetched")
			claimID(t, access.clients, "app").expectHolder()
			heal := t.cutOff(access)
			time.Sleep(20 * time.Second)
			duplicate := claimID(t, port, "app").session()
			duplicate.controller().declare().acknowledge(duplicate.receiver("once").expectOnly("in a transaction", "prefetched")[0])
			heal()
			duplicate.conn.expectIDTaken()
			time.Sleep(10 * time.Second)
			host.expectQueued("once", "in a transaction", "prefetched")
		})
	}
}

func TestRestartIsNoFailedDeliveryOfADirectClient(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), section("queue", attributes{"name": "once", "maxDeliveryAttempts": 1}))
		port := r.listen(attributes{"role": "broker"})
		start(r)
		r.publish("once", "in a transaction", "prefetched")
		s := dial(t, port).session()
		s.controller().declare().acknowledge(s.receiver("once").expectOnly("in a transaction", "prefetched")[0])
		time.Sleep(time.Second)
		r.process.Terminate(t)
		start(r)
		r.expectQueued("once", "in a transaction", "prefetched")
	})
}

func TestReplacingADirectClientIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("topic", attributes{"name": "news", "maxDeliveryAttempts": 1}))
		port := r.listen(attributes{"role": "broker"})
		start(r)
		time.Sleep(time.Second)
		s := claimID(t, port, "app", closeExisting).session()
		earlier := s.receiver("news", durableSubscriber("s"))
		r.publish("news", "1")
		s.controller().declare().acknowledge(earlier.fetch("1"))
		time.Sleep(time.Second)
		claimID(t, port, "app", closeExisting).session().receiver("news", durableSubscriber("s")).fetch("1")
	})
}
