package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
)

// The tests in this file promote a site while the replicas of a template's members are incomplete or missing.

const lateBacklog = 1000

func largeBodies(count int) []string {
	return slices.Repeat([]string{strings.Repeat("x", 10_000)}, count)
}

// queueOfMember returns the name of the queue that has the backlog of startWithUnreplicatedMember.
func queueOfMember(kind, source string) string {
	if kind == "topic" {
		return archiveOf(source)
	}
	return source
}

// startWithUnreplicatedMember starts two sites with the replicated template "events". Its member source, of the kind "queue" or "topic",
// has a backlog and is not replicated.
func startWithUnreplicatedMember(t *simulation, kind, source string, sections ...string) sitePair {
	unreplicated := section(kind+"Template", attributes{"prefix": "events"})
	p := startSitePair(t, append(sections, unreplicated), nil)
	if kind == "topic" {
		p.hub.archive(source)
	}
	p.hub.publish("events.eu", largeBodies(lateBacklog)...)
	p.first.replaceSection(unreplicated, replicatedSection(kind+"Template", "events"))
	p.first.reload()
	time.Sleep(5 * time.Second)
	return p
}

// promoteBeforeSync promotes "orders", and "q" if there are sections for it. It asks for the template just before the second site
// hears of that member, and returns during the member's sync.
func promoteBeforeSync(t *simulation, kind, source string, sections ...string) sitePair {
	p := startWithUnreplicatedMember(t, kind, source, sections...)
	atFirst, atSecond := p.first.agent(t), p.second.agent(t)
	atSecond.must("PROMOTE", "queue", "orders", nil)
	if len(sections) > 0 {
		atSecond.must("PROMOTE", "queue", "q", nil)
	}
	time.Sleep(5 * time.Second)
	t.slowDown(p.second, 100*time.Millisecond)
	atFirst.change(kind, source, "generateQueueEvents", 2)
	atSecond.must("PROMOTE", "replicationBridge", "bridge", nil)
	time.Sleep(time.Second)
	return p
}

func TestLateTopicWaitsForTheSyncOfItsSubscription(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu", "events.#"} {
		simulated(t, source, func(t *simulation) {
			p := promoteBeforeSync(t, "topic", source)
			p.first.process.Kill()
			time.Sleep(5 * time.Second)
			d := p.second.connect(t).sender(anonymous, "events.eu").send(durable("during the sync"))
			time.Sleep(5 * time.Second)
			start(p.first)
			time.Sleep(2 * time.Minute)
			d.expectOutcome(amqp.CodeAccepted)
			p.second.agent(t).awaitSubscriptions(source, attributes{"msgDepth": lateBacklog + 1})
		})
	}
}

func TestLateTopicDoesNotWaitForADeletedSubscription(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu", "events.#"} {
		for _, attached := range []bool{true, false} {
			simulated(t, fmt.Sprint(source, " attached ", attached), func(t *simulation) {
				p, heal := promoteBeforeSync(t, "topic", source), func() {}
				if !attached {
					heal = t.cutOff(p.second)
					time.Sleep(time.Minute)
				}
				p.first.agent(t).must("DELETE", "subscription", archiveOf(source), nil)
				heal()
				p.second.connect(t).sender(anonymous, "events.eu").put(durable("after"))
			})
		}
	}
}

func TestFailbackDuringTheSyncOfAMemberDividesNoFamily(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ kind, source string }{{"queue", "events.eu"}, {"topic", "events.eu"}, {"topic", "events.#"}} {
		simulated(t, c.kind+" "+c.source, func(t *simulation) {
			p := promoteBeforeSync(t, c.kind, c.source)
			p.first.awaitLog("its handover waits until the other site has been sent all messages")
			p.first.agent(t).await("queue", "orders", attributes{"replicaState": "following"})
			p.first.agent(t).must("PROMOTE", "replicationBridge", "bridge", nil)
			time.Sleep(time.Second)
			heal := t.cutOff(p.second)
			time.Sleep(time.Minute)
			heal()
			time.Sleep(2 * time.Minute)
			p.hub.publish("events.eu", "after")
			p.second.agent(t).await("queue", queueOfMember(c.kind, c.source), attributes{"site": "live", "msgDepth": lateBacklog + 1})
		})
	}
}

