package sites

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file promote a site while the replicas of a template's members are incomplete or missing.

const lateBacklog = 1000

func largeBodies(count int) []string {
	return slices.Repeat([]string{strings.Repeat("x", 10_000)}, count)
}

// queueOfMember returns the name of the queue that has the backlog of startWithUnreplicatedMember.
func queueOfMember(kind, source string) string {
	if kind == "topic" {
		return ArchiveOf(source)
	}
	return source
}

// startWithUnreplicatedMember starts two sites with the replicated template "events". Its member source, of the kind "queue" or "topic",
// has a backlog and is not replicated.
func startWithUnreplicatedMember(t *Simulation, kind, source string, sections ...string) SitePair {
	unreplicated := Section(kind+"Template", Attributes{"prefix": "events"})
	p := StartSitePair(t, append(sections, unreplicated), nil)
	if kind == "topic" {
		p.Hub.Archive(source)
	}
	p.Hub.Publish("events.eu", largeBodies(lateBacklog)...)
	p.First.ReplaceSection(unreplicated, ReplicatedSection(kind+"Template", "events"))
	p.First.Reload()
	time.Sleep(5 * time.Second)
	return p
}

// promoteBeforeSync promotes "orders", and "q" if there are sections for it. It asks for the template just before the second site
// hears of that member, and returns during the member's sync.
func promoteBeforeSync(t *Simulation, kind, source string, sections ...string) SitePair {
	p := startWithUnreplicatedMember(t, kind, source, sections...)
	atFirst, atSecond := p.First.Agent(t), p.Second.Agent(t)
	atSecond.Must("PROMOTE", "queue", "orders", nil)
	if len(sections) > 0 {
		atSecond.Must("PROMOTE", "queue", "q", nil)
	}
	time.Sleep(5 * time.Second)
	t.SlowDown(p.Second, 100*time.Millisecond)
	atFirst.Change(kind, source, "generateQueueEvents", 2)
	atSecond.Must("PROMOTE", "replicationBridge", "bridge", nil)
	time.Sleep(time.Second)
	return p
}

func TestLateTopicWaitsForTheSyncOfItsSubscription(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu", "events.#"} {
		Simulated(t, source, func(t *Simulation) {
			p := promoteBeforeSync(t, "topic", source)
			p.First.Process.Kill()
			time.Sleep(5 * time.Second)
			d := p.Second.Connect(t).Sender(Anonymous, "events.eu").Send(Durable("during the sync"))
			time.Sleep(5 * time.Second)
			Start(p.First)
			time.Sleep(2 * time.Minute)
			d.ExpectOutcome(amqp.CodeAccepted)
			p.Second.Agent(t).AwaitSubscriptions(source, Attributes{"msgDepth": lateBacklog + 1})
		})
	}
}

func TestLateTopicDoesNotWaitForADeletedSubscription(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu", "events.#"} {
		for _, attached := range []bool{true, false} {
			Simulated(t, fmt.Sprint(source, " attached ", attached), func(t *Simulation) {
				p, heal := promoteBeforeSync(t, "topic", source), func() {}
				if !attached {
					heal = t.CutOff(p.Second)
					time.Sleep(time.Minute)
				}
				p.First.Agent(t).Must("DELETE", "subscription", ArchiveOf(source), Attributes{"ifEmpty": false})
				heal()
				p.Second.Connect(t).Sender(Anonymous, "events.eu").Put(Durable("after"))
			})
		}
	}
}

func TestFailbackDuringTheSyncOfAMemberDividesNoFamily(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ kind, source string }{{"queue", "events.eu"}, {"topic", "events.eu"}, {"topic", "events.#"}} {
		Simulated(t, c.kind+" "+c.source, func(t *Simulation) {
			p := promoteBeforeSync(t, c.kind, c.source)
			p.First.AwaitLog("its handover waits until the other site has been sent all messages")
			p.First.Agent(t).Await("queue", "orders", Attributes{"replicaState": "following"})
			p.First.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", nil)
			time.Sleep(time.Second)
			heal := t.CutOff(p.Second)
			time.Sleep(time.Minute)
			heal()
			time.Sleep(2 * time.Minute)
			p.Hub.Publish("events.eu", "after")
			p.Second.Agent(t).Await("queue", queueOfMember(c.kind, c.source), Attributes{"site": "live", "msgDepth": lateBacklog + 1})
		})
	}
}

