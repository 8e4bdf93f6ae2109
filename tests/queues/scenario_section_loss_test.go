package queues

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// This file has the scenarios of sections whose settings can drop stored messages.

// afterExpiry is long enough for an expiry of 60 seconds to delete a subscription.
const afterExpiry = 2 * time.Minute

func TestOnlyAnEditShortensTheExpiryOfSubscriptions(t *testing.T) {
	t.Parallel()
	expiring := func(seconds int) string {
		return section("topic", attributes{"name": "news", "subscriptionExpirySeconds": seconds})
	}
	for _, extended := range []int64{0, 3600} {
		simulated(t, fmt.Sprint("extended to ", extended), func(t *simulation) {
			r := standalone(t, storeSection(t), expiring(60))
			start(r)
			r.archive("news")
			r.agent(t).change("topic", "news", "subscriptionExpirySeconds", extended)
			r.agent(t).change("topic", "news", "maxCount", int64(7))
			r.process.Terminate(t)
			start(r)
			r.agent(t).await("topic", "news", attributes{"maxCount": 0, "subscriptionExpirySeconds": extended})
			r.publish("news", "kept")
			time.Sleep(afterExpiry)
			r.expectArchived("news", "kept")
			r.awaitLog("To use the file's value, run qdmanage update --type topic --identity broker/news subscriptionExpirySeconds=60")

			r.process.Terminate(t)
			r.replaceSection(expiring(60), expiring(30))
			start(r)
			time.Sleep(time.Minute)
			r.agent(t).await("topic", "news", attributes{"subscriptionCount": 0})
		})
	}
}

func TestRequestStillSupersedesAnEditThatFailsAgain(t *testing.T) {
	t.Parallel()
	run := func(t *simulation, reload bool) {
		topic := section("topic", attributes{"name": "news", "subscriptionExpirySeconds": 60})
		r := standalone(t, storeSection(t), section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1}), topic)
		start(r)
		r.archive("events.other")
		r.archive("news")
		r.replaceSection(topic, section("topic", attributes{"name": "news", "subscriptionExpirySeconds": 60, "deadLetterAddress": "events.dead"})+deadAuditSection)
		r.reloadWithFailure("could not be created")
		r.agent(t).change("topic", "news", "subscriptionExpirySeconds", int64(0))
		r.publish("news", "kept")
		r.process.Terminate(t)
		start(r)
		r.agent(t).must("DELETE", "topic", "events.other", nil)
		if reload {
			r.reload()
		}
		r.process.Terminate(t)
		changeBrokerDefaults(r)
		start(r)
		time.Sleep(afterExpiry)
		r.agent(t).await("topic", "news", attributes{"deadLetterAddress": "events.dead"})
		r.expectArchived("news", "kept")
	}
	simulated(t, "restart", func(t *simulation) { run(t, false) })
	simulated(t, "reload and restart", func(t *simulation) { run(t, true) })
}

func TestUneditedSectionThatHasFailedDropsNoMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1}), queueSection("dead"), deadAuditSection,
			section("queue", attributes{"name": "q", "limitPolicy": "ring", "maxCount": 2, "deadLetterAddress": "events.dead"}))
		start(r)
		r.agent(t).changeQueue("q", "deadLetterAddress", "dead")
		r.agent(t).changeQueue("q", "maxCount", 100)
		r.agent(t).must("DELETE", "topic", "events.dead", nil)
		r.archive("events.other")
		r.process.Terminate(t)
		start(r)
		r.awaitLog("could not be created")
		r.publish("q", numbers(0, 5)...)
		r.agent(t).must("DELETE", "topic", "events.other", nil)
		r.process.Terminate(t)
		start(r)
		r.expectQueued("q", numbers(0, 5)...)
	})
}

func changeBrokerDefaults(r *router) {
	for i, text := range r.sections {
		r.sections[i] = strings.Replace(text, "broker {\n", "broker {\n    defaultQueueLimit: 5000000\n", 1)
	}
}

