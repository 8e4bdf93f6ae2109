package topics

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of declared subscriptions, and of dead letters that go to a topic (QUEUE 7.13, 7.14).

var billingSection = Section("subscription", Attributes{"topic": "news", "name": "billing"})

func TestSubscriptionSectionFollowsTheFile(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		topic := Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 1})
		home := Interior(t, "A", StoreSection(t), billingSection, topic)
		site := Edge(t, "E").Join(home)
		Start(home, site)
		site.AwaitOnline(home)
		site.Publish("news", "before")
		home.Process.Kill()
		Start(home)
		time.Sleep(time.Minute)

		selective := Section("subscription", Attributes{"name": "news::billing", "selector": "n = 1"})
		home.ReplaceSection(billingSection, selective)
		home.Reload()
		site.Connect(t).Sender(Named, "news").Put(Numbered(2)...)

		home.ReplaceSection(selective, "")
		home.ReplaceSection(topic, "")
		home.ReloadWithFailure("have 2 messages, so the topic is kept")
		site.ExpectQueued("news::billing", "before", "1")
		home.AwaitAbsence("topic", "news")
		site.ExpectOrdinary("news")
	})
}

func TestDeclaredSubscriptionEndsWithItsTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home, access := StartHostAndAccess(t, nil, TopicSection("news"))
		manager := access.Agent(t)
		manager.MustCreate("subscription", "news::billing", nil)
		_, err := manager.Create("subscription", "billing", Attributes{"topic": "news"})
		t.ExpectError(err, "already exists")
		_, err = manager.Create("subscription", "q::billing", nil)
		t.ExpectError(err, `has no topic "q"`)
		consumer := access.Connect(t).Receiver("news::billing")
		home.Agent(t).Must("DELETE", "topic", "news", nil)
		consumer.ExpectDetach(amqp.ErrCondResourceDeleted)
		access.ExpectOrdinary("news::billing")
	})
}

func TestDeclaredSubscriptionMustBeAtThePrimary(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), TopicSection("news"))
		b := Interior(t, "B", StoreSection(t), TopicSection("news"), billingSection).Join(a)
		startApart(t, "news", a, b)()
		b.AwaitLog(`the subscription "news::billing" cannot be copied`)
		a.Connect(t).Sender(Named, "news").ExpectNoCredit()
		a.Agent(t).MustCreate("subscription", "news::billing", nil)
		b.Publish("news", "merged")
		b.ExpectQueued("news::billing", "merged")
		_, err := b.Agent(t).Create("subscription", "news::audit", nil)
		t.ExpectError(err, "declare it there first")
	})
}

func TestTenantDeclaresOnlyItsOwnSubscriptions(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, TopicSection("acme/news"), TopicSection("other/news"))
		acme := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
		Start(r)
		s := Dial(t, acme).Session()
		manager := s.AgentAt("_local/$management")
		for name, topic := range map[string]string{"other/news::spy": "", "acme/news::spy": "other/news", "spy": "other/news"} {
			_, err := manager.Create("subscription", name, Attributes{"topic": topic})
			t.ExpectError(err, "outside your address space")
		}
		manager.MustCreate("subscription", "acme/news::billing", nil)
		r.Agent(t).Await("queue", "acme/news::billing", Attributes{"chargedTo": Containing("acme/")})
		r.Publish("acme/news", "own")
		s.Receiver("news::billing").ExpectOnly("own")
	})
}

func TestDeadLettersDoNotMultiply(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "deadLetterAddress": "events.dead", "expiryAddress": "events.dead", "maxTtl": 1000}),
			Section("subscription", Attributes{"name": "events.#::first"}), Section("subscription", Attributes{"name": "events.#::second"}))
		Start(r)
		r.Publish("events.eu", "stale")
		time.Sleep(time.Minute)
		manager := r.Agent(t)
		manager.Await("queue", "events.#::first", Attributes{"msgTotalEnqueues": 2, "msgDepth": 1})
		r.Connect(t).Receiver("events.#::first").Fetch("stale").Settle(StateRejected)
		manager.Await("queue", "events.#::first", Attributes{"msgDepth": 1, "deadLettersWaiting": 1})
		time.Sleep(time.Minute)
		manager.Await("queue", "events.#::second", Attributes{"msgTotalEnqueues": 2})
	})
}

