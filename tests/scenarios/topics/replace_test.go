package topics

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/internal/testkit/rawpeer"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover QUEUE 7.6 with several brokers.

// subscribeAt attaches the durable subscription "sub" of the client "app".
func subscribeAt(t testing.TB, r *Router, topic string, options ...LinkOption) *Receiver {
	return DialAs(t, r.Clients, "app").Session().Receiver(topic, append(options, DurableSubscriber("sub"))...)
}

func expectRefusedWith(r *Receiver, want amqp.Symbol) {
	r.T.Helper()
	if got := r.ExpectRefusal(); got.Condition != want {
		r.T.Fatalf("the attach was refused with %v, want %s", got, want)
	}
}

func expectSubscriptionCount(t testing.TB, r *Router, topic string, want int) {
	t.Helper()
	if got := r.Agent(t).Subscriptions(topic, "consumerCount"); len(got) != want {
		t.Fatalf("router %s has %d subscriptions to %q, want %d", r.ID, len(got), topic, want)
	}
}

func TestRefusalAtOneShardChangesNothing(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ oldAt, oldTopic string }{
		"another topic at a shard": {"A", "old"},
		"another topic elsewhere":  {"C", "old"},
		"another selector":         {"A", "new"},
	} {
		Simulated(t, name, func(t *Simulation) {
			sections := map[string][]string{"A": {TopicSection("new")}}
			if tc.oldTopic != "new" {
				sections[tc.oldAt] = append(sections[tc.oldAt], TopicSection(tc.oldTopic))
			}
			a := Interior(t, "A", sections["A"]...)
			b := Interior(t, "B", Section("broker", Attributes{"name": "broker", "maxQueues": 1}), TopicSection("new"), TopicSection("filler")).Join(a)
			c := Interior(t, "C", sections["C"]...).Join(a)
			Start(a, c)
			AwaitTopic(t, a.Clients, tc.oldTopic)
			subscribeAt(t, a, tc.oldTopic).Suspend()
			a.Connect(t).Sender(Named, tc.oldTopic).Put(Durable("kept"))
			Start(b)
			AwaitTopic(t, a.Clients, "filler")
			b.Agent(t).AwaitSubscriptions("filler", Attributes{"count": 0})
			filler := b.Connect(t).Receiver("filler", Subscriber)
			filler.ExpectAttached()

			expectRefusedWith(subscribeAt(t, a, "new", WithSelector("n = 1")), amqp.ErrCondResourceLimitExceeded)
			if tc.oldTopic != "new" {
				expectSubscriptionCount(t, a, "new", 0)
			}
			filler.Detach()
			b.Agent(t).AwaitSubscriptions("filler", Attributes{"count": 0})
			subscribeAt(t, a, tc.oldTopic).ExpectOnly("kept")
		})
	}
}

// A consumer attaches to the old subscription after the search, so its broker refuses only the unsubscribe. A broker that does not
// validate a search does the same.
func TestRefusedUnsubscribeRefusesTheAttach(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", TopicSection("old"))
		b := Interior(t, "B", TopicSection("new")).Join(a)
		direct := a.Listen(Attributes{"role": "broker"})
		Start(a, b)
		AwaitTopic(t, a.Clients, "new")
		subscribeAt(t, a, "old").Suspend()
		atA, atB := a.Agent(t), b.Agent(t)

		t.Cleanup(t.Network.Delay(simnet.Between("A", "B"), 500*time.Millisecond))
		replacing := StartSubscribing(DialAs(t, a.Clients, "app").Session(), "new", DurableSubscriber("sub"))
		atB.AwaitSubscriptions("new", Attributes{"count": 1})
		DialAs(t, direct, "app").Session().Receiver("old", DurableSubscriber("sub")).ExpectAttached()
		replacing.Await("the answer", func() bool { return replacing.Answer != nil })
		expectRefusedWith(replacing, amqp.ErrCondResourceLocked)
		expectSubscriptionCount(t, b, "new", 0)
		atA.AwaitSubscriptions("old", Attributes{"count": 1, "consumerCount": 1})
	})
}

