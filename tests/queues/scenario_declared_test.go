package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
)

// This file has the scenarios of declared subscriptions, and of dead letters that go to a topic (QUEUE 7.13, 7.14).

var billingSection = section("subscription", attributes{"topic": "news", "name": "billing"})

func TestSubscriptionSectionFollowsTheFile(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		topic := section("topic", attributes{"name": "news", "subscriptionExpirySeconds": 1})
		home := interior(t, "A", storeSection(t), billingSection, topic)
		site := edge(t, "E").join(home)
		start(home, site)
		site.awaitOnline(home)
		site.publish("news", "before")
		home.process.Kill()
		start(home)
		time.Sleep(time.Minute)

		selective := section("subscription", attributes{"name": "news::billing", "selector": "n = 1"})
		home.replaceSection(billingSection, selective)
		home.reload()
		site.connect(t).sender(named, "news").put(numbered(2)...)

		home.replaceSection(selective, "")
		home.replaceSection(topic, "")
		home.reloadWithFailure("it has messages, so it is kept")
		site.expectQueued("news::billing", "before", "1")
		waiting := site.connect(t).receiver("news::billing")
		home.reload()
		waiting.expectDetach(amqp.ErrCondResourceDeleted)
		site.expectOrdinary("news")
	})
}

func TestDeclaredSubscriptionEndsWithItsTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home, access := startHostAndAccess(t, nil, topicSection("news"))
		manager := access.agent(t)
		manager.mustCreate("subscription", "news::billing", nil)
		_, err := manager.create("subscription", "billing", attributes{"topic": "news"})
		t.expectError(err, "already exists")
		_, err = manager.create("subscription", "q::billing", nil)
		t.expectError(err, `has no topic "q"`)
		consumer := access.connect(t).receiver("news::billing")
		home.agent(t).must("DELETE", "topic", "news", nil)
		consumer.expectDetach(amqp.ErrCondResourceDeleted)
		access.expectOrdinary("news::billing")
	})
}

func TestDeclaredSubscriptionMustBeAtThePrimary(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", storeSection(t), topicSection("news"))
		b := interior(t, "B", storeSection(t), topicSection("news"), billingSection).join(a)
		startApart(t, "news", a, b)()
		b.awaitLog(`the subscription "news::billing" cannot be copied`)
		a.connect(t).sender(named, "news").expectNoCredit()
		a.agent(t).mustCreate("subscription", "news::billing", nil)
		b.publish("news", "merged")
		b.expectQueued("news::billing", "merged")
		_, err := b.agent(t).create("subscription", "news::audit", nil)
		t.expectError(err, "declare it there first")
	})
}

func TestTenantDeclaresOnlyItsOwnSubscriptions(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, topicSection("acme/news"), topicSection("other/news"))
		acme := r.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"})
		start(r)
		s := dial(t, acme).session()
		manager := s.agentAt("_local/$management")
		for name, topic := range map[string]string{"other/news::spy": "", "acme/news::spy": "other/news", "spy": "other/news"} {
			_, err := manager.create("subscription", name, attributes{"topic": topic})
			t.expectError(err, "outside your address space")
		}
		manager.mustCreate("subscription", "acme/news::billing", nil)
		r.agent(t).await("queue", "acme/news::billing", attributes{"chargedTo": containing("acme/")})
		r.publish("acme/news", "own")
		s.receiver("news::billing").expectOnly("own")
	})
}

func TestDeadLettersDoNotMultiply(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "deadLetterAddress": "events.dead", "expiryAddress": "events.dead", "maxTtl": 1000}),
			section("subscription", attributes{"name": "events.#::first"}), section("subscription", attributes{"name": "events.#::second"}))
		start(r)
		r.publish("events.eu", "stale")
		time.Sleep(time.Minute)
		manager := r.agent(t)
		manager.await("queue", "events.#::first", attributes{"msgTotalEnqueues": 2, "msgDepth": 1})
		r.connect(t).receiver("events.#::first").fetch("stale").settle(stateRejected)
		manager.await("queue", "events.#::first", attributes{"msgDepth": 0, "undeliverable": 1})
		manager.await("queue", "events.#::second", attributes{"msgTotalEnqueues": 2})
	})
}