func TestQueueCannotJoinATemplateThatHasLeft(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startWithUnreplicatedMember(t, "queue", "events.eu")
		p.hub.publish("orders", "busy")
		p.hub.connect(t).receiver("orders").fetch("busy") // so that the handover takes five seconds
		p.second.agent(t).must("PROMOTE", "replicationBridge", "bridge", nil)
		p.first.awaitLog("handing it over")
		_, err := p.first.agent(t).request(
			amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"}, {Key: "name", Value: "events.eu"}},
			amqp.Map{{Key: "generateQueueEvents", Value: 2}})
		t.expectError(err, "it would move with its template")
	})
}

func TestPublishersDoNotWaitForTheWildcardOfADeletedBridge(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{replicatedSection("topicTemplate", "events"), replicatedSection("topic", "events.eu")}, nil)
		p.hub.archive("events.#")
		time.Sleep(5 * time.Second)
		manager := p.second.agent(t)
		manager.must("PROMOTE", "topic", "events.eu", nil)
		time.Sleep(5 * time.Second)
		t.cutOff(p.first)
		manager.must("PROMOTE", "queue", "$qd.template/events", nil)
		time.Sleep(30 * time.Second)
		d := p.second.connect(t).sender(anonymous, "events.eu").send(durable("m"))
		time.Sleep(5 * time.Second)
		manager.must("DELETE", "replicationBridge", "bridge", nil)
		d.expectOutcome(amqp.CodeAccepted)
	})
}

func TestPromotedSiteGetsAMemberThatWasReplicatedDuringAnOutage(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"queue", "topic"} {
		for _, created := range []bool{false, true} {
			simulated(t, fmt.Sprint(kind, " created again ", created), func(t *simulation) {
				p, name, want := startWithUnreplicatedMember(t, kind, "events.eu"), queueOfMember(kind, "events.eu"), lateBacklog+1
				heal := t.cutOff(p.second)
				time.Sleep(30 * time.Second)
				p.first.agent(t).change(kind, "events.eu", "generateQueueEvents", 2)
				p.first.process.Kill()
				heal()
				time.Sleep(30 * time.Second)
				p.second.promoteAll(true)
				if created {
					if want++; kind == "topic" {
						p.hub.archive("events.eu")
					}
					p.hub.publish("events.eu", "before the return")
				}
				start(p.first)
				time.Sleep(2 * time.Minute)
				p.hub.publish("events.eu", "after")
				p.second.agent(t).await("queue", name, attributes{"site": "live", "msgDepth": want})
			})
		}
	}
}

func TestSyncOutlastsARestartOfItsSource(t *testing.T) {
	t.Parallel()
	for _, edited := range []bool{false, true} {
		simulated(t, fmt.Sprint("with another sync at the start ", edited), func(t *simulation) {
			other := section("queue", attributes{"name": "other"})
			p := startWithUnreplicatedMember(t, "queue", "events.eu", other)
			p.second.process.Kill()
			p.first.agent(t).change("queue", "events.eu", "generateQueueEvents", 2)
			p.first.process.Kill()
			if edited {
				p.first.replaceSection(other, replicatedSection("queue", "other"))
			}
			start(p.first, p.second)
			time.Sleep(time.Minute)
			p.second.agent(t).await("queue", "events.eu", attributes{"replicaState": "following", "msgDepth": lateBacklog})
		})
	}
}