func TestEditOfTheBrokersDefaultsDropsNoMessages(t *testing.T) {
	t.Parallel()
	sections := []string{section("queue", attributes{"name": "ring", "limitPolicy": "ring", "maxCount": 2}), queueSection("plain"),
		section("topic", attributes{"name": "news", "subscriptionExpirySeconds": 60}),
		section("topic", attributes{"name": "both", "subscriptionExpirySeconds": 60, "limitPolicy": "ring", "maxCount": 2})}
	run := func(t *simulation, host, access *router, editAndRestart func() *router) {
		for _, topic := range []string{"news", "both"} {
			access.archive(topic)
			host.agent(t).change("topic", topic, "subscriptionExpirySeconds", int64(0))
		}
		host.agent(t).change("topic", "both", "maxCount", 100)
		host.agent(t).changeQueue("ring", "maxCount", 100)
		for _, name := range []string{"ring", "news", "both"} {
			access.publish(name, numbers(0, 5)...)
		}
		host = editAndRestart()
		time.Sleep(afterExpiry)
		host.agent(t).await("queue", "plain", attributes{"maxSize": 5_000_000})
		access.expectQueued("ring", numbers(0, 5)...)
		access.expectArchived("news", numbers(0, 5)...)
		access.expectArchived("both", numbers(0, 5)...)
	}
	simulated(t, "restarts", func(t *simulation) {
		r := standalone(t, append([]string{storeSection(t)}, sections...)...)
		start(r)
		run(t, r, r, func() *router {
			changeBrokerDefaults(r)
			for range 2 {
				r.process.Terminate(t)
				start(r)
			}
			return r
		})
	})
	simulated(t, "a failover", func(t *simulation) {
		c, access := startClusterAndAccess(t, sections...)
		leader := c.awaitLeader()
		run(t, leader, access, func() *router {
			c.reloadLeaderLast(leader, changeBrokerDefaults)
			return c.failOver()
		})
	})
}

// A sectionRig is a broker whose template events is full, so that a section with the dead-letter address events.dead fails.
type sectionRig struct {
	host, access *router
	edit         func(before, after string) // replaces sections, and has the file applied
	retry        func()                     // has the unchanged file applied
}

// forEachWayToApply runs a test for each event that applies a file.
func forEachWayToApply(t *testing.T, sections string, test func(*simulation, *sectionRig)) {
	template := section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1})
	single := func(t *simulation, broker string, apply func(*router)) {
		r := standalone(t, broker, template, sections)
		start(r)
		r.archive("events.other")
		test(t, &sectionRig{r, r, func(before, after string) { r.replaceSection(before, after); apply(r) }, func() { apply(r) }})
	}
	reload := func(r *router) {
		r.writeConfig()
		_ = r.process.reload() // It may fail.
	}
	simulated(t, "reload", func(t *simulation) { single(t, storeSection(t), reload) })
	simulated(t, "reload in memory", func(t *simulation) { single(t, section("broker", nil), reload) })
	simulated(t, "restart", func(t *simulation) {
		single(t, storeSection(t), func(r *router) { r.process.Terminate(t); start(r) })
	})
	simulated(t, "new leader", func(t *simulation) {
		c, access := startClusterAndAccess(t, template, sections)
		rig := &sectionRig{host: c.awaitLeader(), access: access}
		access.archive("events.other")
		rig.retry = func() {
			c.transferFrom(rig.host)
			time.Sleep(5 * time.Second)
			rig.host = c.awaitLeader()
		}
		rig.edit = func(before, after string) {
			for _, r := range c.followers(rig.host) {
				r.replaceSection(before, after)
				reload(r)
			}
			former := rig.host
			rig.retry()
			former.replaceSection(before, after)
			reload(former)
		}
		test(t, rig)
	})
}

// lossySections returns a ring and a topic that expires its subscriptions. deadLetters may be "".
func lossySections(maxCount, expiry int, deadLetters string) string {
	ring, topic := attributes{"name": "ring", "limitPolicy": "ring", "maxCount": maxCount}, attributes{"name": "news", "subscriptionExpirySeconds": expiry}
	target := ""
	if deadLetters != "" {
		ring["deadLetterAddress"], topic["deadLetterAddress"] = deadLetters, deadLetters
		target = section("subscription", attributes{"name": deadLetters + "::audit"})
	}
	return section("queue", ring) + section("topic", topic) + target
}

func (r *sectionRig) fill() {
	r.access.archive("news")
	r.access.publish("news", numbers(0, 5)...)
	r.access.publish("ring", numbers(0, 5)...)
}

func (r *sectionRig) raiseLimits(t *simulation) {
	r.host.agent(t).changeQueue("ring", "maxCount", 100)
	r.host.agent(t).change("topic", "news", "subscriptionExpirySeconds", int64(0))
}

func (r *sectionRig) freeCapacity(t *simulation) {
	r.host.agent(t).must("DELETE", "topic", "events.other", nil)
}

func (r *sectionRig) expectNoLoss() {
	time.Sleep(afterExpiry)
	r.access.expectQueued("ring", numbers(0, 5)...)
	r.access.expectArchived("news", numbers(0, 5)...)
}