func TestOutageOfAnotherBrokerHidesNoRefusal(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", TopicSection("new"))
		b := Interior(t, "B", TopicSection("old")).Join(a)
		c := Interior(t, "C", TopicSection("unrelated")).Join(a)
		Start(a, b, c)
		AwaitTopic(t, a.Clients, "old")
		AwaitTopic(t, a.Clients, "unrelated")
		a.Connect(t).Receiver("old", SharedSubscriber("sub", true)).ExpectAttached()
		t.Cleanup(t.Network.Block(simnet.Around(c.ID)))
		expectRefusedWith(a.Connect(t).Receiver("new", SharedSubscriber("sub", true)), amqp.ErrCondResourceLocked)
		expectSubscriptionCount(t, a, "new", 0)
	})
}

// The client leaves at every point of a replacement, and then attaches again.
func TestNextAttachCompletesAnInterruptedReplacement(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", TopicSection("new"))
		b := Interior(t, "B", TopicSection("old")).Join(a)
		c := Interior(t, "C").Join(a)
		Start(a, b, c)
		AwaitTopic(t, c.Clients, "old")
		AwaitTopic(t, c.Clients, "new")
		for i := range 40 {
			name := fmt.Sprint("sub", i)
			DialAs(t, c.Clients, "app").Session().Receiver("old", DurableSubscriber(name)).Suspend()
			s := DialAs(t, c.Clients, "app").Session()
			StartSubscribing(s, "new", DurableSubscriber(name))
			time.Sleep(time.Duration(i) * 500 * time.Microsecond)
			s.Conn.Cut()
			DialAs(t, c.Clients, "app").Session().Receiver("new", DurableSubscriber(name)).ExpectAttached()
			expectSubscriptionCount(t, b, "old", 0)
		}
	})
}

// The first attach waits for the store when the second arrives. They must not replace each other's subscription forever.
func TestSubscriptionIsInUseWhileItIsStored(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = time.Second
		r := Standalone(t, StoreSection(t), TopicSection("news"))
		Start(r)
		AwaitTopic(t, r.Clients, "news")
		var links []*Link
		for _, selector := range []string{"n = 1", "n = 2"} {
			a := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some("news")}, Target: &amqp.Target{}}
			SharedSubscriber("all", true)(a)
			WithSelector(selector)(a)
			s := r.Connect(t)
			s.Conn.Do(func() { links = append(links, s.SendAttach("news", a)) })
		}
		for _, l := range links {
			l.Await("the peer's attach", func() bool { return l.Answer != nil })
		}
		links[0].ExpectAttached()
		if err := links[1].ExpectRefusal(); err.Condition != amqp.ErrCondResourceLocked {
			t.Errorf("the second attach was refused with %v, want %s", err, amqp.ErrCondResourceLocked)
		}
	})
}

// An attach arrives while an unsubscribe waits for the store. The unsubscribe must not delete the subscription that follows it.
func TestUnsubscribeDeletesOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = time.Second
		r := Standalone(t, StoreSection(t), TopicSection("news"))
		Start(r)
		AwaitTopic(t, r.Clients, "news")
		shared := SharedSubscriber("all", true)
		leaving := r.Connect(t).Receiver("news", shared)
		leaving.ExpectAttached()
		leaving.Conn.Do(func() {
			leaving.Conn.Write(leaving.Session.Channel, &amqp.Detach{Handle: leaving.Handle, Closed: true})
		})
		time.Sleep(t.DiskLatency / 2)
		joining := r.Connect(t).Receiver("news", shared)
		joining.ExpectAttached()
		leaving.Await("the answer to the unsubscribe", func() bool { return leaving.PeerDetach != nil })
		if err := leaving.PeerDetach.Error; err != nil {
			t.Errorf("the unsubscribe failed: %v", err)
		}
		r.Connect(t).Sender(Named, "news").Put(Durable("after"))
		joining.ExpectOnly("after")
	})
}