func TestQueueCannotJoinATemplateThatHasLeft(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := startWithUnreplicatedMember(t, "queue", "events.eu")
		p.Hub.Publish("orders", "busy")
		p.Hub.Connect(t).Receiver("orders").Fetch("busy") // so that the handover takes five seconds
		p.Second.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", nil)
		p.First.AwaitLog("handing it over")
		_, err := p.First.Agent(t).Request(
			amqp.Map{{Key: "operation", Value: "UPDATE"}, {Key: "type", Value: "org.apache.qpid.dispatch.queue"}, {Key: "name", Value: "events.eu"}},
			amqp.Map{{Key: "generateQueueEvents", Value: 2}})
		t.ExpectError(err, "it would move with its template")
	})
}

func TestPublishersDoNotWaitForTheWildcardOfADeletedBridge(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{ReplicatedSection("topicTemplate", "events"), ReplicatedSection("topic", "events.eu")}, nil)
		p.Hub.Archive("events.#")
		time.Sleep(5 * time.Second)
		manager := p.Second.Agent(t)
		manager.Must("PROMOTE", "topic", "events.eu", nil)
		time.Sleep(5 * time.Second)
		t.CutOff(p.First)
		manager.Must("PROMOTE", "queue", "$qd.template/events", nil)
		time.Sleep(30 * time.Second)
		d := p.Second.Connect(t).Sender(Anonymous, "events.eu").Send(Durable("m"))
		time.Sleep(5 * time.Second)
		manager.Must("DELETE", "replicationBridge", "bridge", nil)
		d.ExpectOutcome(amqp.CodeAccepted)
	})
}

func TestPromotedSiteGetsAMemberThatWasReplicatedDuringAnOutage(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{"queue", "topic"} {
		for _, created := range []bool{false, true} {
			Simulated(t, fmt.Sprint(kind, " created again ", created), func(t *Simulation) {
				p, name, want := startWithUnreplicatedMember(t, kind, "events.eu"), queueOfMember(kind, "events.eu"), lateBacklog+1
				heal := t.CutOff(p.Second)
				time.Sleep(30 * time.Second)
				p.First.Agent(t).Change(kind, "events.eu", "generateQueueEvents", 2)
				p.First.Process.Kill()
				heal()
				time.Sleep(30 * time.Second)
				p.Second.PromoteAll(true)
				if created {
					if want++; kind == "topic" {
						p.Hub.Archive("events.eu")
					}
					p.Hub.Publish("events.eu", "before the return")
				}
				Start(p.First)
				time.Sleep(2 * time.Minute)
				p.Hub.Publish("events.eu", "after")
				p.Second.Agent(t).Await("queue", name, Attributes{"site": "live", "msgDepth": want})
			})
		}
	}
}

func TestSyncOutlastsARestartOfItsSource(t *testing.T) {
	t.Parallel()
	for _, edited := range []bool{false, true} {
		Simulated(t, fmt.Sprint("with another sync at the start ", edited), func(t *Simulation) {
			other := Section("queue", Attributes{"name": "other"})
			p := startWithUnreplicatedMember(t, "queue", "events.eu", other)
			p.Second.Process.Kill()
			p.First.Agent(t).Change("queue", "events.eu", "generateQueueEvents", 2)
			p.First.Process.Kill()
			if edited {
				p.First.ReplaceSection(other, ReplicatedSection("queue", "other"))
			}
			Start(p.First, p.Second)
			time.Sleep(time.Minute)
			p.Second.Agent(t).Await("queue", "events.eu", Attributes{"replicaState": "following", "msgDepth": lateBacklog})
		})
	}
}

