package sites

import (
	"fmt"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 2.7: a site that returns after a promotion serves no client, becomes the standby, and can be promoted again.
func TestReturnedSiteIsFenced(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		p.Hub.Publish("orders", Numbers(0, 20)...)
		p.Second.AwaitReplica("orders", 20)
		p.FailOver()
		worker := p.Hub.Connect(t).RequestReceiver("orders")
		worker.Expect(Numbers(0, 20)...)
		time.Sleep(3 * time.Second)

		Start(p.First)
		local := p.First.Connect(t).RequestReceiver("orders")
		publisher := p.First.Connect(t).Sender(Named, "news")
		for _, m := range Numbered(30) {
			publisher.PutWithRetry(m)
			time.Sleep(200 * time.Millisecond)
		}
		for _, l := range []*Receiver{worker, local} {
			l.Check(l.Unread(), nil)
			l.Detach()
		}
		p.Hub.ExpectArchived("news", Numbers(0, 30)...)
		p.ExpectReplication(p.First)
		p.First.PromoteAll(false)
		p.ExpectReplication(p.Second)
	})
}

// QUEUE 2.7: the fence outlives the queue that has caused it, until a forced promotion.
func TestFenceOutlivesItsSuccessor(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(SitePair){
		"deleted": func(p SitePair) { p.Second.Agent(p.T).Must("DELETE", "queue", "orders", nil) },
		"deleted before a restart": func(p SitePair) {
			p.Second.Agent(p.T).Must("DELETE", "queue", "orders", nil)
			p.Second.Process.Terminate(p.T)
			Start(p.Second)
		},
		"forgotten": func(p SitePair) {
			p.Second.Process.Kill()
			time.Sleep(10 * time.Second)
			p.Hub.Agent(p.T).Must("FORGET", "knownBroker", "B:broker", nil)
		},
	} {
		Simulated(t, name, func(t *Simulation) {
			p := StartSitePair(t, nil, nil)
			p.Hub.Publish("orders", "consumed")
			p.Second.AwaitReplica("orders", 1)
			p.FailOver()
			p.Hub.ExpectQueued("orders", "consumed")
			remove(p)
			time.Sleep(2 * time.Minute)
			Start(p.First)
			worker := p.Hub.Connect(t).RequestReceiver("orders")
			p.Hub.AwaitOnline(p.First)
			time.Sleep(2 * time.Minute)
			p.Hub.ExpectWaiting("orders")
			p.First.ExpectWaiting("orders")
			worker.Check(worker.Unread(), nil)

			p.First.Agent(t).Must("PROMOTE", "queue", "orders", Attributes{"force": true})
			p.Hub.Publish("orders", "new")
			if name == "forgotten" { // The second site never reported the acknowledgement.
				worker.Expect("consumed")
			}
			worker.Expect("new")
		})
	}
}

// QUEUE 2.12: a switchover takes along a subscription that the second site does not know yet.
func TestSwitchoverTakesANewSubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		end := t.Network.Block(simnet.Between("H", "B"))
		late := p.First.Connect(t).Receiver("news", DurableSubscriber("late"))
		late.AcceptAll()
		p.First.Publish("news", "before")
		time.AfterFunc(1500*time.Millisecond, end)
		p.Second.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", nil)
		p.Second.Publish("news", "after")
		late.Await("the message after the switchover", func() bool { return len(late.Inbox) >= 2 })
		time.Sleep(3 * time.Second)
		late.Check(late.Unread(), []string{"before", "after"})
		p.Hub.ExpectArchived("news", "before", "after")
		p.ExpectReplication(p.First)
	})
}

// QUEUE 2.12: a subscription that had not reached the second site before a forced promotion follows when the first site returns.
func TestLateSubscriptionFollowsAForcedPromotion(t *testing.T) {
	t.Parallel()
	for name, again := range map[string]bool{"the client stays away": false, "the client subscribes again": true} {
		Simulated(t, name, func(t *Simulation) {
			p := StartSitePair(t, nil, nil)
			late := []LinkOption{DurableSubscriber("late")}
			heal := t.CutOff(p.First)
			p.First.Consume("news", late)
			p.FailOver()
			heal()
			want := []string{"after the return"}
			if again {
				p.Hub.Consume("news", late)
				p.Hub.Publish("news", "meanwhile")
				want = []string{"meanwhile", "after the return"}
			}
			Start(p.First)
			p.First.AwaitReplica("orders", 0)
			time.Sleep(10 * time.Second)
			p.Hub.Publish("news", "after the return")
			p.First.AwaitReplica("news/$sub/archive/late", len(want))
			p.Hub.Consume("news", late, want...)
			p.Hub.ExpectArchived("news", want...)
			p.ExpectReplication(p.First)
			p.First.PromoteAll(false)
			p.ExpectReplication(p.Second)
			p.Hub.Consume("news", late, "probe", "probe")
		})
	}
}

