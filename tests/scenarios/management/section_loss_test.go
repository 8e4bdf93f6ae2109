package management

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of sections whose settings can drop stored messages.

// afterExpiry is long enough for an expiry of 60 seconds to delete a subscription.
const afterExpiry = 2 * time.Minute

func TestRequestStillSupersedesAnEditThatFailsAgain(t *testing.T) {
	t.Parallel()
	run := func(t *Simulation, reload bool) {
		topic := Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 60})
		r := Standalone(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "events", "maxTopics": 1}), topic)
		Start(r)
		r.Archive("events.other")
		r.Archive("news")
		r.ReplaceSection(topic, Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 60, "deadLetterAddress": "events.dead"})+deadAuditSection)
		r.ReloadWithFailure("could not be created")
		r.Agent(t).Change("topic", "news", "subscriptionExpirySeconds", int64(0))
		r.Publish("news", "kept")
		r.Process.Terminate(t)
		Start(r)
		r.Agent(t).Must("DELETE", "topic", "events.other", nil)
		if reload {
			r.Reload()
		}
		r.Process.Terminate(t)
		changeBrokerDefaults(r)
		Start(r)
		time.Sleep(afterExpiry)
		r.Agent(t).Await("topic", "news", Attributes{"subscriptionExpirySeconds": 0, "deadLetterAddress": nil})
		r.ExpectArchived("news", "kept")
	}
	Simulated(t, "restart", func(t *Simulation) { run(t, false) })
	Simulated(t, "reload and restart", func(t *Simulation) { run(t, true) })
}

func changeBrokerDefaults(r *Router) {
	for i, text := range r.Sections {
		r.Sections[i] = strings.Replace(text, "broker {\n", "broker {\n    defaultQueueLimit: 5000000\n", 1)
	}
}

func TestEditOfTheBrokersDefaultsDropsNoMessages(t *testing.T) {
	t.Parallel()
	sections := []string{Section("queue", Attributes{"name": "ring", "limitPolicy": "ring", "maxCount": 2}), QueueSection("plain"),
		Section("topic", Attributes{"name": "news", "subscriptionExpirySeconds": 60}),
		Section("topic", Attributes{"name": "both", "subscriptionExpirySeconds": 60, "limitPolicy": "ring", "maxCount": 2})}
	run := func(t *Simulation, host, access *Router, editAndRestart func() *Router) {
		for _, topic := range []string{"news", "both"} {
			access.Archive(topic)
			host.Agent(t).Change("topic", topic, "subscriptionExpirySeconds", int64(0))
		}
		host.Agent(t).Change("topic", "both", "maxCount", 100)
		host.Agent(t).ChangeQueue("ring", "maxCount", 100)
		for _, name := range []string{"ring", "news", "both"} {
			access.Publish(name, Numbers(0, 5)...)
		}
		host = editAndRestart()
		time.Sleep(afterExpiry)
		host.Agent(t).Await("queue", "plain", Attributes{"maxSize": 5_000_000})
		access.ExpectQueued("ring", Numbers(0, 5)...)
		access.ExpectArchived("news", Numbers(0, 5)...)
		access.ExpectArchived("both", Numbers(0, 5)...)
	}
	Simulated(t, "restarts", func(t *Simulation) {
		r := Standalone(t, append([]string{StoreSection(t)}, sections...)...)
		Start(r)
		run(t, r, r, func() *Router {
			changeBrokerDefaults(r)
			for range 2 {
				r.Process.Terminate(t)
				Start(r)
			}
			return r
		})
	})
	Simulated(t, "a failover", func(t *Simulation) {
		c, access := StartClusterAndAccess(t, sections...)
		leader := c.AwaitLeader()
		run(t, leader, access, func() *Router {
			c.ReloadLeaderLast(leader, changeBrokerDefaults)
			return c.FailOver()
		})
	})
}

