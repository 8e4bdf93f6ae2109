package outages

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// These tests check that a healthy consumer is not blamed for an outage.

// QUEUE 3.12: the time of a message does not run while the session works on earlier ones of which its broker knows nothing.
func TestAckTimeoutBehindMessagesUnknownToTheBroker(t *testing.T) {
	t.Parallel()
	for name, earlier := range map[string]string{"its own, lost in a crash": "news", "another consumer's, lost in a crash": "other", "another broker's": "local"} {
		Simulated(t, name, func(t *Simulation) {
			host := Interior(t, "A", StoreSection(t), Section("topic", Attributes{"name": "news", "ackTimeout": 20_000}), TopicSection("other"))
			x := Interior(t, "X", QueueSection("local")).Join(host)
			Start(host, x)
			x.AwaitOnline(host)
			s := x.Connect(t)
			timed := s.Receiver("news")
			busy := timed
			if timed.Grant(100); earlier != "news" {
				busy = s.Receiver(earlier)
				busy.Grant(100)
			}
			for i := range 60 {
				x.Publish(earlier, strconv.Itoa(i))
			}
			prefetch := busy.Receive(60)
			host.Process.Kill()
			Start(host)
			for i, d := range prefetch {
				time.Sleep(time.Second)
				if !d.SettledByPeer() { // as Qpid JMS does
					Accept(d)
				}
				if i == 15 {
					host.Publish("news", "waits")
				}
			}
			Accept(timed.Expect("waits")[0])
			host.Publish("news", "is never settled")
			timed.Expect("is never settled")
			timed.ExpectTimeOut()
		})
	}
}

// QUEUE 5.3: a transaction that an outage rolls back uses no delivery attempt, also for what it acknowledges afterwards.
func TestInterruptedTransactionIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(t *Simulation, host, access *Router) (connected bool){
		"the client's router crashes": func(_ *Simulation, _, access *Router) bool { access.Process.Kill(); return false },
		"the client's router stops":   func(t *Simulation, _, access *Router) bool { access.Process.Terminate(t); return false },
		"the broker crashes":          func(_ *Simulation, host, _ *Router) bool { host.Process.Kill(); Start(host); return true },
		"the broker restarts":         func(t *Simulation, host, _ *Router) bool { host.Process.Terminate(t); Start(host); return true },
		"the path is cut": func(t *Simulation, _, access *Router) bool {
			time.AfterFunc(20*time.Second, t.CutOff(access))
			return true
		},
	} {
		for _, settles := range []bool{true, false} {
			Simulated(t, name+", settled "+strconv.FormatBool(settles), func(t *Simulation) {
				host, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "once", "maxDeliveryAttempts": 1}))
				host.Publish("once", "before", "during", "after")
				s := access.Connect(t)
				consumer, x := s.Receiver("once"), s.Controller().Declare()
				consumer.Grant(3)
				held := consumer.Receive(3)
				acknowledge := func(d *Delivery) {
					s.Conn.Do(func() { d.WriteDisposition(x.State(amqp.StateAccepted), settles) })
				}
				acknowledge(held[0])
				time.Sleep(time.Second)
				if fault(t, host, access) {
					acknowledge(held[1])
					time.Sleep(time.Minute)
					acknowledge(held[2])
					x.ExpectFailedCommit()
					s.Conn.Close()
				}
				time.Sleep(2 * time.Minute)
				host.ExpectQueued("once", "before", "during", "after")
			})
		}
	}
}

func TestAckTimeoutBehindTheClaimsOfAnotherConsumer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "timed", "ackTimeout": 30_000}))
		s := access.Connect(t)
		timed, busy := s.Receiver("timed"), s.Receiver("q")
		busy.Grant(90)
		host.Publish("q", slices.Repeat([]string{"earlier"}, 90)...)
		prefetch := busy.Receive(90)
		host.Publish("timed", "waits", "later")
		prefetch = append(prefetch, timed.Fetch("waits"))
		host.Process.Terminate(t)
		Start(host)
		for _, d := range prefetch {
			time.Sleep(time.Second)
			Accept(d)
		}
		timed.ExpectOnly("later")
	})
}

func TestAckTimeoutOfConsumersWithAdjacentDeliveries(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", Section("queue", Attributes{"name": "timed", "ackTimeout": 20_000}))
		x := Interior(t, "X", QueueSection("local")).Join(host)
		Start(host, x)
		x.AwaitOnline(host)
		s := x.Connect(t)
		busy, first, second := s.Receiver("local"), s.Receiver("timed"), s.Receiver("timed")
		busy.Grant(40)
		x.Publish("local", slices.Repeat([]string{"earlier"}, 40)...)
		host.Publish("timed", "1", "2", "3", "4")
		for _, d := range append(busy.Receive(40), first.Fetch("1"), second.Fetch("2")) {
			time.Sleep(time.Second)
			Accept(d)
		}
		first.Fetch("3")
		second.Fetch("4")
	})
}

