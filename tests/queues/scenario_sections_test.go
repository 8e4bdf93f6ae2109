package queues

import (
	"testing"
	"time"
)

// This file has the scenarios of sections that a start or a reload cannot apply or remove.

// reloadWithFailure reloads a file of which a part cannot be applied, and waits for the reason.
func (r *router) reloadWithFailure(reason string) {
	r.t.Helper()
	r.writeConfig()
	_ = r.process.reload() // The log has the reason.
	r.awaitLog(reason)
}

// reloadLeaderLast edits and reloads the file of each member, a second apart. The reload may fail at the leader.
func (c *cluster) reloadLeaderLast(leader *router, edit func(*router)) {
	for _, r := range append(c.followers(leader), leader) {
		time.Sleep(time.Second)
		edit(r)
		r.writeConfig()
		_ = r.process.reload()
	}
}

// The subscription fails at the reload, because its template has no room for its topic.
func TestNextLeaderRetriesASectionThatFailedAtAReload(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1}), queueSection("q"))
		leader := c.awaitLeader()
		occupant := access.connect(t).receiver("events.other")
		occupant.expectAttached()
		c.reloadLeaderLast(leader, func(r *router) {
			r.replaceSection(queueSection("q"), queueSection("q")+section("queue", attributes{"name": "new"})+section("subscription", attributes{"name": "events.eu::billing"}))
		})
		occupant.detach()
		time.Sleep(time.Minute)
		c.failOver()
		access.publish("events.eu", "invoice")
		access.expectQueued("events.eu::billing", "invoice")
	})
}

func TestNextLeaderRetriesAnEditThatFailedAtAReload(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1}), queueSection("q"))
		leader := c.awaitLeader()
		occupant := access.connect(t).receiver("events.other")
		occupant.expectAttached()
		c.reloadLeaderLast(leader, func(r *router) {
			r.replaceSection(queueSection("q"), section("queue", attributes{"name": "q", "deadLetterAddress": "events.dead"})+queueSection("new")+
				section("subscription", attributes{"name": "events.dead::audit"}))
		})
		leader.awaitLog("the subscription 'events.dead::audit' could not be created")
		occupant.detach()
		time.Sleep(time.Minute)
		manager := c.failOver().agent(t)
		manager.await("queue", "q", attributes{"deadLetterAddress": "events.dead"})

		manager.changeQueue("q", "maxCount", 7)
		time.Sleep(time.Minute)
		c.transferFrom(c.awaitLeader())
		time.Sleep(5 * time.Second)
		c.awaitLeader().agent(t).await("queue", "q", attributes{"maxCount": 7}) // The edit is applied only once.
	})
}

func TestRemovingASkippedSectionKeepsWhatHasItsName(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const name = "events.eu::audit"
		r := standalone(t, storeSection(t), eventsTemplate)
		start(r)
		r.archive(name)
		r.process.Kill()
		skipped := section("subscription", attributes{"name": name})
		r.sections = append(r.sections, skipped)
		start(r)
		r.awaitLog("is skipped")
		r.replaceSection(skipped, "")
		r.reload()
		r.publish(name, "kept")
		r.expectArchived(name, "kept")
	})
}

func TestFailedRemovalEndsWithTheTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		audit := section("subscription", attributes{"name": "events.eu::audit"})
		r := standalone(t, storeSection(t), eventsTemplate, audit)
		start(r)
		r.publish("events.eu", "old")
		r.replaceSection(audit, "")
		r.reloadWithFailure("it has messages, so it is kept")
		r.agent(t).must("DELETE", "topic", "events.eu", nil)
		r.agent(t).mustCreate("subscription", "events.eu::audit", nil)
		r.reload()
		r.publish("events.eu", "new")
		r.expectQueued("events.eu::audit", "new")
	})
}