func TestEditOfTheBrokersDefaultsUndoesNoRequest(t *testing.T) {
	t.Parallel()
	sections := []string{Section("queue", Attributes{"name": "ring", "limitPolicy": "ring", "maxCount": 5}), QueueSection("deleted"), QueueSection("plain")}
	run := func(t *Simulation, host *Router, editAndRestart func() *Router) {
		host.Agent(t).ChangeQueue("ring", "maxCount", 5000)
		host.Agent(t).Must("DELETE", "queue", "deleted", nil)
		host = editAndRestart()
		host.Agent(t).Await("queue", "plain", Attributes{"maxSize": 5_000_000})
		host.Agent(t).Await("queue", "ring", Attributes{"maxCount": 5000})
		host.AwaitAbsence("queue", "deleted")
	}
	for name, apply := range map[string]func(*Router){"restarts": func(*Router) {}, "a reload and restarts": (*Router).Reload} {
		Simulated(t, name, func(t *Simulation) {
			r := Standalone(t, append([]string{StoreSection(t)}, sections...)...)
			Start(r)
			run(t, r, func() *Router {
				changeBrokerDefaults(r)
				apply(r)
				for range 2 {
					r.Process.Terminate(t)
					Start(r)
				}
				return r
			})
		})
	}
	Simulated(t, "a failover", func(t *Simulation) {
		c, _ := StartClusterAndAccess(t, sections...)
		leader := c.AwaitLeader()
		run(t, leader, func() *Router {
			c.ReloadLeaderLast(leader, changeBrokerDefaults)
			return c.FailOver()
		})
	})
}

// A sectionRig is a broker whose template events is full, so that a section with the dead-letter address events.dead fails.
type sectionRig struct {
	host, access *Router
	edit         func(before, after string) // replaces sections, and has the file applied
	retry        func()                     // has the unchanged file applied
}

// forEachWayToApply runs a test for each event that applies a file.
func forEachWayToApply(t *testing.T, sections string, test func(*Simulation, *sectionRig)) {
	template := Section("topicTemplate", Attributes{"prefix": "events", "maxTopics": 1})
	single := func(t *Simulation, broker string, apply func(*Router)) {
		r := Standalone(t, broker, template, sections)
		Start(r)
		r.Archive("events.other")
		test(t, &sectionRig{r, r, func(before, after string) { r.ReplaceSection(before, after); apply(r) }, func() { apply(r) }})
	}
	reload := func(r *Router) {
		r.WriteConfig()
		_ = r.Process.Reload() // It may fail.
	}
	Simulated(t, "reload", func(t *Simulation) { single(t, StoreSection(t), reload) })
	Simulated(t, "reload in memory", func(t *Simulation) { single(t, Section("broker", nil), reload) })
	Simulated(t, "restart", func(t *Simulation) {
		single(t, StoreSection(t), func(r *Router) { r.Process.Terminate(t); Start(r) })
	})
	Simulated(t, "new leader", func(t *Simulation) {
		c, access := StartClusterAndAccess(t, template, sections)
		rig := &sectionRig{host: c.AwaitLeader(), access: access}
		access.Archive("events.other")
		rig.retry = func() {
			c.TransferFrom(rig.host)
			time.Sleep(5 * time.Second)
			rig.host = c.AwaitLeader()
		}
		rig.edit = func(before, after string) {
			for _, r := range c.Followers(rig.host) {
				r.ReplaceSection(before, after)
				reload(r)
			}
			former := rig.host
			rig.retry()
			former.ReplaceSection(before, after)
			reload(former)
		}
		test(t, rig)
	})
}

// lossySections returns a ring and a topic that expires its subscriptions. deadLetters may be "".
func lossySections(maxCount, expiry int, deadLetters string) string {
	ring, topic := Attributes{"name": "ring", "limitPolicy": "ring", "maxCount": maxCount}, Attributes{"name": "news", "subscriptionExpirySeconds": expiry}
	target := ""
	if deadLetters != "" {
		ring["deadLetterAddress"], topic["deadLetterAddress"] = deadLetters, deadLetters
		target = Section("subscription", Attributes{"name": deadLetters + "::audit"})
	}
	return Section("queue", ring) + Section("topic", topic) + target
}

