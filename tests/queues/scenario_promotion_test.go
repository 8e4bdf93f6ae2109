package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/tests/internal/simnet"
)

// A sitePair is two sites that replicate to each other through a hub. The first has the live queue "orders" and topic "news".
type sitePair struct {
	t                  *simulation
	hub, first, second *router
}

func replicatedSection(kind, name string) string {
	key := map[bool]string{true: "name", false: "prefix"}[kind == "queue" || kind == "topic"]
	return section(kind, attributes{key: name, "generateQueueEvents": 2})
}

// startSitePair starts the sites with further sections, and waits for the first replicas.
func startSitePair(t *simulation, atFirst, atSecond []string) sitePair {
	hub := interior(t, "H")
	p := sitePair{
		t, hub, interior(t, "A", append(atFirst, replicatedSection("queue", "orders"), replicatedSection("topic", "news"))...).join(hub),
		interior(t, "B", atSecond...).join(hub),
	}
	formSites(p.first, p.second)
	start(hub, p.first)
	time.Sleep(100 * time.Millisecond) // Of two templates, the older one is live.
	start(p.second)
	hub.awaitOnline(p.first, p.second)
	hub.archive("news")
	p.second.awaitReplica("orders", 0)
	p.second.awaitReplica(archiveOf("news"), 0)
	return p
}

// archiveOf returns the queue of the subscription that [router.archive] creates.
func archiveOf(topic string) string { return topic + "/$sub/archive/" + topic }

// awaitReplica waits until a queue follows the other site, and has a number of messages.
func (r *router) awaitReplica(queue string, depth int) {
	r.t.Helper()
	a := r.agent(r.t)
	defer a.requests.conn.cut()
	a.await("queue", queue, attributes{"replicaState": "following", "msgDepth": depth})
}

// promoteAll promotes all replicas of a site, and leaves the network time to learn of it.
func (r *router) promoteAll(force bool) {
	r.t.Helper()
	a := r.agent(r.t)
	defer a.requests.conn.cut()
	a.must("PROMOTE", "replicationBridge", "bridge", attributes{"force": force})
	time.Sleep(3 * time.Second)
}

// failOver kills the first site and promotes the second.
func (p sitePair) failOver() {
	p.t.Helper()
	p.first.process.Kill()
	time.Sleep(time.Second)
	p.second.promoteAll(true)
}

// expectReplication checks that new messages for the queue and the topic reach a standby site, and the hub's clients exactly once.
func (p sitePair) expectReplication(standby *router) {
	p.t.Helper()
	standby.awaitReplica("orders", 0)
	p.hub.publish("orders", "probe")
	p.hub.publish("news", "probe")
	standby.awaitReplica("orders", 1)
	standby.awaitReplica(archiveOf("news"), 1)
	p.hub.expectQueued("orders", "probe")
	p.hub.expectArchived("news", "probe")
}

// QUEUE 2.7: a site that returns after a promotion serves no client, becomes the standby, and can be promoted again.
func TestReturnedSiteIsFenced(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		p.hub.publish("orders", numbers(0, 20)...)
		p.second.awaitReplica("orders", 20)
		p.failOver()
		worker := p.hub.connect(t).requestReceiver("orders")
		worker.expect(numbers(0, 20)...)
		time.Sleep(3 * time.Second)

		start(p.first)
		local := p.first.connect(t).requestReceiver("orders")
		publisher := p.first.connect(t).sender(named, "news")
		for _, m := range numbered(30) {
			publisher.putWithRetry(m)
			time.Sleep(200 * time.Millisecond)
		}
		for _, l := range []*receiver{worker, local} {
			l.check(l.unread(), nil)
			l.detach()
		}
		p.hub.expectArchived("news", numbers(0, 30)...)
		p.expectReplication(p.first)
		p.first.promoteAll(false)
		p.expectReplication(p.second)
	})
}