func TestDeadLettersOfACostlyTopicKeepTheirOrder(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const subscribers, count = 600, 20
		r := standalone(t, storeSection(t), section("queue", attributes{"name": "q", "maxTtl": 1000, "expiryAddress": "dead"}), topicSection("dead"))
		start(r)
		r.publish("q", "unheard")
		r.agent(t).await("queue", "q", attributes{"undeliverable": 1})
		s := r.connect(t)
		for n := range subscribers {
			s.requestReceiver("dead", withSelector(fmt.Sprint("n > ", count+n)))
		}
		r.archive("dead")
		s.sender(named, "q").put(numbered(count)...)
		r.agent(t).await("queue", "q", attributes{"msgDepth": 0, "undeliverable": 1})
		r.expectArchived("dead", numbers(0, count)...)
	})
}

func TestDeclaredSubscriptionOfAVolatileTopicFollowsTheLeader(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, section("topic", attributes{"name": "news", "durable": false}), billingSection)
		c.failOver()
		access.connect(t).sender(named, "news").put(text("first"))
		access.expectQueued("news::billing", "first")
	})
}

func TestNameWithColonsUnderATemplateIsATopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, eventsTemplate)
		start(r)
		r.archive("events.shop")
		literal := r.connect(t).receiver("events.shop::Created")
		literal.expectAttached()
		r.publish("events.shop::Created", "created")
		literal.expectOnly("created")
	})
}

func TestSubscriptionIsDeclaredAtBothBrokersOfATemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", storeSection(t), eventsTemplate)
		b := interior(t, "B", storeSection(t), eventsTemplate).join(a)
		start(a, b)
		a.awaitOnline(b)
		b.awaitOnline(a)
		a.archive("events.eu")
		time.Sleep(5 * time.Second)
		if _, err := a.agent(t).create("subscription", "events.eu::billing", nil); err != nil { // either may be the primary
			t.expectError(err, "declare it there first")
			b.agent(t).mustCreate("subscription", "events.eu::billing", nil)
			b = a
		}
		b.agent(t).mustCreate("subscription", "events.eu::billing", nil)
		b.publish("events.eu", "invoice")
		b.expectQueued("events.eu::billing", "invoice")
	})
}

// The publishers of a wildcard subscription that has paused them wait at their own topics.
func TestResumeFlowOfAWildcardSubscription(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "maxCount": 10, "flowStopCount": 4, "flowResumeCount": 2}),
			section("subscription", attributes{"name": "events.*::all"}))
		start(r)
		s, manager := r.connect(t), r.agent(t)
		producer, x := s.sender(named, "events.*"), s.controller().declare()
		producer.awaitCredit()
		x.post(s.sender(named, "events.eu"), numbered(5)...)
		x.commit()
		waiting := producer.send(text("waiting"))
		time.Sleep(time.Second)
		manager.must("RESUME-FLOW", "queue", "events.*::all", nil)
		r.connect(t).receiver("events.*::all").acceptAll()
		waiting.expectOutcome(amqp.CodeAccepted)
	})
}

func TestDeadLettersReachASubscriptionOfAUserAtItsQuota(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("broker", attributes{"maxMemoryPerUser": 200_000}), topicSection("dead"),
			section("queueTemplate", attributes{"prefix": "work", "deadLetterAddress": "dead"}))
		start(r)
		s := r.connect(t)
		archive, producer := s.receiver("dead"), s.sender(named, "work.a")
		archive.expectAttached()
		producer.awaitCredit()
		for n := 0; n < 100 && locked(s.conn, func() bool { return producer.credit() > 0 }); n++ { // twice the quota
			producer.send(text(largeBody(4000)))
			time.Sleep(100 * time.Millisecond)
		}
		manager, consumer := r.agent(t), s.receiver("work.a")
		consumer.grant(20)
		for _, d := range consumer.receive(20) {
			d.settle(stateRejected)
		}
		manager.await("queue", "work.a", attributes{"deadLettered": 20, "undeliverable": 0})
	})
}

