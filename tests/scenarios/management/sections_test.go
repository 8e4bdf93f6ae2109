package management

import (
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios of sections that a start or a reload cannot apply or remove.

// The subscription fails at the reload, because its template has no room for its topic.
func TestNextLeaderRetriesASectionThatFailedAtAReload(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, Section("topicTemplate", Attributes{"prefix": "events", "maxTopics": 1}), QueueSection("q"))
		leader := c.AwaitLeader()
		occupant := access.Connect(t).Receiver("events.other")
		occupant.ExpectAttached()
		c.ReloadLeaderLast(leader, func(r *Router) {
			r.ReplaceSection(QueueSection("q"), QueueSection("q")+Section("queue", Attributes{"name": "new"})+Section("subscription", Attributes{"name": "events.eu::billing"}))
		})
		occupant.Detach()
		time.Sleep(time.Minute)
		c.FailOver()
		access.Publish("events.eu", "invoice")
		access.ExpectQueued("events.eu::billing", "invoice")
	})
}

func TestNextLeaderRetriesAnEditThatFailedAtAReload(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, Section("topicTemplate", Attributes{"prefix": "events", "maxTopics": 1}), QueueSection("q"))
		leader := c.AwaitLeader()
		occupant := access.Connect(t).Receiver("events.other")
		occupant.ExpectAttached()
		c.ReloadLeaderLast(leader, func(r *Router) {
			r.ReplaceSection(QueueSection("q"), Section("queue", Attributes{"name": "q", "deadLetterAddress": "events.dead"})+QueueSection("new")+
				Section("subscription", Attributes{"name": "events.dead::audit"}))
		})
		leader.AwaitLog("the subscription 'events.dead::audit' could not be created")
		occupant.Detach()
		time.Sleep(time.Minute)
		manager := c.FailOver().Agent(t)
		manager.Await("queue", "q", Attributes{"deadLetterAddress": "events.dead"})

		manager.ChangeQueue("q", "maxCount", 7)
		time.Sleep(time.Minute)
		c.TransferFrom(c.AwaitLeader())
		time.Sleep(5 * time.Second)
		c.AwaitLeader().Agent(t).Await("queue", "q", Attributes{"maxCount": 7}) // The edit is applied only once.
	})
}

func TestRemovingASkippedSectionKeepsWhatHasItsName(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const name = "events.eu::audit"
		r := Standalone(t, StoreSection(t), EventsTemplate)
		Start(r)
		r.Archive(name)
		r.Process.Kill()
		skipped := Section("subscription", Attributes{"name": name})
		r.Sections = append(r.Sections, skipped)
		Start(r)
		r.AwaitLog("is skipped")
		r.ReplaceSection(skipped, "")
		r.Reload()
		r.Publish(name, "kept")
		r.ExpectArchived(name, "kept")
	})
}

func TestFailedRemovalEndsWithTheTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		audit := Section("subscription", Attributes{"name": "events.eu::audit"})
		r := Standalone(t, StoreSection(t), EventsTemplate, audit)
		Start(r)
		r.Publish("events.eu", "old")
		r.ReplaceSection(audit, "")
		r.ReloadWithFailure("has 1 message, so the subscription is kept")
		r.Agent(t).Must("DELETE", "topic", "events.eu", Attributes{"ifEmpty": false})
		r.Agent(t).MustCreate("subscription", "events.eu::audit", nil)
		r.Reload()
		r.Publish("events.eu", "new")
		r.ExpectQueued("events.eu::audit", "new")
	})
}

func TestBrokerIsKeptForItsDeclaredSubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		sections := []string{StoreSection(t), EventsTemplate, Section("subscription", Attributes{"name": "events.eu::audit"})}
		r := Standalone(t, sections...)
		Start(r)
		r.Publish("events.eu", "unread")
		for _, s := range sections {
			r.ReplaceSection(s, "")
		}
		r.ReloadWithFailure("it is kept until its subscription 'events.eu::audit' is deleted")
		r.ExpectQueued("events.eu::audit", "unread")
		r.AwaitAbsence("broker", "broker")
	})
}