// The template of the new topic is removed while the router ends the old subscription.
func TestReplacementOutlivesTheTopicTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		template := Section("topicTemplate", Attributes{"prefix": "events"})
		a := Interior(t, "A", TopicSection("other"), template)
		b := Interior(t, "B", TopicSection("old")).Join(a)
		Start(a, b)
		AwaitTopic(t, a.Clients, "old")
		subscribeAt(t, a, "old").Suspend()
		atA := a.Agent(t)

		t.Cleanup(t.Network.Delay(simnet.Between("A", "B"), 500*time.Millisecond))
		replacing := StartSubscribing(DialAs(t, a.Clients, "app").Session(), "events.a", DurableSubscriber("sub"))
		atA.AwaitSubscriptions("events.a", Attributes{"count": 1})
		a.Sections[slices.Index(a.Sections, template)] = ""
		a.Reload()
		replacing.Await("the answer", func() bool { return replacing.Answer != nil })
		replacing.ExpectAttached()
		expectSubscriptionCount(t, b, "old", 0)
	})
}

// Another client creates the shared subscription after the search of an attach that is then refused.
func TestRefusedAttachKeepsAnotherClientsSubscription(t *testing.T) {
	t.Parallel()
	shared := SharedSubscriber("sub", true)
	Simulated(t, "invalid selector", func(t *Simulation) {
		a := Interior(t, "A", TopicSection("news"))
		b := Interior(t, "B", TopicSection("news"), TopicSection("atB")).Join(a)
		c := Interior(t, "C").Join(a)
		Start(a, b, c)
		AwaitTopic(t, c.Clients, "atB")
		AwaitTopic(t, a.Clients, "atB")
		s := c.Connect(t)

		t.Cleanup(t.Network.Delay(simnet.Between("A", "C"), 100*time.Millisecond))
		failing := StartSubscribing(s, "news", shared, WithSelector("n = = 1"))
		time.Sleep(130 * time.Millisecond)
		a.Connect(t).Receiver("news", shared).Suspend()
		a.Connect(t).Sender(Named, "news").Put(Durable("1"))
		b.Connect(t).Sender(Named, "news").Put(Durable("2"))
		failing.Await("the answer", func() bool { return failing.Answer != nil })
		expectRefusedWith(failing, amqp.ErrCondInvalidField)
		if got := a.Connect(t).Receiver("news", shared).Drain(10); len(got) != 2 {
			t.Errorf("received %v, want 2 messages", Bodies(got))
		}
	})
	for _, creator := range []string{"the other client", "the refused attach"} {
		Simulated(t, "quota, created by "+creator, func(t *Simulation) {
			a := Interior(t, "A", TopicSection("news"))
			b := Interior(t, "B", Section("broker", Attributes{"name": "broker", "maxQueues": 1}), TopicSection("news"), TopicSection("filler")).Join(a)
			direct := a.Listen(Attributes{"role": "broker"})
			Start(a, b)
			AwaitTopic(t, a.Clients, "filler")
			b.Connect(t).Receiver("filler", Subscriber).ExpectAttached()
			atA := a.Agent(t)

			t.Cleanup(t.Network.Delay(simnet.Between("A", "B"), 500*time.Millisecond))
			failing := StartSubscribing(a.Connect(t), "news", shared)
			time.Sleep(100 * time.Millisecond)
			if creator == "the refused attach" {
				atA.AwaitSubscriptions("news", Attributes{"count": 1})
			}
			Dial(t, direct).Session().Receiver("news", shared).Suspend()
			Dial(t, direct).Session().Sender(Named, "news").Put(Durable("kept"))
			failing.Await("the answer", func() bool { return failing.Answer != nil })
			expectRefusedWith(failing, amqp.ErrCondResourceLimitExceeded)
			Dial(t, direct).Session().Receiver("news", shared).ExpectOnly("kept")
		})
	}
}