func TestEditedTemplateNamesTheSubscriptionsThatItDoesNotChange(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), eventsTemplate, section("subscription", attributes{"name": "events.#::audit"}))
		start(r)
		r.replaceSection(eventsTemplate, section("topicTemplate", attributes{"prefix": "events", "ackTimeout": 5000}))
		r.reload()
		r.awaitLog("keep other settings than the topicTemplate events: ackTimeout is 0 in the store and 5000 in the file. To change them")
	})
}

func TestRestartKeepsTheRaisedLimitOfARingTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), section("topic", attributes{"name": "news", "limitPolicy": "ring", "maxCount": 1}))
		start(r)
		r.archive("news")
		if _, err := r.agent(t).update("topic", "news", attributes{"maxCount": 100}); err != nil {
			t.Fatal(err)
		}
		r.publish("news", "first")
		r.publish("news", "second")
		r.process.Kill()
		start(r)
		r.expectArchived("news", "first", "second")
	})
}

func TestDeclaredSubscriptionReportsThatThePrimaryLacksIt(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", storeSection(t), topicSection("news"), billingSection)
		b := interior(t, "B", storeSection(t), topicSection("news")).join(a)
		start(a, b)
		b.awaitOnline(a)
		a.awaitOnline(b)
		a.archive("news")
		b.agent(t).mustCreate("subscription", "news::billing", nil)
		time.Sleep(10 * time.Second)
		a.agent(t).must("DELETE", "subscription", "news::billing", nil)
		b.awaitLog(`the subscription "news::billing" misses messages, because the publishes of the topic "news" go to a broker that lacks`)
		consumer := b.connect(t).receiver("news::billing")
		consumer.grant(1)
		consumer.expectDetach(amqp.ErrCondNotImplemented)
	})
}

func TestReloadReportsThatASubscriptionStaysInMemory(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		inMemory := section("topicTemplate", attributes{"prefix": "events", "durable": "no"})
		r := standalone(t, storeSection(t), inMemory, section("subscription", attributes{"name": "events.#::audit"}))
		start(r)
		r.replaceSection(inMemory, eventsTemplate)
		r.reload()
		r.awaitLog("subscription broker/events.#::audit keeps durable=false")
	})
}

func TestReloadKeepsTheDeadLetterQueueOfATemplatesTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const audit = "events.#::audit"
		withTarget := func(name string) string {
			return section("topicTemplate", attributes{"prefix": "events", "deadLetterAddress": name}) + section("queue", attributes{"name": name})
		}
		r := standalone(t, storeSection(t), withTarget("old"), section("subscription", attributes{"name": audit}))
		start(r)
		r.replaceSection(withTarget("old"), withTarget("new"))
		r.reload()
		r.awaitLog("the topic 'events.#' has it from its template")
		r.publish("events.eu", "poison")
		r.connect(t).receiver(audit).fetch("poison").settle(stateRejected)
		r.expectQueued("old", "poison")
		r.agent(t).change("topic", "events.#", "deadLetterAddress", "new")
		r.reload()
		r.awaitAbsence("queue", "old")
	})
}