func TestBrokerIsKeptForItsDeclaredSubscription(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		sections := []string{storeSection(t), eventsTemplate, section("subscription", attributes{"name": "events.eu::audit"})}
		r := standalone(t, sections...)
		start(r)
		r.publish("events.eu", "unread")
		for _, s := range sections {
			r.replaceSection(s, "")
		}
		r.reloadWithFailure("it is kept for its subscription 'events.eu::audit'")
		r.expectQueued("events.eu::audit", "unread")
	})
}

func TestFollowerForgetsASectionThatOnlyItHad(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startClusterAndAccess(t, queueSection("q"))
		follower := c.follower(c.awaitLeader())
		follower.sections = append(follower.sections, queueSection("brief"))
		follower.reload()
		time.Sleep(10 * time.Second)
		follower.replaceSection(queueSection("brief"), "")
		follower.reload()
		time.Sleep(10 * time.Second)
		access.expectOrdinary("brief")
	})
}

// startFullTemplate starts a cluster in which no subscription can be declared under the template events, because it has no room for a topic.
func startFullTemplate(t *simulation, queue string) (c *cluster, access *router) {
	c, access = startClusterAndAccess(t, section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1}), queue)
	access.connect(t).receiver("events.other").expectAttached()
	return c, access
}

var deadAuditSection = section("subscription", attributes{"name": "events.dead::audit"})

func TestFailedEditDoesNotMakeTheOldSectionAnEdit(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		ring := section("queue", attributes{"name": "q", "limitPolicy": "ring", "maxCount": 2})
		c, access := startFullTemplate(t, ring)
		leader := c.awaitLeader()
		leader.agent(t).changeQueue("q", "maxCount", 100)
		access.publish("q", numbers(0, 5)...)
		leader.replaceSection(ring, section("queue", attributes{"name": "q", "limitPolicy": "ring", "maxCount": 100, "deadLetterAddress": "events.dead"})+deadAuditSection)
		leader.reloadWithFailure("could not be created")
		time.Sleep(10 * time.Second)
		c.failOver()
		time.Sleep(10 * time.Second)
		access.expectQueued("q", numbers(0, 5)...)
	})
}

func TestRequestEndsTheRetriesOfAFailedEdit(t *testing.T) {
	t.Parallel()
	ring := section("queue", attributes{"name": "q", "limitPolicy": "ring", "maxCount": 2})
	edited := section("queue", attributes{"name": "q", "limitPolicy": "ring", "maxCount": 2, "deadLetterAddress": "events.dead"}) + deadAuditSection
	run := func(t *simulation, members []*router, leader, access *router, warning string, restart func() *router) {
		for _, r := range members {
			r.replaceSection(ring, edited)
			if r != leader {
				r.reload()
			}
		}
		leader.reloadWithFailure("could not be created")
		leader.agent(t).changeQueue("q", "maxCount", 100)
		leader.agent(t).must("DELETE", "topic", "events.other", nil)
		access.publish("q", numbers(0, 5)...)
		next := restart()
		next.awaitLog(warning)
		next.reload()
		access.expectQueued("q", numbers(0, 5)...)
	}
	simulated(t, "failover", func(t *simulation) {
		c, access := startFullTemplate(t, ring)
		run(t, c.members, c.awaitLeader(), access, "The store is kept", c.failOver)
	})
	simulated(t, "restart", func(t *simulation) {
		r := standalone(t, storeSection(t), section("topicTemplate", attributes{"prefix": "events", "maxTopics": 1}), ring)
		start(r)
		r.connect(t).receiver("events.other").expectAttached()
		run(t, []*router{r}, r, r, "The stored value is kept", func() *router {
			r.process.Kill()
			start(r)
			return r
		})
	})
}