func (r *sectionRig) fill() {
	r.access.Archive("news")
	r.access.Publish("news", Numbers(0, 5)...)
	r.access.Publish("ring", Numbers(0, 5)...)
}

func (r *sectionRig) raiseLimits(t *Simulation) {
	r.host.Agent(t).ChangeQueue("ring", "maxCount", 100)
	r.host.Agent(t).Change("topic", "news", "subscriptionExpirySeconds", int64(0))
}

func (r *sectionRig) freeCapacity(t *Simulation) {
	r.host.Agent(t).Must("DELETE", "topic", "events.other", nil)
}

func (r *sectionRig) expectNoLoss() {
	time.Sleep(afterExpiry)
	r.access.ExpectQueued("ring", Numbers(0, 5)...)
	r.access.ExpectArchived("news", Numbers(0, 5)...)
}

func TestEditOfAnotherAttributeKeepsRaisedLimits(t *testing.T) {
	t.Parallel()
	before, after := lossySections(2, 60, ""), lossySections(2, 60, "events.dead")
	for _, failsFirst := range []bool{false, true} {
		t.Run(fmt.Sprint("fails first: ", failsFirst), func(t *testing.T) {
			t.Parallel()
			forEachWayToApply(t, before, func(t *Simulation, r *sectionRig) {
				r.raiseLimits(t)
				r.fill()
				if !failsFirst {
					r.freeCapacity(t)
				}
				r.edit(before, after)
				if failsFirst {
					r.host.AwaitLog("could not be created")
					r.freeCapacity(t)
					r.retry()
				}
				r.host.Agent(t).Await("queue", "ring", Attributes{"deadLetterAddress": "events.dead", "maxCount": 100})
				r.host.Agent(t).Await("topic", "news", Attributes{"deadLetterAddress": "events.dead", "subscriptionExpirySeconds": 0})
				r.host.AwaitLog("update --type queue --identity broker/ring limitPolicy=ring maxCount=2 ifEmpty=no")
				r.retry()
				r.expectNoLoss()
			})
		})
	}
}

func TestRetryKeepsLimitsThatWereRaisedAfterTheFailedEdit(t *testing.T) {
	t.Parallel()
	before := lossySections(10, 3600, "")
	forEachWayToApply(t, before, func(t *Simulation, r *sectionRig) {
		r.fill()
		r.edit(before, lossySections(2, 60, "events.dead"))
		r.host.AwaitLog("could not be created")
		r.raiseLimits(t)
		r.retry()
		r.freeCapacity(t)
		r.retry()
		r.retry()
		r.expectNoLoss()
	})
}

func TestRollbackOfAFailedEditDropsNoMessages(t *testing.T) {
	t.Parallel()
	before, after := lossySections(2, 60, ""), lossySections(100, 0, "events.dead")
	forEachWayToApply(t, before, func(t *Simulation, r *sectionRig) {
		r.raiseLimits(t)
		r.fill()
		r.edit(before, after)
		r.host.AwaitLog("could not be created")
		r.edit(after, before)
		r.expectNoLoss()
	})
}

func TestReloadWarnsIfItUndoesARequest(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), lossySections(10, 0, ""))
		Start(r)
		r.Agent(t).Change("topic", "news", "maxCount", int64(7))
		r.ReplaceSection(lossySections(10, 0, ""), lossySections(2, 60, ""))
		r.Reload()
		r.AwaitLog("maxCount is 7 in the store and 0 in the file")
	})
}

func TestNewSectionDropsNoMessagesOfItsQueue(t *testing.T) {
	t.Parallel()
	other := QueueSection("other")
	forEachWayToApply(t, other, func(t *Simulation, r *sectionRig) {
		r.host.Agent(t).MustCreate("queue", "ring", nil)
		r.host.Agent(t).MustCreate("topic", "news", nil)
		r.fill()
		r.edit(other, lossySections(2, 60, ""))
		r.host.AwaitLog("keeps its former value")
		r.retry()
		r.expectNoLoss()
	})
}

