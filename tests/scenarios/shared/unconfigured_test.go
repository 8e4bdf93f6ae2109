package shared

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"qdrouter/internal/problem"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios in which a broker lacks the sections of its store's text (CFG B42b).

func TestWithheldTemplateStaysReplicated(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const template, all = "topicTemplate { prefix: events; generateQueueEvents: 2; routers: A, B }", "subscription { topic: events.#; name: all; routers: A }"
		const clash = "queueTemplate { name: clash; prefix: x; routers: A }"
		hub := Interior(t, "H")
		a, b := Interior(t, "A").Join(hub).Serve(2, template, all, clash), Interior(t, "B").Join(hub).Serve(2, template, all, clash)
		FormSites(a, b)
		Start(hub, a)
		hub.Archive("events.eu")
		Start(b)
		hub.Publish("events.eu", "old")
		b.AwaitReplica("events.#::all", 1)

		a.Process.Kill()
		a.WriteShared(1, template, all)
		a.Sections = append(a.Sections, clashingListener)
		Start(a)
		awaitProblem(a, problem.SharedConfiguration, "counts as offline")
		time.Sleep(2 * time.Minute) // time for site B to act on a deleted anchor
		s := hub.Connect(t).Sender(Anonymous, "events.us")
		d := s.Send(Durable("during"))
		s.Within(20*time.Second, d.Answered) // the message may wait, but must not be accepted and dropped

		a.RemoveSection(clashingListener)
		AwaitSerial(2, a)
		if !s.Within(time.Minute, d.Answered) {
			t.Fatal("the message has no outcome")
		}
		hub.Publish("events.eu", "new")
		hub.ExpectArchived("events.eu", "old", "new")
		hub.ExpectQueued("events.#::all", "old", "during", "new")
	})
}

// The disk of the second broker delays the start, so the first broker runs for a while with the router's stale template.
func TestStaleTemplateGetsNoExpiredMessagesAtAStart(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const work = "queue { name: work; broker: broker; defaultTtl: 20000; expiryAddress: dead.work; routers: Hub }"
		hub := Interior(t, "Hub", StoreSection(t), Section("broker", Attributes{"name": "b2", "dataDir": t.TempDir()})).
			Serve(2, work, ringTemplate("broker", "dead", 100))
		Start(hub)
		hub.Publish("work", Numbers(0, 10)...)
		hub.Process.Kill()
		time.Sleep(time.Minute) // the messages expire
		hub.WriteShared(1, work, ringTemplate("broker", "dead", 2))
		hub.Sections = append(hub.Sections, "queue { name: own; broker: b2 }\n")
		t.DiskLatency = 300 * time.Millisecond
		Start(hub)
		expectQueue(hub, "dead.work", Attributes{"maxCount": 100, "msgDepth": 10})
	})
}

const (
	clusterPrices = "topicTemplate { prefix: prices; routers: A, B, C }"
	removedTopic  = "topic { name: t; routers: A, B, C }"
	leftover      = "subscription { topic: t; name: s }\n"
)

func TestUnconfiguredLeaderHandsOver(t *testing.T) {
	t.Parallel()
	for name, own := range map[string]string{"leftover subscription": leftover, "name clash": clashingListener} {
		Simulated(t, name, func(t *Simulation) {
			hub, c := startCluster(t, clusterPrices, removedTopic)
			leader := c.AwaitLeader()
			unfit := c.Follower(leader)
			unfit.AddSection(own)
			hub.Archive("prices.eu")
			hub.PublishShared(2, clusterPrices, "queueTemplate { name: clash; prefix: x; routers: A, B, C }")
			awaitProblem(unfit, problem.SharedConfiguration, "cannot serve as the cluster's leader")
			for range 3 { // a handover that has succeeded does not delay the next
				began := time.Now()
				chooseLeader(t, c.AwaitLeader(), unfit)
				if awaitHandover(t, c, unfit); time.Since(began) > 30*time.Second {
					t.Errorf("the handover has taken %v", time.Since(began))
				}
				time.Sleep(5 * time.Second)
			}
			hub.Publish("prices.eu", "served")
			hub.ExpectArchived("prices.eu", "served")
			expectTenKept(hub, "x.new")

			unfit.RemoveSection(own)
			AwaitSerial(2, unfit)
			expectNoProblem(unfit, problem.SharedConfiguration)
			c.MakeLeader(unfit)
			hub.Publish("prices.us", "served")
			if now := c.AwaitLeader(); now != unfit {
				t.Errorf("the corrected member %s has handed over to %s", unfit.ID, now.ID)
			}
		})
	}
}

func TestUnconfiguredLeaderStaysUntilAMemberIsFit(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub, c := startCluster(t, clusterPrices, removedTopic)
		first := c.AwaitLeader()
		c.Members = c.Followers(first)
		for _, m := range c.Members {
			m.AddSection(leftover)
		}
		hub.PublishShared(2, clusterPrices)
		for _, m := range c.Members {
			awaitProblem(m, problem.SharedConfiguration, "cannot serve as the cluster's leader")
		}
		first.Process.Kill()
		leader := c.AwaitLeader()
		awaitProblem(leader, problem.SharedConfiguration, "wait until another member takes over")
		member := leader.Process.(*SimProcess).Cluster("broker")
		term := member.Status().Term
		time.Sleep(90 * time.Second) // longer than the first pause between handovers
		if now := member.Status().Term; now != term {
			t.Errorf("the term has risen from %d to %d, although no member is fit", term, now)
		}

		c.Follower(leader).RemoveSection(leftover)
		awaitHandover(t, c, leader)
		hub.Publish("prices.eu", "served")
	})
}

// chooseLeader transfers the leadership once, as an operator does.
func chooseLeader(t *Simulation, from, to *Router) {
	t.Helper()
	if err := from.Process.(*SimProcess).Cluster("broker").As("operator").Transfer(to.ID); err != nil {
		t.Fatal(err)
	}
}

func awaitHandover(t *Simulation, c *Cluster, from *Router) {
	t.Helper()
	rig.Eventually(t, 20*time.Second, func() bool { return c.AwaitLeader() != from }, func() string { return from.ID + " stays the leader" })
}

func TestEditThatConflictsWithTheStoredTextInUseIsRefused(t *testing.T) {
	simulate(t, func(t *Simulation) {
		hub := Interior(t, "Hub", StoreSection(t)).Serve(3, clashingAddress, "queueTemplate { name: two; prefix: r; routers: Hub }")
		Start(hub)
		hub.Process.Kill()
		hub.Sections = append(hub.Sections, clashingListener)
		hub.WriteShared(1)
		Start(hub)
		expectRefusal := func(edit string) {
			t.Helper()
			_, planned := hub.Process.(*SimProcess).DryRun()
			for _, err := range []error{planned, hub.Process.Reload()} {
				if !strings.Contains(fmt.Sprint(err), "broker broker would lose its shared queues") {
					t.Errorf("the edit of the %s file gives %v, want a refusal", edit, err)
				}
			}
			expectTenKept(hub, "r."+edit)
		}
		hub.WriteShared(2, "address { name: two; prefix: b }")
		expectRefusal("shared")

		hub.WriteShared(1)
		hub.Sections = append(hub.Sections, "listener { name: two; host: 127.0.0.1; port: 9001 }\n")
		hub.WriteConfig()
		expectRefusal("own")
	})
}