func TestRetryLoopThroughATopicDoesNotMultiply(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		back      string // where the topic's messages expire to
		monitored bool
		copies    int
	}{
		"both subscriptions expire":        {"work", false, 2},
		"through a queue":                  {"delay", false, 2},
		"one has a consumer":               {"work", true, 1},
		"through a queue, with a consumer": {"delay", true, 1},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, Section("queue", Attributes{"name": "work", "deadLetterAddress": "retry"}),
				Section("queue", Attributes{"name": "delay", "defaultTtl": 200, "expiryAddress": "work"}),
				Section("topic", Attributes{"name": "retry", "defaultTtl": 200, "expiryAddress": c.back}),
				Section("subscription", Attributes{"name": "retry::monitor"}), Section("subscription", Attributes{"name": "retry::wait"}))
			Start(r)
			r.Publish("work", "job")
			s, manager := r.Connect(t), r.Agent(t)
			if c.monitored {
				s.Receiver("retry::monitor").AcceptAll()
			}
			worker := s.Receiver("work")
			for round := range 5 {
				worker.Fetch("job").Settle(StateRejected)
				time.Sleep(5 * time.Second)
				manager.Await("queue", "work", Attributes{"msgDepth": c.copies})
				manager.Await("queue", "retry::monitor", Attributes{"msgTotalEnqueues": round + 1})
			}
		})
	}
}

func TestDeadLettersOfACostlyTopicKeepTheirOrder(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const subscribers, count = 600, 20
		r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "maxTtl": 1000, "expiryAddress": "dead"}), TopicSection("dead"))
		Start(r)
		r.Publish("q", "unheard")
		r.Agent(t).Await("queue", "q", Attributes{"undeliverable": 1})
		s := r.Connect(t)
		for n := range subscribers {
			s.RequestReceiver("dead", WithSelector(fmt.Sprint("n > ", count+n)))
		}
		r.Archive("dead")
		s.Sender(Named, "q").Put(Numbered(count)...)
		r.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "undeliverable": 1})
		r.ExpectArchived("dead", Numbers(0, count)...)
	})
}

func TestDeclaredSubscriptionOfAVolatileTopicFollowsTheLeader(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, Section("topic", Attributes{"name": "news", "durable": false}), billingSection)
		c.FailOver()
		access.Connect(t).Sender(Named, "news").Put(Text("first"))
		access.ExpectQueued("news::billing", "first")
	})
}

func TestNameWithColonsUnderATemplateIsATopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, EventsTemplate)
		Start(r)
		r.Archive("events.shop")
		literal := r.Connect(t).Receiver("events.shop::Created")
		literal.ExpectAttached()
		r.Publish("events.shop::Created", "created")
		literal.ExpectOnly("created")
	})
}

func TestSubscriptionIsDeclaredAtBothBrokersOfATemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), EventsTemplate)
		b := Interior(t, "B", StoreSection(t), EventsTemplate).Join(a)
		Start(a, b)
		a.AwaitOnline(b)
		b.AwaitOnline(a)
		a.Archive("events.eu")
		time.Sleep(5 * time.Second)
		if _, err := a.Agent(t).Create("subscription", "events.eu::billing", nil); err != nil { // either may be the primary
			t.ExpectError(err, "declare it there first")
			b.Agent(t).MustCreate("subscription", "events.eu::billing", nil)
			b = a
		}
		b.Agent(t).MustCreate("subscription", "events.eu::billing", nil)
		b.Publish("events.eu", "invoice")
		b.ExpectQueued("events.eu::billing", "invoice")
	})
}