// QUEUE 2.12: templates move with their queues and topics, create new ones where they are live, and move back.
func TestTemplateMovesBetweenSites(t *testing.T) {
	t.Parallel()
	templates := []string{ReplicatedSection("queueTemplate", "jobs"), ReplicatedSection("topicTemplate", "events")}
	for name, c := range map[string]struct {
		atSecond []string
		forced   bool
	}{
		"switchover":                  {nil, false},
		"failover":                    {nil, true},
		"switchover, defined at both": {templates, false},
		"failover, defined at both":   {templates, true},
	} {
		Simulated(t, name, func(t *Simulation) {
			p := StartSitePair(t, templates[:2:2], c.atSecond)
			p.Hub.Archive("events.eu")
			p.Second.Publish("jobs.eu", "old")
			p.Second.Publish("events.eu", "old")
			p.ExpectReplication(p.Second)
			live, standby := p.First, p.Second
			p.Second.AwaitReplica("jobs.eu", 1)
			p.Second.AwaitReplica(ArchiveOf("events.eu"), 1)
			if c.forced {
				p.FailOver()
			} else {
				standby.PromoteAll(false)
			}
			p.Hub.ExpectQueued("jobs.eu", "old")
			p.Hub.ExpectArchived("events.eu", "old")
			p.Hub.Archive("events.us")
			for _, name := range []string{"jobs.eu", "jobs.us", "events.us"} {
				p.Hub.Publish(name, "new")
			}
			if c.forced {
				Start(live)
			}
			live, standby = standby, live
			for _, queue := range []string{"jobs.eu", "jobs.us", ArchiveOf("events.us")} {
				standby.AwaitReplica(queue, 1)
			}
			p.ExpectReplication(standby)

			standby.PromoteAll(false)
			p.Hub.Publish("jobs.asia", "newest")
			live.AwaitReplica("jobs.asia", 1)
			p.ExpectReplication(live)
			live.Process.Kill()
			p.Hub.ExpectQueued("jobs.eu", "new")
			p.Hub.ExpectQueued("jobs.us", "new")
			p.Hub.ExpectArchived("events.us", "new")
		})
	}
}

// QUEUE 2.7: the first site stays fenced when its successor has handed over to a third site, and when that successor is forgotten.
func TestFenceReachesAcrossThreeSites(t *testing.T) {
	t.Parallel()
	for name, forget := range map[string]bool{"offline": false, "forgotten": true} {
		Simulated(t, name, func(t *Simulation) {
			source := func(id string) string { return Section("replicationSource", Attributes{"name": "events-of-" + id}) }
			bridge := func(id string) string {
				return Section("replicationBridge", Attributes{"name": "bridge", "source": "events-of-" + id})
			}
			hub := Interior(t, "H")
			first := Interior(t, "A", StoreSection(t), source("A"), ReplicatedSection("queue", "orders")).Join(hub)
			second := Interior(t, "B", StoreSection(t), source("B"), bridge("A")).Join(hub)
			third := Interior(t, "C", StoreSection(t), source("C"), bridge("B")).Join(hub)
			Start(hub, first, second)
			hub.AwaitOnline(first, second)
			hub.Publish("orders", "consumed")
			second.AwaitReplica("orders", 1)
			SitePair{T: t, Hub: hub, First: first, Second: second}.FailOver()
			hub.ExpectQueued("orders", "consumed")
			Start(third)
			third.AwaitReplica("orders", 0)
			third.PromoteAll(false)
			second.Process.Terminate(t)

			time.Sleep(10 * time.Second)
			if forget {
				hub.Agent(t).Must("FORGET", "knownBroker", "B:broker", nil)
				time.Sleep(2 * time.Minute)
			}
			Start(first)
			hub.AwaitOnline(first)
			hub.Publish("orders", "new")
			hub.ExpectQueued("orders", "new")
		})
	}
}

// QUEUE 7.1: a third broker with the topic does not become the primary while a switchover leaves it live at neither site.
func TestSwitchoverBesideAThirdBroker(t *testing.T) {
	t.Parallel()
	template := ReplicatedSection("topicTemplate", "news")
	for name, c := range map[string]struct{ atSite, atThird string }{
		"topics":             {ReplicatedSection("topic", "news.eu"), TopicSection("news.eu")},
		"template and topic": {template, TopicSection("news.eu")},
		"longer template":    {template, Section("topicTemplate", Attributes{"prefix": "news.eu"})},
	} {
		for _, delay := range []time.Duration{10 * time.Millisecond, 30 * time.Millisecond, 50 * time.Millisecond} {
			t.Run(fmt.Sprint(name, " ", delay), func(t *testing.T) {
				Simulate(t, 20*time.Millisecond, func(t *Simulation) { switchBesideAThirdBroker(t, c.atSite, c.atThird, delay) })
			})
		}
	}
}

