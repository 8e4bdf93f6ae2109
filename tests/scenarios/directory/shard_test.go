package directory

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios in which a second broker gets a name that clients already use.

// QUEUE 7.1: a broker that lacks a subscription does not become the primary, even if it is durable or has had the topic longer.
func TestLateBrokerDoesNotTakeThePublishes(t *testing.T) {
	t.Parallel()
	topic, template := TopicSection("news.eu"), Section("topicTemplate", Attributes{"prefix": "news"})
	for name, c := range map[string]struct {
		topic, atSite string
		inMemory      bool
	}{
		"topic":           {topic, topic, false},
		"topic in memory": {topic, topic, true},
		"template":        {template, template, false},
		"longer template": {template, Section("topicTemplate", Attributes{"prefix": "news.eu"}), false},
	} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "H", c.topic)
			if !c.inMemory {
				hub.Sections = append(hub.Sections, StoreSection(t))
			}
			site := Edge(t, "E", StoreSection(t), c.atSite).Join(hub)
			heal := t.CutOff(site)
			Start(site)
			time.Sleep(time.Second)
			Start(hub)
			hub.Archive("news.eu")
			heal()
			site.AwaitOnline(hub)
			site.Publish("news.eu", "first")
			site.Consume("news.eu", []LinkOption{DurableSubscriber("second")})
			for _, r := range []*Router{site, hub} {
				if r == site || !c.inMemory {
					r.Process.Terminate(t)
					Start(r)
				}
			}
			site.AwaitOnline(hub)
			site.Publish("news.eu", "second")
			hub.ExpectArchived("news.eu", "first", "second")
		})
	}
}

// QUEUE 2.12: a template that is removed at one of two brokers hides nothing at the other.
func TestTemplateIsRemovedAtOneOfTwoBrokers(t *testing.T) {
	t.Parallel()
	for removed, name := range []string{"first", "second"} {
		Simulated(t, name, func(t *Simulation) {
			jobs, events := Section("queueTemplate", Attributes{"prefix": "jobs"}), Section("topicTemplate", Attributes{"prefix": "events"})
			hub := Interior(t, "H")
			hosts := []*Router{Interior(t, "A", StoreSection(t), jobs, events).Join(hub), Interior(t, "B", StoreSection(t), jobs, events).Join(hub)}
			Start(hub, hosts[0])
			hub.AwaitOnline(hosts[0])
			hub.Archive("events.eu")
			hub.Publish("jobs.eu", "at A")
			Start(hosts[1])
			hosts[1].AwaitOnline(hosts...)
			hub.Consume("events.eu", []LinkOption{DurableSubscriber("at both")})
			producer := hosts[removed].Connect(t).Sender(Named, "jobs.eu")
			producer.AwaitCredit()

			hosts[removed].ReplaceSection(jobs, "")
			hosts[removed].ReplaceSection(events, "")
			hosts[removed].Reload()
			time.Sleep(5 * time.Second)
			hub.Publish("events.eu", "later")
			hub.ExpectArchived("events.eu", "later")
			hub.ExpectQueued("jobs.eu", "at A")
			producer.Put(Durable("new"))
			hosts[1-removed].Agent(t).Await("queue", "jobs.eu", Attributes{"msgDepth": 1})
		})
	}
}

// QUEUE 2.6, 2.12: a name or a longer template at another broker takes no publishes from a template's subscription.
func TestShadowedTopicKeepsItsPublishes(t *testing.T) {
	t.Parallel()
	for _, entityType := range []string{"queue", "topic", "queueTemplate", "topicTemplate"} {
		Simulated(t, entityType, func(t *Simulation) {
			home := Interior(t, "A", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "events"}))
			other := Interior(t, "B", StoreSection(t)).Join(home)
			Start(home, other)
			other.AwaitOnline(home)
			other.Archive("events.eu")
			values := Attributes{}
			if entityType != "queue" && entityType != "topic" {
				values["prefix"] = "events.eu"
			}
			manager := other.Agent(t)
			_, err := manager.Create(entityType, "events.eu", values)
			t.ExpectError(err, "have had subscriptions")

			values["force"] = true
			manager.MustCreate(entityType, "events.eu", values)
			time.Sleep(time.Second)
			if entityType == "queue" {
				manager.Await("nameConflict", "events.eu", Attributes{"conflict": "kind"})
				return
			}
			other.Publish("events.eu", "first")
			home.Process.Terminate(t)
			Start(home)
			other.AwaitOnline(home)
			other.Publish("events.eu", "second")
			other.ExpectArchived("events.eu", "first", "second")
		})
	}
}

// QUEUE 2.12: a template's queue drains when another broker declares its name.
func TestShadowedQueueDrains(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "A", StoreSection(t), Section("queueTemplate", Attributes{"prefix": "jobs"}))
		other := Interior(t, "B", StoreSection(t)).Join(home)
		Start(home, other)
		home.Publish("jobs.eu", "old")
		manager := other.Agent(t)
		manager.MustCreate("queue", "jobs.eu", nil)
		time.Sleep(time.Second)
		manager.Await("knownBroker", "A:broker", Attributes{"nameCount": 2})
		home.ExpectQueued("jobs.eu", "old")
		manager.Await("knownBroker", "A:broker", Attributes{"nameCount": 1})
		home.Publish("jobs.eu", "new")
		manager.Await("queue", "jobs.eu", Attributes{"msgDepth": 1})
	})
}