func TestFormerQueueCompletesItsSyncAfterARestart(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const backlog = 3 * lateBacklog
		p := StartSitePair(t, []string{Section("queue", Attributes{"name": "big"})}, nil) // the start would turn its replication off again
		p.Hub.Publish("big", largeBodies(backlog)...)
		atFirst, atSecond := p.First.Agent(t), p.Second.Agent(t)
		t.SlowDown(p.Second, 100*time.Millisecond)
		atFirst.Change("queue", "big", "generateQueueEvents", 2)
		time.Sleep(time.Second)
		atSecond.Must("PROMOTE", "queue", "big", Attributes{"force": true})
		atFirst.Await("queue", "big", Attributes{"site": "former"})
		p.First.Process.Kill()
		Start(p.First)
		time.Sleep(3 * time.Minute)
		atSecond.Await("queue", "big", Attributes{"site": "live", "msgDepth": backlog})
	})
}

func TestQueueThatIsNoLongerReplicatedIsNotDemoted(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		for _, r := range []*Router{p.Second, p.First} { // so that both queues are listed with a lineage
			r.AwaitReplica("orders", 0)
			r.Agent(t).Must("PROMOTE", "queue", "orders", nil)
			time.Sleep(10 * time.Second)
		}
		heal := t.CutOff(p.Second)
		time.Sleep(30 * time.Second)
		p.First.Agent(t).Change("queue", "orders", "generateQueueEvents", 0)
		p.Second.Agent(t).Must("PROMOTE", "queue", "orders", Attributes{"force": true})
		p.First.Publish("orders", "only at the first site")
		heal()
		time.Sleep(time.Minute)
		p.First.AwaitLog("it is live at both sites, because its replication was turned off here")
		p.First.Agent(t).Await("queue", "orders", Attributes{"site": "live", "msgDepth": 1})
		p.First.Agent(t).Change("queue", "orders", "generateQueueEvents", 2)
		time.Sleep(time.Minute)
		p.First.AwaitReplica("orders", 1)
		p.Hub.ExpectQueued("orders", "only at the first site")
	})
}

func TestSourceIsDeletedDuringASync(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := startWithUnreplicatedMember(t, "queue", "events.eu")
		p.Second.Process.Kill()
		manager := p.First.Agent(t)
		manager.Change("queue", "events.eu", "generateQueueEvents", 2)
		manager.Must("DELETE", "replicationSource", "events-of-A", nil)
		time.Sleep(5 * time.Second)
		manager.MustCreate("replicationSource", "events-of-A", nil)
	})
}

func TestBothSitesPromoteAnIncompleteReplica(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{Section("queue", Attributes{"name": "a"})}, []string{Section("queue", Attributes{"name": "b"})})
		atFirst, atSecond := p.First.Agent(t), p.Second.Agent(t)
		p.Hub.Publish("a", largeBodies(lateBacklog)...)
		p.Hub.Publish("b", largeBodies(lateBacklog)...)
		t.SlowDown(p.Second, 100*time.Millisecond)
		atFirst.Change("queue", "a", "generateQueueEvents", 2)
		atSecond.Change("queue", "b", "generateQueueEvents", 2)
		time.Sleep(time.Second)
		heal := t.CutOff(p.Second)
		time.Sleep(30 * time.Second)
		for name, manager := range map[string]*Agent{"a": atSecond, "b": atFirst} {
			manager.Await("queue", name, Attributes{"site": "incomplete"})
			manager.Must("PROMOTE", "queue", name, Attributes{"force": true})
		}
		heal()
		time.Sleep(5 * time.Minute)
		atFirst.Await("queue", "a", Attributes{"replicaState": "following", "msgDepth": lateBacklog})
		atSecond.Await("queue", "b", Attributes{"replicaState": "following", "msgDepth": lateBacklog})
	})
}

func TestForcedPromotionCompletesTheSync(t *testing.T) {
	t.Parallel()
	for _, earlier := range []bool{false, true} {
		Simulated(t, fmt.Sprint("after a forced promotion at the first site ", earlier), func(t *Simulation) {
			p := StartSitePair(t, []string{Section("queue", Attributes{"name": "big"})}, []string{ReplicatedSection("queue", "q")})
			p.First.AwaitReplica("q", 0)
			atFirst, atSecond := p.First.Agent(t), p.Second.Agent(t)
			atFirst.Must("PROMOTE", "queue", "q", Attributes{"force": earlier})
			time.Sleep(time.Minute)
			p.Hub.Publish("big", largeBodies(lateBacklog)...)
			t.SlowDown(p.Second, 100*time.Millisecond)
			atFirst.Change("queue", "big", "generateQueueEvents", 2)
			time.Sleep(time.Second)
			atSecond.Await("queue", "big", Attributes{"site": "incomplete"})
			atSecond.Must("PROMOTE", "queue", "big", Attributes{"force": true})
			p.Second.AwaitLog(`queue "big" is promoted while it is incomplete`)
			time.Sleep(2 * time.Minute)
			atSecond.Await("queue", "big", Attributes{"site": "live", "msgDepth": lateBacklog})
			atFirst.Await("queue", "big", Attributes{"replicaState": "following", "msgDepth": lateBacklog})
		})
	}
}