func TestAckTimeoutSparesThePrefetchOfOtherShards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{"ackTimeout": 20_000, "maxDeliveryAttempts": 1})
		s := n.Hub.Connect(t)
		producer, consumer := s.Sender(Named, "q"), s.Receiver("q")
		consumer.Grant(100)
		producer.Put(InGroup(n.Groups[0], "hangs"))
		time.Sleep(5 * time.Second)
		producer.Put(InGroup(n.Groups[1], "1"), InGroup(n.Groups[1], "2"))
		consumer.Receive(3)
		consumer.ExpectTimeOut()
		time.Sleep(time.Minute)
		n.Hub.ExpectQueued("q", "1", "2")
	})
}

func TestSwitchoverDuringATransactionIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{Section("queue", Attributes{"name": "once", "maxDeliveryAttempts": 1, "generateQueueEvents": 2})}, nil)
		p.Hub.Publish("once", "1")
		s := p.Hub.Connect(t)
		x := s.Controller().Declare()
		producer := s.Sender(Named, "orders")
		x.Post(producer, Durable("at the first site"))
		producer.Detach()
		p.Second.PromoteAll(false)
		time.Sleep(20 * time.Second)
		x.Acknowledge(s.Receiver("once").Fetch("1"))
		x.ExpectFailedCommit()
		p.Hub.ExpectQueued("once", "1")
	})
}

func TestAckTimeoutPausesWhileACommitWaitsForAnotherBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", StoreSection(t), QueueSection("q"))
		access := Interior(t, "X", Section("queue", Attributes{"name": "timed", "ackTimeout": 20_000})).Join(host)
		Start(host, access)
		access.AwaitOnline(host)
		access.Publish("q", "1")
		access.Publish("timed", "waits", "later")
		s := access.Connect(t)
		s.Conn.Do(func() { s.Conn.Patience = time.Minute })
		first, timed, x := s.Receiver("q").Fetch("1"), s.Receiver("timed"), s.Controller().Declare()
		timed.Fetch("waits")
		host.Process.Terminate(t)
		time.Sleep(time.Second)
		x.Acknowledge(first)
		x.ExpectFailedCommit()
		timed.Fetch("later")
		timed.ExpectTimeOut()
	})
}

func TestSendThatAnOutageRefusesIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil, Section("queue", Attributes{"name": "once", "maxDeliveryAttempts": 1}))
		s := access.Connect(t)
		producer, x := s.Sender(Anonymous, "once"), s.Controller().Declare()
		producer.Put(Durable("1"))
		host.Process.Terminate(t)
		time.Sleep(time.Second)
		producer.Send(Durable("refused"), x.Enlist)
		time.Sleep(100 * time.Second)
		Start(host)
		x.Acknowledge(s.Receiver("once").Fetch("1"))
		x.ExpectFailedCommit()
		host.ExpectQueued("once", "1")
	})
}

func TestClosingADuplicateIDIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, role, func(t *Simulation) {
			host := Interior(t, "A", TopicSection("news"), Section("queue", Attributes{"name": "once", "maxDeliveryAttempts": 1}))
			port, access := host.Listen(Attributes{"role": role}), Interior(t, "X").Join(host)
			Start(host, access)
			access.AwaitOnline(host)
			host.Publish("once", "in a transaction", "prefetched")
			ClaimID(t, access.Clients, "app").ExpectHolder()
			heal := t.CutOff(access)
			time.Sleep(20 * time.Second)
			duplicate := ClaimID(t, port, "app").Session()
			duplicate.Controller().Declare().Acknowledge(duplicate.Receiver("once").ExpectOnly("in a transaction", "prefetched")[0])
			heal()
			duplicate.Conn.ExpectIDTaken()
			time.Sleep(10 * time.Second)
			host.ExpectQueued("once", "in a transaction", "prefetched")
		})
	}
}

func TestRestartIsNoFailedDeliveryOfADirectClient(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "once", "maxDeliveryAttempts": 1}))
		port := r.Listen(Attributes{"role": "broker"})
		Start(r)
		r.Publish("once", "in a transaction", "prefetched")
		s := Dial(t, port).Session()
		s.Controller().Declare().Acknowledge(s.Receiver("once").ExpectOnly("in a transaction", "prefetched")[0])
		time.Sleep(time.Second)
		r.Process.Terminate(t)
		Start(r)
		r.ExpectQueued("once", "in a transaction", "prefetched")
	})
}

func TestReplacingADirectClientIsNoFailedDelivery(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("topic", Attributes{"name": "news", "maxDeliveryAttempts": 1}))
		port := r.Listen(Attributes{"role": "broker"})
		Start(r)
		time.Sleep(time.Second)
		s := ClaimID(t, port, "app", CloseExisting).Session()
		earlier := s.Receiver("news", DurableSubscriber("s"))
		r.Publish("news", "1")
		s.Controller().Declare().Acknowledge(earlier.Fetch("1"))
		time.Sleep(time.Second)
		ClaimID(t, port, "app", CloseExisting).Session().Receiver("news", DurableSubscriber("s")).Fetch("1")
	})
}