func TestFormerQueueCompletesItsSyncAfterARestart(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const backlog = 3 * lateBacklog
		p := startSitePair(t, []string{section("queue", attributes{"name": "big"})}, nil) // the start would turn its replication off again
		p.hub.publish("big", largeBodies(backlog)...)
		atFirst, atSecond := p.first.agent(t), p.second.agent(t)
		t.slowDown(p.second, 100*time.Millisecond)
		atFirst.change("queue", "big", "generateQueueEvents", 2)
		time.Sleep(time.Second)
		atSecond.must("PROMOTE", "queue", "big", attributes{"force": true})
		atFirst.await("queue", "big", attributes{"site": "former"})
		p.first.process.Kill()
		start(p.first)
		time.Sleep(3 * time.Minute)
		atSecond.await("queue", "big", attributes{"site": "live", "msgDepth": backlog})
	})
}

func TestQueueThatIsNoLongerReplicatedIsNotDemoted(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		for _, r := range []*router{p.second, p.first} { // so that both queues are listed with a lineage
			r.awaitReplica("orders", 0)
			r.agent(t).must("PROMOTE", "queue", "orders", nil)
			time.Sleep(10 * time.Second)
		}
		heal := t.cutOff(p.second)
		time.Sleep(30 * time.Second)
		p.first.agent(t).change("queue", "orders", "generateQueueEvents", 0)
		p.second.agent(t).must("PROMOTE", "queue", "orders", attributes{"force": true})
		p.first.publish("orders", "only at the first site")
		heal()
		time.Sleep(time.Minute)
		p.first.awaitLog("it is live at both sites, because its replication was turned off here")
		p.first.agent(t).await("queue", "orders", attributes{"site": "live", "msgDepth": 1})
		p.first.agent(t).change("queue", "orders", "generateQueueEvents", 2)
		time.Sleep(time.Minute)
		p.first.awaitReplica("orders", 1)
		p.hub.expectQueued("orders", "only at the first site")
	})
}

func TestSourceIsDeletedDuringASync(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startWithUnreplicatedMember(t, "queue", "events.eu")
		p.second.process.Kill()
		manager := p.first.agent(t)
		manager.change("queue", "events.eu", "generateQueueEvents", 2)
		manager.must("DELETE", "replicationSource", "events-of-A", nil)
		time.Sleep(5 * time.Second)
		manager.mustCreate("replicationSource", "events-of-A", nil)
	})
}

func TestBothSitesPromoteAnIncompleteReplica(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{section("queue", attributes{"name": "a"})}, []string{section("queue", attributes{"name": "b"})})
		atFirst, atSecond := p.first.agent(t), p.second.agent(t)
		p.hub.publish("a", largeBodies(lateBacklog)...)
		p.hub.publish("b", largeBodies(lateBacklog)...)
		t.slowDown(p.second, 100*time.Millisecond)
		atFirst.change("queue", "a", "generateQueueEvents", 2)
		atSecond.change("queue", "b", "generateQueueEvents", 2)
		time.Sleep(time.Second)
		heal := t.cutOff(p.second)
		time.Sleep(30 * time.Second)
		for name, manager := range map[string]*agent{"a": atSecond, "b": atFirst} {
			manager.await("queue", name, attributes{"site": "incomplete"})
			manager.must("PROMOTE", "queue", name, attributes{"force": true})
		}
		heal()
		time.Sleep(5 * time.Minute)
		atFirst.await("queue", "a", attributes{"replicaState": "following", "msgDepth": lateBacklog})
		atSecond.await("queue", "b", attributes{"replicaState": "following", "msgDepth": lateBacklog})
	})
}

func TestForcedPromotionCompletesTheSync(t *testing.T) {
	t.Parallel()
	for _, earlier := range []bool{false, true} {
		simulated(t, fmt.Sprint("after a forced promotion at the first site ", earlier), func(t *simulation) {
			p := startSitePair(t, []string{section("queue", attributes{"name": "big"})}, []string{replicatedSection("queue", "q")})
			p.first.awaitReplica("q", 0)
			atFirst, atSecond := p.first.agent(t), p.second.agent(t)
			atFirst.must("PROMOTE", "queue", "q", attributes{"force": earlier})
			time.Sleep(time.Minute)
			p.hub.publish("big", largeBodies(lateBacklog)...)
			t.slowDown(p.second, 100*time.Millisecond)
			atFirst.change("queue", "big", "generateQueueEvents", 2)
			time.Sleep(time.Second)
			atSecond.await("queue", "big", attributes{"site": "incomplete"})
			atSecond.must("PROMOTE", "queue", "big", attributes{"force": true})
			p.second.awaitLog(`queue "big" is promoted while it is incomplete`)
			time.Sleep(2 * time.Minute)
			atSecond.await("queue", "big", attributes{"site": "live", "msgDepth": lateBacklog})
			atFirst.await("queue", "big", attributes{"replicaState": "following", "msgDepth": lateBacklog})
		})
	}
}