func TestFailbackDuringTheRestOfASyncLosesNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{Section("queue", Attributes{"name": "big"}), Section("queue", Attributes{"name": "small"})},
			[]string{ReplicatedSection("queue", "q")})
		p.First.AwaitReplica("q", 0)
		atFirst, atSecond := p.First.Agent(t), p.Second.Agent(t)
		atFirst.Must("PROMOTE", "queue", "q", Attributes{"force": true}) // so that "small" becomes a replica while its message is in the log
		p.Hub.Publish("big", largeBodies(2*lateBacklog)...)
		p.Hub.Publish("small", "m")
		t.SlowDown(p.Second, 100*time.Millisecond)
		atFirst.Change("queue", "big", "generateQueueEvents", 2) // its sync delays the next one
		atFirst.Change("queue", "small", "generateQueueEvents", 2)
		atSecond.Await("queue", "small", Attributes{"site": "incomplete"})
		atSecond.Must("PROMOTE", "queue", "small", Attributes{"force": true})
		p.First.AwaitReplica("small", 0)
		atFirst.Must("PROMOTE", "queue", "small", nil)
		atSecond.Await("queue", "small", Attributes{"site": "former", "msgDepth": 0})
		time.Sleep(time.Minute)
		p.Second.AwaitReplica("small", 1)
		p.Hub.ExpectQueued("small", "m")
	})
}

func TestLostSiteIsNoShardOfAQueueThatAnUpdateHasReplicated(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{Section("queue", Attributes{"name": "q"})}, nil)
		time.Sleep(5 * time.Second)
		p.First.Agent(t).Change("queue", "q", "generateQueueEvents", 2)
		p.Second.AwaitReplica("q", 0)
		time.Sleep(5 * time.Second)
		p.FailOver()
		l := p.Hub.Connect(t).Sender(Named, "q")
		for _, group := range Numbers(0, 10) {
			l.Put(InGroup(group, "m"))
		}
	})
}

// A reconnection with an incomplete replica starts a sync of all queues, which ends at another time for each.
func TestWildcardAndTopicSwitchOverTogetherDuringASync(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{ReplicatedSection("topicTemplate", "events"), ReplicatedSection("topic", "events.eu"),
			Section("queue", Attributes{"name": "big"})}, nil)
		p.Hub.Archive("events.eu")
		p.Hub.Publish("events.eu", largeBodies(lateBacklog)...)
		p.Hub.Publish("big", largeBodies(lateBacklog)...)
		p.Hub.Archive("events.#")
		p.Second.AwaitReplica(ArchiveOf("events.eu"), lateBacklog)
		p.Second.AwaitReplica(ArchiveOf("events.#"), 0)
		atFirst, atSecond := p.First.Agent(t), p.Second.Agent(t)
		t.SlowDown(p.Second, 100*time.Millisecond)
		atFirst.Change("queue", "big", "generateQueueEvents", 2)
		time.Sleep(time.Second)
		_, err := atSecond.Call("PROMOTE", "replicationBridge", "bridge", nil)
		t.ExpectError(err, `the replica "big" is incomplete`)
		heal := t.CutOff(p.Second)
		time.Sleep(2 * time.Second)
		heal()
		s, bodies := p.Hub.Connect(t).Sender(Anonymous, "events.eu"), Numbers(0, 200)
		for _, body := range bodies {
			s.Send(Durable(body))
			time.Sleep(200 * time.Millisecond)
		}
		time.Sleep(2 * time.Minute)
		atSecond.Await("queue", ArchiveOf("events.#"), Attributes{"site": "live", "msgDepth": len(bodies)})
	})
}
