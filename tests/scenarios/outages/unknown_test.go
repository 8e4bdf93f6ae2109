package outages

import (
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file check that a router waits while it cannot know the answer, and then reports an error.

// QUEUE 3.17.
func TestBrowserSeesEachMessageOnceThroughAnOutage(t *testing.T) {
	t.Parallel()
	ForInterruptions(t, EveryInterruption, nil, func(t *Simulation, n Interruption) {
		s, messages := n.Access.Connect(t), Numbered(60)
		for i, m := range messages {
			m.Header.Priority = amqp.Some(uint8(i % 3))
		}
		s.Sender(Named, "q").Put(messages...)
		browser := s.Receiver("q", Browsing, WithSenderSettleMode(amqp.SndSettleModeSettled))
		browser.Check(browser.Drain(10), Numbers(0, 10))
		done := make(chan struct{})
		go func() {
			defer close(done)
			n.Begin()
			time.Sleep(5 * time.Second)
			n.End()
		}()
		defer func() { <-done }()
		for i := 10; i < 60; i++ {
			browser.Check(browser.Drain(1), Numbers(i, i+1))
			time.Sleep(200 * time.Millisecond)
		}
		browser.ExpectOnly()
	})
}

func TestBrowserSeesNewMessagesWithReusedNumbers(t *testing.T) {
	t.Parallel()
	ForInterruptions(t, []string{"crash"}, []string{Section("queue", Attributes{"name": "memory", "durable": "no"})}, func(t *Simulation, n Interruption) {
		n.Access.Publish("memory", "a", "b")
		browser := n.Access.Connect(t).Receiver("memory", Browsing)
		browser.ExpectOnly("a", "b")
		heal := t.CutOff(n.Access)
		n.Begin()
		n.End()
		n.Host.Publish("memory", "c")
		heal()
		browser.ExpectOnly("c")
	})
}

func TestBrowserFailsWithoutOneOfItsShards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{})
		KillAndWait(n.Shards[0])
		s := n.Edge.Connect(t)
		browser, watcher := s.Receiver("q", Browsing), s.Receiver("q", Browsing)
		s.Conn.Do(func() { browser.WriteFlow(10, true) })
		time.Sleep(time.Minute)
		browser.ExpectDetach(queuelink.Unavailable)
		n.Edge.Publish("q", "a")
		watcher.Fetch("a")
	})
}

// QUEUE 2.11.
func TestHubWithoutItsStateHoldsAnonymousMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		hub.Settings = Attributes{"stateDir": t.TempDir()}
		host := Interior(t, "A", QueueSection("q")).Join(hub)
		Start(hub)
		s := hub.Connect(t)
		plain := s.Sender(Anonymous, "plain")
		queued, stray := s.Sender(Anonymous, "q").Send(Text("a")), plain.Send(Text("early"))
		time.Sleep(time.Second)
		consumer := s.Receiver("plain")
		plain.Send(Text("late"))
		consumer.Fetch("late")
		stray.ExpectOutcome(amqp.CodeReleased)
		unwanted := s.Sender(Anonymous, "nobody").Send(Text("c"))
		Start(host)
		queued.ExpectOutcome(amqp.CodeAccepted)
		unwanted.ExpectOutcome(amqp.CodeReleased)
		s.Sender(Anonymous, "other").Send(Text("b")).ExpectOutcome(amqp.CodeReleased)
	})
}

func TestHubWithoutQueuesHoldsNothingAfterARestart(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		hub.Settings = Attributes{"stateDir": t.TempDir()}
		Start(hub, Interior(t, "A").Join(hub))
		hub.Process.Terminate(t)
		Start(hub)
		out, start := hub.Connect(t).Sender(Anonymous, "plain"), time.Now()
		out.Send(Text("a")).ExpectOutcome(amqp.CodeReleased)
		if took := time.Since(start); took > time.Second {
			t.Errorf("the release took %v", took)
		}
	})
}

func TestBrowserSkipsMessagesThatWaitForTheirExpiryAddress(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("queue", Attributes{"name": "q", "expiryAddress": "missing", "maxTtl": 5000}))
		Start(r)
		r.Publish("q", "a", "b", "c")
		time.Sleep(time.Minute)
		r.Publish("q", "live")
		r.Connect(t).Receiver("q", Browsing).ExpectOnly("live")
	})
}

func TestSenderGetsTheReleaseOfAFullQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host := Interior(t, "A", Section("queue", Attributes{"name": "q", "maxSize": 10_000, "flowStopSize": 0, "limitPolicy": "release"}))
		access := Interior(t, "X").Join(host)
		Start(host, access)
		AwaitQueue(t, access.Clients, "q")
		body := LargeBody(6000)
		host.Publish("q", body)
		for _, kind := range SenderKinds {
			host.Connect(t).Sender(kind, "q").Send(Text(body)).ExpectOutcome(amqp.CodeReleased)
			access.Connect(t).Sender(kind, "q").Send(Text(body)).ExpectOutcome(amqp.CodeReleased)
		}
	})
}

// RT X3, X5a.
func TestExchangeOfAClusterStoresEachMessageOnce(t *testing.T) {
	t.Parallel()
	sections := []string{QueueSection("r"), Section("exchange", Attributes{"name": "x", "address": "x"})}
	for _, hop := range []string{"q", "r"} {
		sections = append(sections, Section("binding", Attributes{"name": hop, "exchangeName": "x", "nextHopAddress": hop}))
	}
	ForInterruptions(t, []string{"leader-kill", "leader-drain"}, sections, func(t *Simulation, n Interruption) {
		time.Sleep(5 * time.Second)
		out, done := n.Access.Connect(t).Sender(Named, "x"), make(chan struct{})
		go func() {
			defer close(done)
			time.Sleep(time.Second)
			n.Begin()
		}()
		var sent []*Delivery
		bodies := Numbers(0, 600)
		for i := range bodies {
			if i%50 == 0 {
				bodies[i] += LargeBody(300_000)
			}
			m := Durable(bodies[i])
			m.Properties.Subject = amqp.Some("key")
			if i%2 == 1 {
				out.Send(m, Presettled)
			} else {
				sent = append(sent, out.Send(m))
			}
			time.Sleep(10 * time.Millisecond)
		}
		<-done
		for _, d := range sent {
			d.ExpectOutcome(amqp.CodeAccepted)
		}
		time.Sleep(time.Second)
		n.Access.ExpectQueued("q", bodies...)
		n.Access.ExpectQueued("r", bodies...)
	})
}

func TestExchangeHoldsTheMessageOfAnotherRouterForAMinute(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", Section("exchange", Attributes{"name": "x", "address": "x", "alternateAddress": "q"}))
		host, access := Interior(t, "A", StoreSection(t), QueueSection("q")).Join(hub), Interior(t, "X").Join(hub)
		Start(hub, host, access)
		time.Sleep(15 * time.Second)
		out := access.Connect(t).Sender(Named, "x")
		out.Put(Durable("a"))
		KillAndWait(host)
		early := out.Send(Durable("b"))
		time.Sleep(time.Minute)
		early.ExpectOutcome(amqp.CodeReleased) // its sender may be a broker, which would drop a rejected one
		time.Sleep(15 * time.Second)
		out.Send(Durable("refused")).ExpectOutcome(amqp.CodeReleased)
		Start(host)
		time.Sleep(15 * time.Second)
		KillAndWait(host)
		late := out.Send(Durable("c"))
		Start(host)
		late.ExpectOutcome(amqp.CodeAccepted)
		host.ExpectQueued("q", "a", "c")
	})
}