func TestRefusedSelectorChangeKeepsEveryShard(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		refusal  amqp.Symbol
		consumer []LinkOption // at B, of another user
	}{
		"a consumer":                       {amqp.ErrCondResourceLocked, nil},
		"a consumer with the new selector": {amqp.ErrCondResourceLocked, []LinkOption{WithSelector("n = 1")}},
		"a quota":                          {amqp.ErrCondResourceLimitExceeded, nil},
	} {
		Simulated(t, name, func(t *Simulation) {
			a := Interior(t, "A", TopicSection("news"))
			b := Interior(t, "B", Section("broker", Attributes{"name": "broker"}), TopicSection("news"), TopicSection("atB")).Join(a)
			b.WithUsers("$default")
			direct := b.Listen(Attributes{"role": "broker", "saslMechanisms": "PLAIN"})
			Start(a, b)
			AwaitTopic(t, a.Clients, "atB")
			subscribeAt(t, a, "news").Suspend()
			a.Connect(t).Sender(Named, "news").Put(Durable("1"), Durable("2"), Durable("3"), Durable("4"))
			before := a.Agent(t).Subscriptions("news", "msgDepth", "selector")
			if tc.refusal == amqp.ErrCondResourceLocked {
				LoginAs(t, direct, "alice", "app").Session().Receiver("news", append(tc.consumer, DurableSubscriber("sub"))...).ExpectAttached()
				updateAt(t, b, "subscription", "news/$sub/app/sub", Attributes{"user": ""}) // or its owner would be the reason
			} else {
				b.Connect(t).Receiver("atB", Subscriber).ExpectAttached()
				b.Process.(*SimProcess).Broker("broker").SetLimits(broker.Limits{Queues: 1})
			}
			expectRefusedWith(subscribeAt(t, a, "news", WithSelector("n = 1")), tc.refusal)
			if after := a.Agent(t).Subscriptions("news", "msgDepth", "selector"); fmt.Sprint(after) != fmt.Sprint(before) {
				t.Errorf("the refused attach has changed the subscription at A from %v to %v", before, after)
			}
		})
	}
}

func TestAttachWhoseAnswerDoesNotFitReplacesNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		long := strings.Repeat("x", amqp.MinMaxFrameSize)
		r := Standalone(t, TopicSection("old"), TopicSection(long))
		Start(r)
		AwaitTopic(t, r.Clients, "old")
		AwaitTopic(t, r.Clients, long)
		subscribeAt(t, r, "old").Suspend()
		r.Connect(t).Sender(Named, "old").Put(Durable("kept"))

		socket, err := t.Dial(r.Clients)
		if err != nil {
			t.Fatal(err)
		}
		p := rawpeer.New(t, socket)
		p.OpenWith(&amqp.Open{ContainerID: "app", MaxFrameSize: amqp.Some[uint32](amqp.MinMaxFrameSize)})
		p.Begin(0)
		a := &amqp.Attach{Role: amqp.RoleReceiver, Source: &amqp.Source{Address: amqp.Some(long)}, Target: &amqp.Target{}}
		DurableSubscriber("sub")(a)
		p.Send(0, a)
		if err := rawpeer.Take[*amqp.Detach](p).Error; err == nil || err.Condition != amqp.ErrCondFrameSizeTooSmall {
			t.Fatalf("the attach was refused with %v, want %s", err, amqp.ErrCondFrameSizeTooSmall)
		}
		subscribeAt(t, r, "old").ExpectOnly("kept")
	})
}

func TestSubscriptionDoesNotExpireWhileItIsStored(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = 1200 * time.Millisecond
		r := Standalone(t, StoreSection(t), Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 1}))
		Start(r)
		AwaitTopic(t, r.Clients, "news")
		l := subscribeAt(t, r, "news")
		l.ExpectAttached()
		l.Suspend()
		r.Agent(t).AwaitSubscriptions("news", Attributes{"count": 0})
	})
}

func TestConfirmedUnsubscribeSurvivesACrash(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, role, func(t *Simulation) {
			t.DiskLatency = time.Second
			r := Standalone(t, StoreSection(t), TopicSection("news"))
			port := r.Listen(Attributes{"role": role})
			Start(r)
			AwaitTopic(t, r.Clients, "news")
			l := DialAs(t, port, "app").Session().Receiver("news", DurableSubscriber("sub"))
			l.ExpectAttached()
			l.Detach()
			r.Process.Kill()
			Start(r)
			AwaitTopic(t, r.Clients, "news")
			expectSubscriptionCount(t, r, "news", 0)
		})
	}
}

// The router tries again while the detach of the last consumer may be on its way (QUEUE 7.3).
func TestSubscriberWaitsForItsPredecessorToLeave(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, TopicSection("news"))
		Start(r)
		AwaitTopic(t, r.Clients, "news")
		old := subscribeAt(t, r, "news")
		old.ExpectAttached()
		time.AfterFunc(250*time.Millisecond, old.Conn.Cut)
		subscribeAt(t, r, "news").ExpectAttached()
	})
}