// The publishers of a wildcard subscription that has paused them wait at their own topics.
func TestResumeFlowOfAWildcardSubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "maxCount": 10, "flowStopCount": 4, "flowResumeCount": 2}),
			Section("subscription", Attributes{"name": "events.*::all"}))
		Start(r)
		s, manager := r.Connect(t), r.Agent(t)
		producer, x := s.Sender(Named, "events.*"), s.Controller().Declare()
		producer.AwaitCredit()
		x.Post(s.Sender(Named, "events.eu"), Numbered(5)...)
		x.Commit()
		waiting := producer.Send(Text("waiting"))
		time.Sleep(time.Second)
		manager.Must("RESUME-FLOW", "queue", "events.*::all", nil)
		r.Connect(t).Receiver("events.*::all").AcceptAll()
		waiting.ExpectOutcome(amqp.CodeAccepted)
	})
}

func TestDeadLettersReachASubscriptionOfAUserAtItsQuota(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("broker", Attributes{"maxMemoryPerUser": 200_000}), TopicSection("dead"),
			Section("queueTemplate", Attributes{"prefix": "work", "deadLetterAddress": "dead"}))
		Start(r)
		s := r.Connect(t)
		archive, producer := s.Receiver("dead"), s.Sender(Named, "work.a")
		archive.ExpectAttached()
		producer.AwaitCredit()
		for n := 0; n < 100 && Locked(s.Conn, func() bool { return producer.Credit() > 0 }); n++ { // twice the quota
			producer.Send(Text(LargeBody(4000)))
			time.Sleep(100 * time.Millisecond)
		}
		manager, consumer := r.Agent(t), s.Receiver("work.a")
		consumer.Grant(20)
		for _, d := range consumer.Receive(20) {
			d.Settle(StateRejected)
		}
		manager.Await("queue", "work.a", Attributes{"deadLettered": 20, "undeliverable": 0})
	})
}

func TestEditedTemplateNamesTheSubscriptionsThatItDoesNotChange(t *testing.T) {
	t.Parallel()
	edited := Section("topicTemplate", Attributes{"prefix": "events", "ackTimeout": 5000})
	for name, repair := range map[string]func(*Simulation, *Router){
		"topic updated": func(t *Simulation, r *Router) { r.Agent(t).Change("topic", "events.#", "ackTimeout", 5000) },
		"edit undone": func(_ *Simulation, r *Router) {
			r.ReplaceSection(edited, EventsTemplate)
			r.Reload()
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), EventsTemplate, Section("subscription", Attributes{"name": "events.#::audit"}))
			Start(r)
			r.ReplaceSection(EventsTemplate, edited)
			r.Reload()
			r.AwaitLog("keep other settings than the topicTemplate events: ackTimeout is 0 in the store and 5000 in the file. To change them")
			t.ExpectReport(r, "doctor", "info .* keep other settings", "FAIL")
			repair(t, r)
			t.ExpectReport(r, "doctor", "no router lists", "keep other settings")
		})
	}
}

func TestRestartKeepsTheRaisedLimitOfARingTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("topic", Attributes{"name": "news", "limitPolicy": "ring", "maxCount": 1}))
		Start(r)
		r.Archive("news")
		if _, err := r.Agent(t).Update("topic", "news", Attributes{"maxCount": 100}); err != nil {
			t.Fatal(err)
		}
		r.Publish("news", "first")
		r.Publish("news", "second")
		r.Process.Kill()
		Start(r)
		r.ExpectArchived("news", "first", "second")
	})
}

func TestDeclaredSubscriptionReportsThatThePrimaryLacksIt(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), TopicSection("news"), billingSection)
		b := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(a)
		Start(a, b)
		b.AwaitOnline(a)
		a.AwaitOnline(b)
		a.Archive("news")
		b.Agent(t).MustCreate("subscription", "news::billing", nil)
		time.Sleep(10 * time.Second)
		a.Agent(t).Must("DELETE", "subscription", "news::billing", nil)
		b.AwaitLog(`the subscription "news::billing" misses messages, because the publishes of the topic "news" go to a broker that lacks`)
		consumer := b.Connect(t).Receiver("news::billing")
		consumer.Grant(1)
		consumer.ExpectDetach(amqp.ErrCondNotImplemented)
	})
}