func TestEditOfAnotherAttributeKeepsRaisedLimits(t *testing.T) {
	t.Parallel()
	before, after := lossySections(2, 60, ""), lossySections(2, 60, "events.dead")
	for _, failsFirst := range []bool{false, true} {
		t.Run(fmt.Sprint("fails first: ", failsFirst), func(t *testing.T) {
			t.Parallel()
			forEachWayToApply(t, before, func(t *simulation, r *sectionRig) {
				r.raiseLimits(t)
				r.fill()
				if !failsFirst {
					r.freeCapacity(t)
				}
				r.edit(before, after)
				if failsFirst {
					r.host.awaitLog("could not be created")
					r.freeCapacity(t)
					r.retry()
				}
				r.host.agent(t).await("queue", "ring", attributes{"deadLetterAddress": "events.dead", "maxCount": 100})
				r.host.agent(t).await("topic", "news", attributes{"deadLetterAddress": "events.dead", "subscriptionExpirySeconds": 0})
				r.host.awaitLog("run qdmanage update --type queue --identity broker/ring maxCount=2 limitPolicy=ring")
				r.retry()
				r.expectNoLoss()
			})
		})
	}
}

func TestEditThatWouldDropMessagesGetsOneAttempt(t *testing.T) {
	t.Parallel()
	before, failing := lossySections(10, 0, ""), lossySections(2, 60, "events.dead")
	forEachWayToApply(t, before, func(t *simulation, r *sectionRig) {
		r.fill()
		r.edit(before, failing)
		r.host.awaitLog("could not be created")
		r.freeCapacity(t)
		r.retry()
		r.host.agent(t).await("queue", "ring", attributes{"deadLetterAddress": "events.dead", "maxCount": 10})
		r.host.agent(t).await("topic", "news", attributes{"deadLetterAddress": "events.dead", "subscriptionExpirySeconds": 0})
		r.host.awaitLog("run qdmanage update --type queue --identity broker/ring maxCount=2 limitPolicy=ring")

		r.edit(failing, lossySections(3, 60, "")) // Only maxCount has a new value.
		r.host.agent(t).await("topic", "news", attributes{"deadLetterAddress": nil, "subscriptionExpirySeconds": 0})
		r.access.expectQueued("ring", numbers(2, 5)...)
	})
}

func TestNewSectionThatHasFailedIsStillNew(t *testing.T) {
	t.Parallel()
	failing := lossySections(50, 3600, "events.dead")
	for name, before := range map[string]string{"another section": queueSection("other"), "no section": "# no sections\n"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forEachWayToApply(t, before, func(t *simulation, r *sectionRig) {
				r.host.agent(t).mustCreate("queue", "ring", nil)
				r.host.agent(t).mustCreate("topic", "news", nil)
				r.fill()
				r.edit(before, failing)
				r.host.agent(t).await("queue", "ring", attributes{"maxCount": 0}) // It has failed, or a new leader has kept the store.
				r.edit(failing, lossySections(2, 60, ""))
				r.host.awaitLog("maxCount is 0 in the store and 2 in the file")
				r.expectNoLoss()
			})
		})
	}
}

func TestRetryKeepsLimitsThatWereRaisedAfterTheFailedEdit(t *testing.T) {
	t.Parallel()
	before := lossySections(10, 3600, "")
	forEachWayToApply(t, before, func(t *simulation, r *sectionRig) {
		r.fill()
		r.edit(before, lossySections(2, 60, "events.dead"))
		r.host.awaitLog("could not be created")
		r.raiseLimits(t)
		r.retry()
		r.freeCapacity(t)
		r.retry()
		r.retry()
		r.expectNoLoss()
	})
}

func TestRollbackOfAFailedEditIsNoEdit(t *testing.T) {
	t.Parallel()
	before, after := lossySections(2, 60, ""), lossySections(100, 0, "events.dead")
	forEachWayToApply(t, before, func(t *simulation, r *sectionRig) {
		r.raiseLimits(t)
		r.fill()
		r.edit(before, after)
		r.host.awaitLog("could not be created")
		r.edit(after, before)
		r.expectNoLoss()
	})
}

func TestRestoringARemovedSectionIsNoEdit(t *testing.T) {
	t.Parallel()
	sections, none := lossySections(2, 60, ""), queueSection("other")
	for _, restart := range []bool{false, true} {
		simulated(t, fmt.Sprint("restart: ", restart), func(t *simulation) {
			r := standalone(t, storeSection(t), sections)
			start(r)
			rig := &sectionRig{host: r, access: r}
			rig.raiseLimits(t)
			rig.fill()
			r.replaceSection(sections, none)
			r.reloadWithFailure("the topic is kept")
			if restart {
				r.process.Terminate(t)
				start(r)
			}
			r.replaceSection(none, sections)
			r.reload()
			rig.expectNoLoss()
		})
	}
}