func TestNewDeadLetterQueueIsCreatedWithoutItsOwnTarget(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startFullTemplate(t, queueSection("other"))
		leader := c.awaitLeader()
		leader.sections = append(leader.sections, section("queue", attributes{"name": "q", "deadLetterAddress": "parked"}),
			section("queue", attributes{"name": "parked", "deadLetterAddress": "events.dead"}), deadAuditSection)
		leader.reloadWithFailure("events.dead::audit")
		time.Sleep(time.Second)
		access.publish("q", "order")
		access.connect(t).receiver("q").fetch("order").settle(stateRejected)
		access.expectQueued("parked", "order")
	})
}

func TestLaterEditEndsTheRetriesOfAFailedOne(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		edit := func(maxCount int) string {
			return section("queue", attributes{"name": "q", "maxCount": maxCount, "deadLetterAddress": "events.dead"}) + deadAuditSection
		}
		c, _ := startFullTemplate(t, queueSection("q"))
		first := c.awaitLeader()
		first.replaceSection(queueSection("q"), edit(2))
		first.reloadWithFailure("could not be created")
		first.agent(t).must("DELETE", "topic", "events.other", nil)
		time.Sleep(time.Minute)
		for _, r := range c.members {
			if r != first {
				r.replaceSection(queueSection("q"), edit(100))
				r.reload()
			}
		}
		for leader := first; ; {
			c.transferFrom(leader)
			time.Sleep(5 * time.Second)
			leader = c.awaitLeader()
			leader.agent(t).await("queue", "q", attributes{"maxCount": 100})
			if leader == first {
				break
			}
		}
	})
}

func TestReloadDoesNotRetryWhatAnotherLeaderHasApplied(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, _ := startFullTemplate(t, queueSection("q"))
		first := c.awaitLeader()
		for _, r := range c.members {
			r.replaceSection(queueSection("q"), section("queue", attributes{"name": "q", "deadLetterAddress": "events.dead"})+deadAuditSection)
			if r != first {
				r.reload()
			}
		}
		first.reloadWithFailure("could not be created")
		first.agent(t).must("DELETE", "topic", "events.other", nil)
		for range c.members {
			c.transferFrom(c.awaitLeader())
			time.Sleep(5 * time.Second)
		}
		first.agent(t).changeQueue("q", "maxCount", 100)
		first.reload()
		first.agent(t).await("queue", "q", attributes{"maxCount": 100, "deadLetterAddress": "events.dead"})
	})
}

func TestReloadAtTheNextLeaderAppliesANewSectionThatIsNotRetried(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		c, access := startFullTemplate(t, section("queueTemplate", attributes{"prefix": "prices", "lifetimePolicy": "delete-on-no-links-or-messages"}))
		access.publish("prices.eu", "kept")
		leader := c.awaitLeader()
		c.reloadLeaderLast(leader, func(r *router) {
			r.sections = append(r.sections, section("queue", attributes{"name": "prices.eu", "lastValueKey": "k", "deadLetterAddress": "events.dead"}), deadAuditSection)
		})
		leader.agent(t).must("DELETE", "topic", "events.other", nil)
		next := c.failOver()
		next.awaitLog("since the section failed: reload to apply it")
		next.reload()
		next.agent(t).await("queue", "prices.eu", attributes{"lastValueKey": "k", "deadLetterAddress": "events.dead"})
	})
}

func TestOneReloadReplacesADeadLetterTopic(t *testing.T) {
	t.Parallel()
	for _, target := range []string{"dead", "dead::all"} {
		for _, successor := range []string{"other", "dead"} {
			simulated(t, target+" and the queue "+successor, func(t *simulation) {
				q := section("queue", attributes{"name": "q", "deadLetterAddress": target})
				old := topicSection("dead") + section("subscription", attributes{"name": "dead::all"})
				r := standalone(t, storeSection(t), q, old)
				start(r)
				r.replaceSection(q, section("queue", attributes{"name": "q", "deadLetterAddress": "dlq"})+queueSection("dlq"))
				r.replaceSection(old, queueSection(successor))
				r.reload()
				r.awaitAbsence("topic", "dead")
				r.publish(successor, "stored")
				r.expectQueued(successor, "stored")
			})
		}
	}
}
