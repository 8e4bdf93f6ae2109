package queues

import (
	"testing"
	"time"

	"qdrouter/amqp"
)

// This file has the scenarios in which a second broker gets a name that clients already use.

// QUEUE 7.1: a broker that lacks a subscription does not become the primary, even if it is durable or has had the topic longer.
func TestLateBrokerDoesNotTakeThePublishes(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		topic    string
		inMemory bool
	}{
		"topic":           {topicSection("news"), false},
		"topic in memory": {topicSection("news"), true},
		"template":        {section("topicTemplate", attributes{"prefix": "news"}), false},
	} {
		simulated(t, name, func(t *simulation) {
			hub := interior(t, "H", c.topic)
			if !c.inMemory {
				hub.sections = append(hub.sections, storeSection(t))
			}
			site := edge(t, "E", storeSection(t), c.topic).join(hub)
			heal := t.cutOff(site)
			start(site)
			time.Sleep(time.Second)
			start(hub)
			hub.archive("news")
			heal()
			site.awaitOnline(hub)
			site.publish("news", "first")
			site.consume("news", []linkOption{durableSubscriber("second")})
			for _, r := range []*router{site, hub} {
				if r == site || !c.inMemory {
					r.process.Terminate(t)
					start(r)
				}
			}
			site.awaitOnline(hub)
			site.publish("news", "second")
			hub.expectArchived("news", "first", "second")
		})
	}
}

// QUEUE 2.12: a template that is removed at one of two brokers hides nothing at the other.
func TestTemplateIsRemovedAtOneOfTwoBrokers(t *testing.T) {
	t.Parallel()
	for removed, name := range []string{"first", "second"} {
		simulated(t, name, func(t *simulation) {
			jobs, events := section("queueTemplate", attributes{"prefix": "jobs"}), section("topicTemplate", attributes{"prefix": "events"})
			hub := interior(t, "H")
			hosts := []*router{interior(t, "A", storeSection(t), jobs, events).join(hub), interior(t, "B", storeSection(t), jobs, events).join(hub)}
			start(hub, hosts[0])
			hub.awaitOnline(hosts[0])
			hub.archive("events.eu")
			hub.publish("jobs.eu", "at A")
			start(hosts[1])
			hosts[1].awaitOnline(hosts...)
			hub.consume("events.eu", []linkOption{durableSubscriber("at both")})
			producer := hosts[removed].connect(t).sender(named, "jobs.eu")
			producer.awaitCredit()

			hosts[removed].replaceSection(jobs, "")
			hosts[removed].replaceSection(events, "")
			hosts[removed].reload()
			time.Sleep(5 * time.Second)
			hub.publish("events.eu", "later")
			hub.expectArchived("events.eu", "later")
			hub.expectQueued("jobs.eu", "at A")
			producer.put(durable("new"))
			hosts[1-removed].agent(t).await("queue", "jobs.eu", attributes{"msgDepth": 1})
		})
	}
}

// QUEUE 2.6, 2.12: a name or a longer template at another broker takes no publishes from a template's subscription.
func TestShadowedTopicKeepsItsPublishes(t *testing.T) {
	t.Parallel()
	for _, entityType := range []string{"queue", "topic", "queueTemplate", "topicTemplate"} {
		simulated(t, entityType, func(t *simulation) {
			home := interior(t, "A", storeSection(t), section("topicTemplate", attributes{"prefix": "events"}))
			other := interior(t, "B", storeSection(t)).join(home)
			start(home, other)
			other.awaitOnline(home)
			other.archive("events.eu")
			values := attributes{}
			if entityType != "queue" && entityType != "topic" {
				values["prefix"] = "events.eu"
			}
			manager := other.agent(t)
			_, err := manager.create(entityType, "events.eu", values)
			t.expectError(err, "have had subscriptions")

			values["force"] = true
			manager.mustCreate(entityType, "events.eu", values)
			time.Sleep(time.Second)
			if entityType == "queue" {
				manager.await("nameConflict", "events.eu", attributes{"conflict": "kind"})
				return
			}
			other.publish("events.eu", "first")
			home.process.Terminate(t)
			start(home)
			other.awaitOnline(home)
			other.publish("events.eu", "second")
			other.expectArchived("events.eu", "first", "second")
		})
	}
}

// QUEUE 2.12: a template's queue drains when another broker declares its name.
func TestShadowedQueueDrains(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home := interior(t, "A", storeSection(t), section("queueTemplate", attributes{"prefix": "jobs"}))
		other := interior(t, "B", storeSection(t)).join(home)
		start(home, other)
		home.publish("jobs.eu", "old")
		manager := other.agent(t)
		manager.mustCreate("queue", "jobs.eu", nil)
		time.Sleep(time.Second)
		manager.await("knownBroker", "A:broker", attributes{"nameCount": 2})
		home.expectQueued("jobs.eu", "old")
		manager.await("knownBroker", "A:broker", attributes{"nameCount": 1})
		home.publish("jobs.eu", "new")
		manager.await("queue", "jobs.eu", attributes{"msgDepth": 1})
	})
}

// QUEUE 2.6: the order of the requests does not matter for a second meaning.
func TestOtherWaysToASecondMeaningAreRefused(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startStar(t)
		manager := n.spoke.agent(t)
		manager.mustCreate("queue", "news", attributes{"waypoint": false})
		_, err := manager.request(amqp.Map{
			{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"}, {Key: "name", Value: "news"},
		}, amqp.Map{{Key: "waypoint", Value: true}})
		t.expectError(err, "cannot also be a queue")

		manager.mustCreate("queue", "scratch", nil)
		_, err = n.home.agent(t).create("queue", "scratch", nil)
		t.expectError(err, "in memory")
	})
}