func TestReloadKeepsEveryKindOfTargetOfATemplatesTopic(t *testing.T) {
	t.Parallel()
	template := func(target string) string {
		return section("topicTemplate", attributes{"prefix": "events", "deadLetterAddress": target})
	}
	declared := func(name string) string { return section("subscription", attributes{"name": name}) }
	dead, edited := section("topicTemplate", attributes{"prefix": "dead"}), template("new")+queueSection("new")
	for name, c := range map[string]struct{ before, after, target string }{
		"a topic":              {template("old") + topicSection("old") + declared("old::keep"), edited, "old::keep"},
		"under a template":     {template("dead.x::keep") + dead + declared("dead.x::keep"), edited + dead, "dead.x::keep"},
		"a template's topic":   {template("dead.x") + dead + declared("dead.x::keep"), edited + dead, "dead.x::keep"},
		"without its template": {template("old") + queueSection("old"), "", "old"},
	} {
		simulated(t, name, func(t *simulation) {
			r := standalone(t, storeSection(t), c.before)
			start(r)
			l := r.connect(t).receiver("events.eu", durableSubscriber("s"))
			r.replaceSection(c.before, c.after)
			r.reload()
			r.publish("events.eu", "poison")
			l.fetch("poison").settle(stateRejected)
			r.expectQueued(c.target, "poison")
		})
	}
}

func TestReloadKeepsOnlyTheSubscriptionThatIsATarget(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		before := section("topicTemplate", attributes{"prefix": "events", "deadLetterAddress": "dead::keep"}) + topicSection("dead") +
			section("subscription", attributes{"name": "dead::keep"}) + section("subscription", attributes{"name": "dead::other"})
		r := standalone(t, storeSection(t), before)
		start(r)
		l := r.connect(t).receiver("events.eu", durableSubscriber("s"))
		r.removeSection(before)
		r.awaitAbsence("queue", "dead::other")
		r.publish("events.eu", "poison")
		l.fetch("poison").settle(stateRejected)
		r.expectQueued("dead::keep", "poison")
	})
}

func TestReloadKeepsTheTargetsOfAnEmptyQueueInUse(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		sections := section("queueTemplate", attributes{"prefix": "jobs", "deadLetterAddress": "dead"}) +
			section("queue", attributes{"name": "dead", "deadLetterAddress": "parked"}) + queueSection("parked")
		r := standalone(t, storeSection(t), sections)
		start(r)
		s := r.connect(t)
		consumer, producer := s.receiver("jobs.eu"), s.sender(named, "jobs.eu")
		r.removeSection(sections)
		producer.put(durable("poison"))
		consumer.fetch("poison").settle(stateRejected)
		s.receiver("dead").fetch("poison").settle(stateRejected)
		r.expectQueued("parked", "poison")
	})
}

func TestReloadKeepsTheBrokerOfAKeptTarget(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		sections := storeSection(t) + queueSection("dead")
		r := standalone(t, sections)
		start(r)
		r.agent(t).mustCreate("queueTemplate", "jobs", attributes{"prefix": "jobs", "deadLetterAddress": "dead"})
		r.publish("jobs.eu", "job")
		r.publish("dead", "letter")
		r.removeSection(sections)
		r.expectQueued("dead", "letter")
	})
}

func TestReplayRestoresTheTopicOfAWildcardsMessage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const audit, dead = "events.#::audit", "dead.#::all"
		r := standalone(t, storeSection(t), section("topicTemplate", attributes{"prefix": "dead"}),
			section("topicTemplate", attributes{"prefix": "events", "lastValueKey": "symbol", "deadLetterAddress": "dead.events"}),
			section("subscription", attributes{"name": audit}), section("subscription", attributes{"name": dead}))
		start(r)
		s := r.connect(t)
		l := s.receiver(audit)
		for _, topic := range []string{"events.eu", "events.us"} {
			s.sender(named, topic).put(quotes(topic)...) // with one value
			l.fetch(topic).settle(stateRejected)
		}
		r.agent(t).await("queue", dead, attributes{"msgDepth": 2})
		r.agent(t).must("REPLAY", "queue", dead, nil)
		l.expectOnly("events.eu", "events.us")
	})
}