func TestFollowerForgetsASectionThatOnlyItHad(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := StartClusterAndAccess(t, QueueSection("q"))
		follower := c.Follower(c.AwaitLeader())
		follower.Sections = append(follower.Sections, QueueSection("brief"))
		follower.Reload()
		time.Sleep(10 * time.Second)
		follower.ReplaceSection(QueueSection("brief"), "")
		follower.Reload()
		time.Sleep(10 * time.Second)
		access.ExpectOrdinary("brief")
	})
}

// startFullTemplate starts a cluster in which no subscription can be declared under the template events, because it has no room for a topic.
func startFullTemplate(t *Simulation, queue string) (c *Cluster, access *Router) {
	c, access = StartClusterAndAccess(t, Section("topicTemplate", Attributes{"prefix": "events", "maxTopics": 1}), queue)
	access.Connect(t).Receiver("events.other").ExpectAttached()
	return c, access
}

var deadAuditSection = Section("subscription", Attributes{"name": "events.dead::audit"})

func TestFailedEditDoesNotMakeTheOldSectionAnEdit(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		ring := Section("queue", Attributes{"name": "q", "limitPolicy": "ring", "maxCount": 2})
		c, access := startFullTemplate(t, ring)
		leader := c.AwaitLeader()
		leader.Agent(t).ChangeQueue("q", "maxCount", 100)
		access.Publish("q", Numbers(0, 5)...)
		leader.ReplaceSection(ring, Section("queue", Attributes{"name": "q", "limitPolicy": "ring", "maxCount": 100, "deadLetterAddress": "events.dead"})+deadAuditSection)
		leader.ReloadWithFailure("could not be created")
		time.Sleep(10 * time.Second)
		c.FailOver()
		time.Sleep(10 * time.Second)
		access.ExpectQueued("q", Numbers(0, 5)...)
	})
}

func TestRequestEndsTheRetriesOfAFailedEdit(t *testing.T) {
	t.Parallel()
	ring := Section("queue", Attributes{"name": "q", "limitPolicy": "ring", "maxCount": 2})
	edited := Section("queue", Attributes{"name": "q", "limitPolicy": "ring", "maxCount": 2, "deadLetterAddress": "events.dead"}) + deadAuditSection
	run := func(t *Simulation, members []*Router, leader, access *Router, restart func() *Router) {
		for _, r := range members {
			r.ReplaceSection(ring, edited)
			if r != leader {
				r.Reload()
			}
		}
		leader.ReloadWithFailure("could not be created")
		leader.Agent(t).ChangeQueue("q", "maxCount", 100)
		leader.Agent(t).Must("DELETE", "topic", "events.other", nil)
		access.Publish("q", Numbers(0, 5)...)
		next := restart()
		next.AwaitLog("The store is kept")
		next.Reload()
		access.ExpectQueued("q", Numbers(0, 5)...)
	}
	Simulated(t, "failover", func(t *Simulation) {
		c, access := startFullTemplate(t, ring)
		run(t, c.Members, c.AwaitLeader(), access, c.FailOver)
	})
	Simulated(t, "restart", func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "events", "maxTopics": 1}), ring)
		Start(r)
		r.Connect(t).Receiver("events.other").ExpectAttached()
		run(t, []*Router{r}, r, r, func() *Router {
			r.Process.Kill()
			Start(r)
			return r
		})
	})
}

func TestNewDeadLetterQueueIsCreatedWithoutItsOwnTarget(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := startFullTemplate(t, QueueSection("other"))
		leader := c.AwaitLeader()
		leader.Sections = append(leader.Sections, Section("queue", Attributes{"name": "q", "deadLetterAddress": "parked"}),
			Section("queue", Attributes{"name": "parked", "deadLetterAddress": "events.dead"}), deadAuditSection)
		leader.ReloadWithFailure("events.dead::audit")
		time.Sleep(time.Second)
		access.Publish("q", "order")
		access.Connect(t).Receiver("q").Fetch("order").Settle(StateRejected)
		access.ExpectQueued("parked", "order")
	})
}