// QUEUE 2.7: the fence outlives the queue that has caused it, until a forced promotion.
func TestFenceOutlivesItsSuccessor(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(sitePair){
		"deleted": func(p sitePair) { p.second.agent(p.t).must("DELETE", "queue", "orders", nil) },
		"deleted before a restart": func(p sitePair) {
			p.second.agent(p.t).must("DELETE", "queue", "orders", nil)
			p.second.process.Terminate(p.t)
			start(p.second)
		},
		"forgotten": func(p sitePair) {
			p.second.process.Kill()
			time.Sleep(10 * time.Second)
			p.hub.agent(p.t).must("FORGET", "knownBroker", "B:broker", nil)
		},
	} {
		simulated(t, name, func(t *simulation) {
			p := startSitePair(t, nil, nil)
			p.hub.publish("orders", "consumed")
			p.second.awaitReplica("orders", 1)
			p.failOver()
			p.hub.expectQueued("orders", "consumed")
			remove(p)
			time.Sleep(2 * time.Minute)
			start(p.first)
			worker := p.hub.connect(t).requestReceiver("orders")
			p.hub.awaitOnline(p.first)
			time.Sleep(2 * time.Minute)
			p.hub.expectWaiting("orders")
			p.first.expectWaiting("orders")
			worker.check(worker.unread(), nil)

			p.first.agent(t).must("PROMOTE", "queue", "orders", attributes{"force": true})
			p.hub.publish("orders", "new")
			if name == "forgotten" { // The second site never reported the acknowledgement.
				worker.expect("consumed")
			}
			worker.expect("new")
		})
	}
}

// QUEUE 2.12: a switchover takes along a subscription that the second site does not know yet.
func TestSwitchoverTakesANewSubscription(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		end := t.network.Block(simnet.Between("H", "B"))
		late := p.first.connect(t).receiver("news", durableSubscriber("late"))
		late.acceptAll()
		p.first.publish("news", "before")
		time.AfterFunc(1500*time.Millisecond, end)
		p.second.agent(t).must("PROMOTE", "replicationBridge", "bridge", nil)
		p.second.publish("news", "after")
		late.await("the message after the switchover", func() bool { return len(late.inbox) >= 2 })
		time.Sleep(3 * time.Second)
		late.check(late.unread(), []string{"before", "after"})
		p.hub.expectArchived("news", "before", "after")
		p.expectReplication(p.first)
	})
}

// QUEUE 2.12: a subscription that had not reached the second site before a forced promotion follows when the first site returns.
func TestLateSubscriptionFollowsAForcedPromotion(t *testing.T) {
	t.Parallel()
	for name, again := range map[string]bool{"the client stays away": false, "the client subscribes again": true} {
		simulated(t, name, func(t *simulation) {
			p := startSitePair(t, nil, nil)
			late := []linkOption{durableSubscriber("late")}
			heal := t.cutOff(p.first)
			p.first.consume("news", late)
			p.failOver()
			heal()
			want := []string{"after the return"}
			if again {
				p.hub.consume("news", late)
				p.hub.publish("news", "meanwhile")
				want = []string{"meanwhile", "after the return"}
			}
			start(p.first)
			p.first.awaitReplica("orders", 0)
			time.Sleep(10 * time.Second)
			p.hub.publish("news", "after the return")
			p.first.awaitReplica("news/$sub/archive/late", len(want))
			p.hub.consume("news", late, want...)
			p.hub.expectArchived("news", want...)
			p.expectReplication(p.first)
			p.first.promoteAll(false)
			p.expectReplication(p.second)
			p.hub.consume("news", late, "probe", "probe")
		})
	}
}

// QUEUE 2.12: templates move with their queues and topics, create new ones where they are live, and move back.
func TestTemplateMovesBetweenSites(t *testing.T) {
	t.Parallel()
	templates := []string{replicatedSection("queueTemplate", "jobs"), replicatedSection("topicTemplate", "events")}
	for name, c := range map[string]struct {
		atSecond []string
		forced   bool
	}{
		"switchover":                  {nil, false},
		"failover":                    {nil, true},
		"switchover, defined at both": {templates, false},
		"failover, defined at both":   {templates, true},
	} {
		simulated(t, name, func(t *simulation) {
			p := startSitePair(t, templates[:2:2], c.atSecond)
			p.hub.archive("events.eu")
			p.second.publish("jobs.eu", "old")
			p.second.publish("events.eu", "old")
			p.expectReplication(p.second)
			live, standby := p.first, p.second
			p.second.awaitReplica("jobs.eu", 1)
			p.second.awaitReplica(archiveOf("events.eu"), 1)
			if c.forced {
				p.failOver()
			} else {
				standby.promoteAll(false)
			}
			p.hub.expectQueued("jobs.eu", "old")
			p.hub.expectArchived("events.eu", "old")
			p.hub.archive("events.us")
			for _, name := range []string{"jobs.eu", "jobs.us", "events.us"} {
				p.hub.publish(name, "new")
			}
			if c.forced {
				start(live)
			}
			live, standby = standby, live
			for _, queue := range []string{"jobs.eu", "jobs.us", archiveOf("events.us")} {
				standby.awaitReplica(queue, 1)
			}
			p.expectReplication(standby)

			standby.promoteAll(false)
			p.hub.publish("jobs.asia", "newest")
			live.awaitReplica("jobs.asia", 1)
			p.expectReplication(live)
			live.process.Kill()
			p.hub.expectQueued("jobs.eu", "new")
			p.hub.expectQueued("jobs.us", "new")
			p.hub.expectArchived("events.us", "new")
		})
	}
}