// switchBesideAThirdBroker stalls a switchover after a delay.
func switchBesideAThirdBroker(t *Simulation, atSite, atThird string, delay time.Duration) {
	hub := Interior(t, "H")
	first, second := Interior(t, "A", atSite).Join(hub), Interior(t, "B").Join(hub)
	third := Interior(t, "C", StoreSection(t), atThird).Join(hub)
	FormSites(first, second)
	Start(hub, first, second)
	hub.AwaitOnline(first, second)
	hub.Archive("news.eu")
	second.AwaitReplica(ArchiveOf("news.eu"), 0)
	Start(third)
	third.AwaitOnline(first, second)
	hub.Consume("news.eu", []LinkOption{DurableSubscriber("at all")})

	second.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", nil)
	time.Sleep(delay)
	time.AfterFunc(time.Second, t.Network.Block(simnet.Between("H", "B")))
	time.Sleep(200 * time.Millisecond)
	hub.Publish("news.eu", "during")
	time.Sleep(10 * time.Second)
	hub.Publish("news.eu", "after")
	hub.ExpectArchived("news.eu", "during", "after")
}

// QUEUE 2.7: a topic that was created again after a failover takes part in the next one.
func TestFailoverOfARecreatedTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		p.FailOver()
		manager := p.Second.Agent(t)
		manager.Must("DELETE", "topic", "news", nil)
		manager.MustCreate("topic", "news", Attributes{"generateQueueEvents": 2})
		p.Hub.Archive("news")
		Start(p.First)
		time.Sleep(30 * time.Second)
		p.ExpectReplication(p.First)
		p.First.AwaitReplica(ArchiveOf("news"), 0)
		SitePair{T: t, Hub: p.Hub, First: p.Second, Second: p.First}.FailOver()
		p.Hub.Publish("news", "new")
		p.Hub.ExpectArchived("news", "new")
	})
}

// QUEUE 2.2: the replica of a deleted queue or topic does not keep its name.
func TestOrphanedReplicaKeepsNoName(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{ReplicatedSection("queueTemplate", "jobs")}, nil)
		manager, publisher := p.First.Agent(t), p.Hub.Connect(t).Sender(Named, "news")
		publisher.AwaitCredit()
		manager.MustCreate("queue", "jobs.eu", Attributes{"generateQueueEvents": 2})
		p.Second.AwaitReplica("jobs.eu", 0)
		manager.Must("DELETE", "queue", "jobs.eu", nil)
		manager.Must("DELETE", "topic", "news", nil)
		publisher.AwaitDetach()
		p.Hub.Publish("jobs.eu", "new")
		p.Hub.ExpectQueued("jobs.eu", "new")
	})
}

// QUEUE 2.7: a site that returns does not take over a queue or topic that its successor has created again.
func TestReturnedSiteLeavesARecreatedQueueAlone(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		p.Second.PromoteAll(false)
		p.First.AwaitReplica("orders", 0)
		SitePair{T: t, Hub: p.Hub, First: p.Second, Second: p.First}.FailOver()
		manager := p.First.Agent(t)
		for entityType, name := range map[string]string{"queue": "orders", "topic": "news"} {
			manager.Must("DELETE", entityType, name, nil)
			manager.MustCreate(entityType, name, Attributes{"generateQueueEvents": 2})
		}
		p.Hub.Archive("news")
		p.Hub.Publish("orders", "accepted")
		p.Hub.Publish("news", "accepted")
		Start(p.Second)
		time.Sleep(time.Minute)
		p.Hub.ExpectQueued("orders", "accepted")
		p.Hub.ExpectArchived("news", "accepted")
	})
}

// QUEUE 2.7: a promoted template fences what the former site's has created, even if that site returns without the template.
func TestReturnedSiteHasLostItsTemplate(t *testing.T) {
	t.Parallel()
	for _, recreated := range []bool{false, true} {
		Simulated(t, fmt.Sprint("recreated ", recreated), func(t *Simulation) {
			p := StartSitePair(t, nil, nil)
			for prefix, entityType := range map[string]string{"events": "topicTemplate", "jobs": "queueTemplate"} {
				p.First.Agent(t).MustCreate(entityType, prefix, Attributes{"prefix": prefix, "generateQueueEvents": 2})
			}
			p.Hub.Archive("events.eu")
			p.Hub.Publish("jobs.eu", "consumed")
			p.Second.AwaitReplica(ArchiveOf("events.eu"), 0)
			p.Second.AwaitReplica("jobs.eu", 1)
			p.FailOver()
			p.Hub.ExpectQueued("jobs.eu", "consumed")
			if recreated {
				p.Second.Agent(t).Must("DELETE", "topic", "events.eu", nil)
				p.Second.Agent(t).Must("DELETE", "queue", "jobs.eu", nil)
			}
			late := []LinkOption{DurableSubscriber("late")}
			p.Hub.Consume("events.eu", late)
			p.Second.Process.Terminate(t)
			Start(p.Second)
			time.Sleep(time.Minute)
			Start(p.First)
			for range 2 {
				p.First.AwaitOnline(p.Second)
				for _, r := range []*Router{p.Hub, p.First} {
					r.Publish("events.eu", r.ID)
					r.Publish("jobs.eu", r.ID)
				}
				p.Hub.Consume("events.eu", late, "H", "A")
				p.Hub.ExpectQueued("jobs.eu", "H", "A")
				time.Sleep(2 * time.Minute)
			}
		})
	}
}