// QUEUE 2.6: the order of the requests does not matter for a second meaning.
func TestOtherWaysToASecondMeaningAreRefused(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		manager := n.spoke.Agent(t)
		manager.MustCreate("queue", "news", Attributes{"waypoint": false, "durable": false})
		_, err := manager.Request(amqp.Map{
			{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"}, {Key: "name", Value: "news"},
		}, amqp.Map{{Key: "waypoint", Value: true}})
		t.ExpectError(err, "cannot also be a queue")

		manager.MustCreate("queue", "scratch", Attributes{"durable": false})
		_, err = n.home.Agent(t).Create("queue", "scratch", nil)
		t.ExpectError(err, "in memory")
	})
}

// QUEUE 2.12: a template that returns to its former primary leaves each topic's publishes where its subscriptions are.
func TestTemplateIsAddedAgain(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		events := Section("topicTemplate", Attributes{"prefix": "events"})
		hub := Interior(t, "H")
		first, second := Interior(t, "A", StoreSection(t), events).Join(hub), Interior(t, "B", StoreSection(t), events).Join(hub)
		Start(hub, first)
		hub.AwaitOnline(first)
		hub.Archive("events.eu")
		Start(second)
		second.AwaitOnline(first, second)
		first.ReplaceSection(events, "")
		first.Reload()
		time.Sleep(5 * time.Second)
		hub.Archive("events.us")
		first.Sections = append(first.Sections, events)
		for _, step := range []func(){first.Reload, func() { first.Process.Terminate(t); Start(first) }} {
			step()
			time.Sleep(10 * time.Second)
			for _, topic := range []string{"events.eu", "events.us"} {
				hub.Publish(topic, "later")
				hub.ExpectArchived(topic, "later")
			}
		}
	})
}

// QUEUE 2.6, 2.10: a restricted edge router's topic template counts as subscribed, and passes its age on to its topics.
func TestShadowedTopicOfARestrictedEdge(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, StoreSection(t))
		site := Edge(t, "E", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "site/events"}))
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		time.Sleep(10 * time.Second)
		hub.Archive("site/events/eu")
		_, err := hub.Agent(t).Create("topic", "site/events/eu", nil)
		t.ExpectError(err, "have had subscriptions")
		hub.Agent(t).MustCreate("topic", "site/events/eu", Attributes{"force": true})
		time.Sleep(time.Second)
		hub.Publish("site/events/eu", "later")
		hub.ExpectArchived("site/events/eu", "later")
	})
}

// QUEUE 2.12: a section in another broker's file takes no publishes from a template's subscription before its broker has noticed.
func TestShadowFallsWhileTheTemplatesBrokerIsOffline(t *testing.T) {
	t.Parallel()
	for name, shadow := range map[string]string{"topic": TopicSection("news.eu"), "template": Section("topicTemplate", Attributes{"prefix": "news.eu"})} {
		Simulated(t, name, func(t *Simulation) {
			other := Interior(t, "B", StoreSection(t), TopicSection("news.us"))
			home := Interior(t, "A", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "news"})).Join(other)
			Start(other, home)
			other.AwaitOnline(home)
			other.Archive("news.eu")
			home.Process.Terminate(t)
			other.Sections = append(other.Sections, shadow)
			other.Reload()
			other.Publish("news.us", "established")
			publisher := other.Connect(t).Sender(Named, "news.eu")
			publisher.ExpectNoCredit()
			late := other.Connect(t).RequestReceiver("news.eu", DurableSubscriber("late"))
			if late.Within(3*time.Second, late.IsAnswered) {
				t.Error("a new durable subscription was answered")
			}
			Start(home)
			late.Await("the peer's attach", late.IsAnswered)
			publisher.PutWithRetry(Durable("later"))
			other.ExpectArchived("news.eu", "later")
		})
	}
}

// QUEUE 4.1: a template's link route does not take the links by which an edge router serves a waypoint.
func TestWaypointAtAnEdgeRouterUnderATemplate(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"topic", "queue"} {
		t.Run(kind, func(t *testing.T) {
			Simulate(t, 20*time.Millisecond, func(t *Simulation) {
				hub := Interior(t, "H")
				site := Edge(t, "E", StoreSection(t), Section(kind+"Template", Attributes{"prefix": "news"})).Join(hub)
				Start(hub, site)
				hub.AwaitOnline(site)
				time.Sleep(6 * time.Second)
				manager := site.Agent(t)
				manager.MustCreate(kind, "news.eu", nil)
				time.Sleep(time.Second)
				consumer := hub.Connect(t).Receiver("news.eu")
				hub.Publish("news.eu", "once")
				time.Sleep(2 * time.Second)
				manager.Await(kind, "news.eu", Attributes{"producerCount": 0})
				consumer.AcceptAll()
				time.Sleep(2 * time.Second)
				consumer.Check(consumer.Unread(), []string{"once"})
			})
		})
	}
}

// An exact word is a better match than a wildcard, even in a shorter prefix. Of two prefixes with one pattern, the lower one wins.
func TestTemplateShadowsOneThatIsNotShorter(t *testing.T) {
	t.Parallel()
	for shadowed, prefixes := range map[string][]string{
		"app.*.eu-west": {"app.acme"}, "*.acme.eu-west": {"app", "app.acme.eu-"}, "app.#": {"app"}, "app.acme": {"app..acme"},
	} {
		t.Run(shadowed, func(t *testing.T) {
			Simulate(t, 20*time.Millisecond, func(t *Simulation) {
				home := Interior(t, "A", StoreSection(t), Section("topicTemplate", Attributes{"prefix": shadowed}))
				other := Interior(t, "B", StoreSection(t)).Join(home)
				Start(home, other)
				other.AwaitOnline(home)
				home.Archive("app.acme.eu-west")
				for _, prefix := range prefixes {
					other.Sections = append(other.Sections, Section("topicTemplate", Attributes{"prefix": prefix}))
				}
				other.Reload()
				other.Publish("app.acme.eu-west", "later")
				other.ExpectArchived("app.acme.eu-west", "later")
			})
		})
	}
}