func TestSectionThatReturnsWithOtherLimitsDropsNoMessages(t *testing.T) {
	t.Parallel()
	before, other := lossySections(100, 3600, ""), QueueSection("other")
	for _, recreated := range []bool{false, true} {
		t.Run(fmt.Sprint("recreated: ", recreated), func(t *testing.T) {
			t.Parallel()
			forEachWayToApply(t, before, func(t *Simulation, r *sectionRig) {
				if recreated {
					r.host.Agent(t).Must("DELETE", "queue", "ring", nil)
					r.host.Agent(t).Must("DELETE", "topic", "news", nil)
					r.edit(before, other)
					r.host.Agent(t).MustCreate("queue", "ring", nil)
					r.host.Agent(t).MustCreate("topic", "news", nil)
					r.fill()
				} else {
					r.fill()
					r.edit(before, other)
				}
				r.edit(other, lossySections(2, 60, ""))
				r.host.AwaitLog("keeps its former value")
				r.retry()
				r.expectNoLoss()
			})
		})
	}
}

func TestEditOfASectionThatHasReturnedAppliesOnceTheMessagesAreGone(t *testing.T) {
	t.Parallel()
	before, other := lossySections(100, 0, ""), QueueSection("other")
	forEachWayToApply(t, before, func(t *Simulation, r *sectionRig) {
		r.fill()
		r.edit(before, other)
		r.edit(other, before)
		r.edit(before, lossySections(2, 60, ""))
		r.expectNoLoss()
		r.host.Agent(t).Await("queue", "ring", Attributes{"maxCount": 2})
		r.host.Agent(t).Await("topic", "news", Attributes{"subscriptionExpirySeconds": 60})
	})
}

func TestEditThatHasFailedStillWaitsForTheMessagesThatItWouldDrop(t *testing.T) {
	t.Parallel()
	before := lossySections(10, 0, "")
	forEachWayToApply(t, before, func(t *Simulation, r *sectionRig) {
		r.fill()
		r.edit(before, lossySections(2, 60, "events.dead"))
		r.host.AwaitLog("could not be created")
		r.freeCapacity(t)
		r.retry()
		r.host.Agent(t).Await("queue", "ring", Attributes{"deadLetterAddress": "events.dead", "maxCount": 10})
		r.host.Agent(t).Await("topic", "news", Attributes{"deadLetterAddress": "events.dead", "subscriptionExpirySeconds": 0})
		r.expectNoLoss()
		r.host.Agent(t).Await("queue", "ring", Attributes{"maxCount": 2})
	})
}

func TestSectionOfAnotherTypeDropsNoMessages(t *testing.T) {
	t.Parallel()
	forEachWayToApply(t, QueueSection("news"), func(t *Simulation, r *sectionRig) {
		r.host.Agent(t).Must("DELETE", "queue", "news", nil)
		r.host.Agent(t).MustCreate("queue", "ring", nil)
		r.host.Agent(t).MustCreate("topic", "news", nil)
		r.fill()
		r.edit(QueueSection("news"), lossySections(2, 60, ""))
		r.expectNoLoss()
	})
}

func TestEditIsAppliedAfterAReloadHasReopenedItsBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		before := lossySections(100, 0, "")
		r := Standalone(t, StoreSection(t), before)
		Start(r)
		r.Agent(t).Must("DELETE", "broker", "broker", nil)
		r.Sections = append(r.Sections, QueueSection("other"))
		r.Reload()
		r.ReplaceSection(before, lossySections(2, 0, ""))
		r.Reload()
		r.Publish("ring", Numbers(0, 5)...)
		r.ExpectQueued("ring", Numbers(3, 5)...)
	})
}

func TestSectionOfAQueueWhoseKeyIsTheIdentityOfItsBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t))
		Start(r)
		r.Agent(t).MustCreate("queue", "broker", nil)
		r.Sections = append(r.Sections, Section("queue", Attributes{"name": "broker", "maxCount": 7}))
		r.Reload()
		r.AwaitLog("broker/broker created")
		r.Agent(t).Await("queue", "broker", Attributes{"maxCount": 7})
	})
}