func TestLaterEditEndsTheRetriesOfAFailedOne(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		edit := func(maxCount int) string {
			return Section("queue", Attributes{"name": "q", "maxCount": maxCount, "deadLetterAddress": "events.dead"}) + deadAuditSection
		}
		c, _ := startFullTemplate(t, QueueSection("q"))
		first := c.AwaitLeader()
		first.ReplaceSection(QueueSection("q"), edit(2))
		first.ReloadWithFailure("could not be created")
		first.Agent(t).Must("DELETE", "topic", "events.other", nil)
		time.Sleep(time.Minute)
		for _, r := range c.Members {
			if r != first {
				r.ReplaceSection(QueueSection("q"), edit(100))
				r.Reload()
			}
		}
		for leader := first; ; {
			c.TransferFrom(leader)
			time.Sleep(5 * time.Second)
			leader = c.AwaitLeader()
			leader.Agent(t).Await("queue", "q", Attributes{"maxCount": 100})
			if leader == first {
				break
			}
		}
	})
}

func TestReloadDoesNotRetryWhatAnotherLeaderHasApplied(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, _ := startFullTemplate(t, QueueSection("q"))
		first := c.AwaitLeader()
		for _, r := range c.Members {
			r.ReplaceSection(QueueSection("q"), Section("queue", Attributes{"name": "q", "deadLetterAddress": "events.dead"})+deadAuditSection)
			if r != first {
				r.Reload()
			}
		}
		first.ReloadWithFailure("could not be created")
		first.Agent(t).Must("DELETE", "topic", "events.other", nil)
		for range c.Members {
			c.TransferFrom(c.AwaitLeader())
			time.Sleep(5 * time.Second)
		}
		first.Agent(t).ChangeQueue("q", "maxCount", 100)
		first.Reload()
		first.Agent(t).Await("queue", "q", Attributes{"maxCount": 100, "deadLetterAddress": "events.dead"})
	})
}

func TestReloadAtTheNextLeaderAppliesANewSectionThatIsNotRetried(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		c, access := startFullTemplate(t, Section("queueTemplate", Attributes{"prefix": "prices"}))
		access.Publish("prices.eu", "kept")
		leader := c.AwaitLeader()
		c.ReloadLeaderLast(leader, func(r *Router) {
			r.Sections = append(r.Sections, Section("queue", Attributes{"name": "prices.eu", "lastValueKey": "k", "deadLetterAddress": "events.dead"}), deadAuditSection)
		})
		leader.Agent(t).ChangeQueue("prices.eu", "waypoint", true)
		leader.Agent(t).Must("DELETE", "topic", "events.other", nil)
		next := c.FailOver()
		next.AwaitLog("since the section failed: reload to apply it")
		next.Reload()
		next.Agent(t).Await("queue", "prices.eu", Attributes{"lastValueKey": "k", "deadLetterAddress": "events.dead"})
	})
}

func TestOneReloadReplacesADeadLetterTopic(t *testing.T) {
	t.Parallel()
	for _, target := range []string{"dead", "dead::all"} {
		for _, successor := range []string{"other", "dead"} {
			Simulated(t, target+" and the queue "+successor, func(t *Simulation) {
				q := Section("queue", Attributes{"name": "q", "deadLetterAddress": target})
				old := TopicSection("dead") + Section("subscription", Attributes{"name": "dead::all"})
				r := Standalone(t, StoreSection(t), q, old)
				Start(r)
				r.ReplaceSection(q, Section("queue", Attributes{"name": "q", "deadLetterAddress": "dlq"})+QueueSection("dlq"))
				r.ReplaceSection(old, QueueSection(successor))
				r.Reload()
				r.AwaitAbsence("topic", "dead")
				r.Publish(successor, "stored")
				r.ExpectQueued(successor, "stored")
			})
		}
	}
}