// QUEUE 2.7: the first site stays fenced when its successor has handed over to a third site, and when that successor is forgotten.
func TestFenceReachesAcrossThreeSites(t *testing.T) {
	t.Parallel()
	for name, forget := range map[string]bool{"offline": false, "forgotten": true} {
		simulated(t, name, func(t *simulation) {
			source := func(id string) string { return section("replicationSource", attributes{"name": "events-of-" + id}) }
			bridge := func(id string) string {
				return section("replicationBridge", attributes{"name": "bridge", "source": "events-of-" + id})
			}
			hub := interior(t, "H")
			first := interior(t, "A", storeSection(t), source("A"), replicatedSection("queue", "orders")).join(hub)
			second := interior(t, "B", storeSection(t), source("B"), bridge("A")).join(hub)
			third := interior(t, "C", storeSection(t), source("C"), bridge("B")).join(hub)
			start(hub, first, second)
			hub.awaitOnline(first, second)
			hub.publish("orders", "consumed")
			second.awaitReplica("orders", 1)
			sitePair{t, hub, first, second}.failOver()
			hub.expectQueued("orders", "consumed")
			start(third)
			third.awaitReplica("orders", 0)
			third.promoteAll(false)
			second.process.Terminate(t)

			time.Sleep(10 * time.Second)
			if forget {
				hub.agent(t).must("FORGET", "knownBroker", "B:broker", nil)
				time.Sleep(2 * time.Minute)
			}
			start(first)
			hub.awaitOnline(first)
			hub.publish("orders", "new")
			hub.expectQueued("orders", "new")
		})
	}
}

// QUEUE 7.1: a third broker with the topic does not become the primary while a switchover leaves it live at neither site.
func TestSwitchoverBesideAThirdBroker(t *testing.T) {
	t.Parallel()
	template := replicatedSection("topicTemplate", "news")
	for name, c := range map[string]struct{ atSite, atThird string }{
		"topics":             {replicatedSection("topic", "news.eu"), topicSection("news.eu")},
		"template and topic": {template, topicSection("news.eu")},
		"longer template":    {template, section("topicTemplate", attributes{"prefix": "news.eu"})},
	} {
		for _, delay := range []time.Duration{10 * time.Millisecond, 30 * time.Millisecond, 50 * time.Millisecond} {
			t.Run(fmt.Sprint(name, " ", delay), func(t *testing.T) {
				simulate(t, 20*time.Millisecond, func(t *simulation) { switchBesideAThirdBroker(t, c.atSite, c.atThird, delay) })
			})
		}
	}
}

// switchBesideAThirdBroker stalls a switchover after a delay.
func switchBesideAThirdBroker(t *simulation, atSite, atThird string, delay time.Duration) {
	hub := interior(t, "H")
	first, second := interior(t, "A", atSite).join(hub), interior(t, "B").join(hub)
	third := interior(t, "C", storeSection(t), atThird).join(hub)
	formSites(first, second)
	start(hub, first, second)
	hub.awaitOnline(first, second)
	hub.archive("news.eu")
	second.awaitReplica(archiveOf("news.eu"), 0)
	start(third)
	third.awaitOnline(first, second)
	hub.consume("news.eu", []linkOption{durableSubscriber("at all")})

	second.agent(t).must("PROMOTE", "replicationBridge", "bridge", nil)
	time.Sleep(delay)
	time.AfterFunc(time.Second, t.network.Block(simnet.Between("H", "B")))
	time.Sleep(200 * time.Millisecond)
	hub.publish("news.eu", "during")
	time.Sleep(10 * time.Second)
	hub.publish("news.eu", "after")
	hub.expectArchived("news.eu", "during", "after")
}