func TestFailbackDuringTheRestOfASyncLosesNothing(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{section("queue", attributes{"name": "big"}), section("queue", attributes{"name": "small"})},
			[]string{replicatedSection("queue", "q")})
		p.first.awaitReplica("q", 0)
		atFirst, atSecond := p.first.agent(t), p.second.agent(t)
		atFirst.must("PROMOTE", "queue", "q", attributes{"force": true}) // so that "small" becomes a replica while its message is in the log
		p.hub.publish("big", largeBodies(2*lateBacklog)...)
		p.hub.publish("small", "m")
		t.slowDown(p.second, 100*time.Millisecond)
		atFirst.change("queue", "big", "generateQueueEvents", 2) // its sync delays the next one
		atFirst.change("queue", "small", "generateQueueEvents", 2)
		atSecond.await("queue", "small", attributes{"site": "incomplete"})
		atSecond.must("PROMOTE", "queue", "small", attributes{"force": true})
		p.first.awaitReplica("small", 0)
		atFirst.must("PROMOTE", "queue", "small", nil)
		atSecond.await("queue", "small", attributes{"site": "former", "msgDepth": 0})
		time.Sleep(time.Minute)
		p.second.awaitReplica("small", 1)
		p.hub.expectQueued("small", "m")
	})
}

func TestLostSiteIsNoShardOfAQueueThatAnUpdateHasReplicated(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{section("queue", attributes{"name": "q"})}, nil)
		time.Sleep(5 * time.Second)
		p.first.agent(t).change("queue", "q", "generateQueueEvents", 2)
		p.second.awaitReplica("q", 0)
		time.Sleep(5 * time.Second)
		p.failOver()
		l := p.hub.connect(t).sender(named, "q")
		for _, group := range numbers(0, 10) {
			l.put(inGroup(group, "m"))
		}
	})
}

// A reconnection with an incomplete replica starts a sync of all queues, which ends at another time for each.
func TestWildcardAndTopicSwitchOverTogetherDuringASync(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{replicatedSection("topicTemplate", "events"), replicatedSection("topic", "events.eu"),
			section("queue", attributes{"name": "big"})}, nil)
		p.hub.archive("events.eu")
		p.hub.publish("events.eu", largeBodies(lateBacklog)...)
		p.hub.publish("big", largeBodies(lateBacklog)...)
		p.hub.archive("events.#")
		p.second.awaitReplica(archiveOf("events.eu"), lateBacklog)
		p.second.awaitReplica(archiveOf("events.#"), 0)
		atFirst, atSecond := p.first.agent(t), p.second.agent(t)
		t.slowDown(p.second, 100*time.Millisecond)
		atFirst.change("queue", "big", "generateQueueEvents", 2)
		time.Sleep(time.Second)
		_, err := atSecond.call("PROMOTE", "replicationBridge", "bridge", nil)
		t.expectError(err, `the replica "big" is incomplete`)
		heal := t.cutOff(p.second)
		time.Sleep(2 * time.Second)
		heal()
		s, bodies := p.hub.connect(t).sender(anonymous, "events.eu"), numbers(0, 200)
		for _, body := range bodies {
			s.send(durable(body))
			time.Sleep(200 * time.Millisecond)
		}
		time.Sleep(2 * time.Minute)
		atSecond.await("queue", archiveOf("events.#"), attributes{"site": "live", "msgDepth": len(bodies)})
	})
}