func TestReloadReportsThatASubscriptionStaysInMemory(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		inMemory := Section("topicTemplate", Attributes{"prefix": "events", "durable": "no"})
		r := Standalone(t, StoreSection(t), inMemory, Section("subscription", Attributes{"name": "events.#::audit"}))
		Start(r)
		r.ReplaceSection(inMemory, EventsTemplate)
		r.Reload()
		r.AwaitLog("subscription broker/events.#::audit keeps durable=false")
	})
}

func TestReloadKeepsTheDeadLetterQueueOfATemplatesTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const audit = "events.#::audit"
		withTarget := func(name string) string {
			return Section("topicTemplate", Attributes{"prefix": "events", "deadLetterAddress": name}) + Section("queue", Attributes{"name": name})
		}
		r := Standalone(t, StoreSection(t), withTarget("old"), Section("subscription", Attributes{"name": audit}))
		Start(r)
		r.ReplaceSection(withTarget("old"), withTarget("new"))
		r.Reload()
		r.AwaitLog("the topic 'events.#' has it from its template")
		r.Publish("events.eu", "poison")
		r.Connect(t).Receiver(audit).Fetch("poison").Settle(StateRejected)
		r.ExpectQueued("old", "poison")
		r.Agent(t).Change("topic", "events.#", "deadLetterAddress", "new")
		r.Reload()
		r.AwaitAbsence("queue", "old")
	})
}

func TestReloadKeepsEveryKindOfTargetOfATemplatesTopic(t *testing.T) {
	t.Parallel()
	template := func(target string) string {
		return Section("topicTemplate", Attributes{"prefix": "events", "deadLetterAddress": target})
	}
	declared := func(name string) string { return Section("subscription", Attributes{"name": name}) }
	dead, edited := Section("topicTemplate", Attributes{"prefix": "dead"}), template("new")+QueueSection("new")
	for name, c := range map[string]struct{ before, after, target string }{
		"a topic":              {template("old") + TopicSection("old") + declared("old::keep"), edited, "old::keep"},
		"under a template":     {template("dead.x::keep") + dead + declared("dead.x::keep"), edited + dead, "dead.x::keep"},
		"a template's topic":   {template("dead.x") + dead + declared("dead.x::keep"), edited + dead, "dead.x::keep"},
		"without its template": {template("old") + QueueSection("old"), "", "old"},
	} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), c.before)
			Start(r)
			l := r.Connect(t).Receiver("events.eu", DurableSubscriber("s"))
			r.ReplaceSection(c.before, c.after)
			r.Reload()
			r.Publish("events.eu", "poison")
			l.Fetch("poison").Settle(StateRejected)
			r.ExpectQueued(c.target, "poison")
		})
	}
}

func TestReloadKeepsATopicWhoseSubscriptionIsATarget(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		before := Section("topicTemplate", Attributes{"prefix": "events", "deadLetterAddress": "dead::keep"}) + TopicSection("dead") +
			Section("subscription", Attributes{"name": "dead::keep"}) + Section("subscription", Attributes{"name": "dead::other"})
		r := Standalone(t, StoreSection(t), before)
		Start(r)
		l := r.Connect(t).Receiver("events.eu", DurableSubscriber("s"))
		r.RemoveSection(before)
		r.Publish("events.eu", "poison")
		l.Fetch("poison").Settle(StateRejected)
		r.ExpectQueued("dead::keep", "poison")
		r.Agent(t).Await("queue", "dead::other", Attributes{"msgDepth": 0})
	})
}