func TestReloadWarnsIfItDropsMessagesOrUndoesARequest(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), lossySections(10, 0, ""))
		start(r)
		r.publish("ring", numbers(0, 5)...)
		r.agent(t).change("topic", "news", "maxCount", int64(7))
		r.replaceSection(lossySections(10, 0, ""), lossySections(2, 60, ""))
		r.reload()
		r.awaitLog("maxCount is 10 in the store and 2 in the file. The file is applied, which drops the oldest messages")
		r.awaitLog("maxCount is 7 in the store and 0 in the file")
	})
}

func TestNewSectionDropsNoMessagesOfItsQueue(t *testing.T) {
	t.Parallel()
	other := queueSection("other")
	forEachWayToApply(t, other, func(t *simulation, r *sectionRig) {
		r.host.agent(t).mustCreate("queue", "ring", nil)
		r.host.agent(t).mustCreate("topic", "news", nil)
		r.fill()
		r.edit(other, lossySections(2, 60, ""))
		r.host.awaitLog("The stored value is kept")
		r.retry()
		r.expectNoLoss()
	})
}

func TestSectionThatReturnsWithOtherLimitsIsNew(t *testing.T) {
	t.Parallel()
	before, other := lossySections(100, 3600, ""), queueSection("other")
	for _, recreated := range []bool{false, true} {
		t.Run(fmt.Sprint("recreated: ", recreated), func(t *testing.T) {
			t.Parallel()
			forEachWayToApply(t, before, func(t *simulation, r *sectionRig) {
				if recreated {
					r.host.agent(t).must("DELETE", "queue", "ring", nil)
					r.host.agent(t).must("DELETE", "topic", "news", nil)
					r.edit(before, other)
					r.host.agent(t).mustCreate("queue", "ring", nil)
					r.host.agent(t).mustCreate("topic", "news", nil)
					r.fill()
				} else {
					r.fill()
					r.edit(before, other)
				}
				r.edit(other, lossySections(2, 60, ""))
				r.host.awaitLog("The stored value is kept")
				r.retry()
				r.expectNoLoss()
			})
		})
	}
}

func TestEditOfASectionThatHasReturnedIsApplied(t *testing.T) {
	t.Parallel()
	before, other := lossySections(100, 0, ""), queueSection("other")
	forEachWayToApply(t, before, func(t *simulation, r *sectionRig) {
		r.fill()
		r.edit(before, other)
		r.edit(other, before)
		r.edit(before, lossySections(2, 60, ""))
		r.access.expectQueued("ring", numbers(3, 5)...)
		time.Sleep(afterExpiry - patience)
		r.host.agent(t).await("topic", "news", attributes{"subscriptionCount": 0})
	})
}

func TestSectionOfAnotherTypeIsNew(t *testing.T) {
	t.Parallel()
	forEachWayToApply(t, queueSection("news"), func(t *simulation, r *sectionRig) {
		r.host.agent(t).must("DELETE", "queue", "news", nil)
		r.host.agent(t).mustCreate("queue", "ring", nil)
		r.host.agent(t).mustCreate("topic", "news", nil)
		r.fill()
		r.edit(queueSection("news"), lossySections(2, 60, ""))
		r.expectNoLoss()
	})
}

func TestSectionIsNewIfItsBrokerHasReturnedWithoutIt(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		store, none, before := storeSection(t), "# no broker\n", lossySections(100, 3600, "")
		r := standalone(t, store+before)
		start(r)
		rig := &sectionRig{host: r, access: r}
		rig.fill()
		r.process.Terminate(t)
		r.replaceSection(store+before, none)
		start(r)
		r.replaceSection(none, store)
		r.reload()
		r.process.Terminate(t)
		r.replaceSection(store, store+lossySections(2, 60, ""))
		start(r)
		rig.expectNoLoss()
	})
}

func TestEditIsAppliedAfterAReloadHasReopenedItsBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		before := lossySections(100, 0, "")
		r := standalone(t, storeSection(t), before)
		start(r)
		r.agent(t).must("DELETE", "broker", "broker", nil)
		r.sections = append(r.sections, queueSection("other"))
		r.reload()
		r.publish("ring", numbers(0, 5)...)
		r.replaceSection(before, lossySections(2, 0, ""))
		r.reload()
		r.expectQueued("ring", numbers(3, 5)...)
	})
}

func TestSectionOfAQueueWhoseKeyIsTheIdentityOfItsBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t))
		start(r)
		r.agent(t).mustCreate("queue", "broker", nil)
		r.sections = append(r.sections, section("queue", attributes{"name": "broker", "maxCount": 7}))
		r.reload()
		r.awaitLog("broker/broker created")
		r.agent(t).await("queue", "broker", attributes{"maxCount": 7})
	})
}