// QUEUE 2.7: a topic that was created again after a failover takes part in the next one.
func TestFailoverOfARecreatedTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		p.failOver()
		manager := p.second.agent(t)
		manager.must("DELETE", "topic", "news", nil)
		manager.mustCreate("topic", "news", attributes{"generateQueueEvents": 2})
		p.hub.archive("news")
		start(p.first)
		time.Sleep(30 * time.Second)
		p.expectReplication(p.first)
		p.first.awaitReplica(archiveOf("news"), 0)
		sitePair{t, p.hub, p.second, p.first}.failOver()
		p.hub.publish("news", "new")
		p.hub.expectArchived("news", "new")
	})
}

// QUEUE 2.2: the replica of a deleted queue or topic does not keep its name.
func TestOrphanedReplicaKeepsNoName(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{replicatedSection("queueTemplate", "jobs")}, nil)
		manager, publisher := p.first.agent(t), p.hub.connect(t).sender(named, "news")
		publisher.awaitCredit()
		manager.mustCreate("queue", "jobs.eu", attributes{"generateQueueEvents": 2})
		p.second.awaitReplica("jobs.eu", 0)
		manager.must("DELETE", "queue", "jobs.eu", nil)
		manager.must("DELETE", "topic", "news", nil)
		publisher.awaitDetach()
		p.hub.publish("jobs.eu", "new")
		p.hub.expectQueued("jobs.eu", "new")
	})
}

// QUEUE 2.7: a site that returns does not take over a queue or topic that its successor has created again.
func TestReturnedSiteLeavesARecreatedQueueAlone(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		p.second.promoteAll(false)
		p.first.awaitReplica("orders", 0)
		sitePair{t, p.hub, p.second, p.first}.failOver()
		manager := p.first.agent(t)
		for entityType, name := range map[string]string{"queue": "orders", "topic": "news"} {
			manager.must("DELETE", entityType, name, nil)
			manager.mustCreate(entityType, name, attributes{"generateQueueEvents": 2})
		}
		p.hub.archive("news")
		p.hub.publish("orders", "accepted")
		p.hub.publish("news", "accepted")
		start(p.second)
		time.Sleep(time.Minute)
		p.hub.expectQueued("orders", "accepted")
		p.hub.expectArchived("news", "accepted")
	})
}

// QUEUE 2.7: a promoted template fences what the former site's has created, even if that site returns without the template.
func TestReturnedSiteHasLostItsTemplate(t *testing.T) {
	t.Parallel()
	for _, recreated := range []bool{false, true} {
		simulated(t, fmt.Sprint("recreated ", recreated), func(t *simulation) {
			p := startSitePair(t, nil, nil)
			for prefix, entityType := range map[string]string{"events": "topicTemplate", "jobs": "queueTemplate"} {
				p.first.agent(t).mustCreate(entityType, prefix, attributes{"prefix": prefix, "generateQueueEvents": 2})
			}
			p.hub.archive("events.eu")
			p.hub.publish("jobs.eu", "consumed")
			p.second.awaitReplica(archiveOf("events.eu"), 0)
			p.second.awaitReplica("jobs.eu", 1)
			p.failOver()
			p.hub.expectQueued("jobs.eu", "consumed")
			if recreated {
				p.second.agent(t).must("DELETE", "topic", "events.eu", nil)
				p.second.agent(t).must("DELETE", "queue", "jobs.eu", nil)
			}
			late := []linkOption{durableSubscriber("late")}
			p.hub.consume("events.eu", late)
			p.second.process.Terminate(t)
			start(p.second)
			time.Sleep(time.Minute)
			start(p.first)
			for range 2 {
				p.first.awaitOnline(p.second)
				for _, r := range []*router{p.hub, p.first} {
					r.publish("events.eu", r.id)
					r.publish("jobs.eu", r.id)
				}
				p.hub.consume("events.eu", late, "H", "A")
				p.hub.expectQueued("jobs.eu", "H", "A")
				time.Sleep(2 * time.Minute)
			}
		})
	}
}