func TestReloadKeepsTheTargetsOfAnEmptyQueueInUse(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		sections := Section("queueTemplate", Attributes{"prefix": "jobs", "deadLetterAddress": "dead"}) +
			Section("queue", Attributes{"name": "dead", "deadLetterAddress": "parked"}) + QueueSection("parked")
		r := Standalone(t, StoreSection(t), sections)
		Start(r)
		s := r.Connect(t)
		consumer, producer := s.Receiver("jobs.eu"), s.Sender(Named, "jobs.eu")
		r.RemoveSection(sections)
		producer.Put(Durable("poison"))
		consumer.Fetch("poison").Settle(StateRejected)
		s.Receiver("dead").Fetch("poison").Settle(StateRejected)
		r.ExpectQueued("parked", "poison")
	})
}

func TestReloadKeepsTheBrokerOfAKeptTarget(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		sections := StoreSection(t) + QueueSection("dead")
		r := Standalone(t, sections)
		Start(r)
		r.Agent(t).MustCreate("queueTemplate", "jobs", Attributes{"prefix": "jobs", "deadLetterAddress": "dead"})
		r.Publish("jobs.eu", "job")
		r.Publish("dead", "letter")
		r.RemoveSection(sections)
		r.ExpectQueued("dead", "letter")
	})
}

func TestReplayRestoresTheTopicOfAWildcardsMessage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const audit, dead = "events.#::audit", "dead.#::all"
		r := Standalone(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "dead"}),
			Section("topicTemplate", Attributes{"prefix": "events", "lastValueKey": "symbol", "deadLetterAddress": "dead.events"}),
			Section("subscription", Attributes{"name": audit}), Section("subscription", Attributes{"name": dead}))
		Start(r)
		s := r.Connect(t)
		l := s.Receiver(audit)
		for _, topic := range []string{"events.eu", "events.us"} {
			s.Sender(Named, topic).Put(Quotes(topic)...) // with one value
			l.Fetch(topic).Settle(StateRejected)
		}
		r.Agent(t).Await("queue", dead, Attributes{"msgDepth": 2})
		r.Agent(t).Must("REPLAY", "queue", dead, nil)
		l.ExpectOnly("events.eu", "events.us")
	})
}

// QUEUE 7.14: without a loop, every subscription passes its copy on.
func TestChainOfDeadLettersThroughATopicLosesNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		leading := func(kind, name, to string) string {
			return Section(kind, Attributes{"name": name, "deadLetterAddress": to})
		}
		r := Standalone(t, leading("queue", "work", "second"), leading("queue", "second", "failed"), leading("topic", "failed", "parked"),
			leading("queue", "parked", "audit"), TopicSection("audit"),
			Section("subscription", Attributes{"name": "failed::a"}), Section("subscription", Attributes{"name": "failed::b"}))
		Start(r)
		r.Publish("work", "job")
		for _, name := range []string{"work", "second", "failed::a", "failed::b"} {
			r.Connect(t).Receiver(name).Fetch("job").Settle(StateRejected)
		}
		r.Agent(t).Await("queue", "parked", Attributes{"msgDepth": 2})
	})
}

// QUEUE 7.14.
func TestRetriesByAnOperatorAreNoLoop(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("queue", Attributes{"name": "work", "deadLetterAddress": "failed"}),
			Section("topic", Attributes{"name": "failed", "deadLetterAddress": "work"}), Section("subscription", Attributes{"name": "failed::s"}))
		Start(r)
		r.Publish("work", "job")
		worker, agent := r.Connect(t).Receiver("work"), r.Agent(t)
		for range 12 {
			worker.Fetch("job").Settle(StateRejected)
			agent.Await("queue", "failed::s", Attributes{"msgDepth": 1})
			agent.Must("MOVE", "queue", "failed::s", Attributes{"to": "work"})
		}
		worker.Fetch("job").Settle(StateRejected)
		r.Connect(t).Receiver("failed::s").Fetch("job").Settle(StateRejected)
		worker.Fetch("job")
	})
}
