package queues

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// QUEUE 4.2: a consumer at a router that does not know an offline queue draws no messages from the routers that know it.
func TestStrayConsumerDoesNotBypassAQueue(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H", section("address", attributes{"prefix": "orders", "waypoint": "yes"}))
		home, spoke := interior(t, "A", storeSection(t), queueSection("orders")).join(hub), interior(t, "B").join(hub)
		start(hub, home)
		hub.awaitOnline(home)
		s := hub.connect(t)
		producer, chooser := s.sender(named, "orders"), s.receiver("orders", withSelector("n = 1"))
		producer.put(durable("first"))
		home.process.Kill()
		heal := t.cutOff(spoke)
		start(spoke)
		worker := spoke.connect(t).requestReceiver("orders")
		time.Sleep(time.Second)
		heal()
		time.Sleep(20 * time.Second)
		producer.expectNoCredit()

		start(home)
		worker.expect("first")
		worker.detach()
		producer.put(numbered(2)...)
		chooser.fetch("1")
	})
}

// QUEUE 2.6: CREATE refuses to give a name a second meaning, unless it is forced.
func TestCreateRefusesASecondMeaning(t *testing.T) {
	t.Parallel()
	for conflict, c := range map[string]struct{ entityType, refusal string }{
		"kind":       {"topic", "cannot also be a topic"},
		"durability": {"queue", "force=true"},
	} {
		simulated(t, conflict, func(t *simulation) {
			n := startStar(t)
			attached := n.site.connect(t).sender(named, "orders")
			attached.awaitCredit()
			manager := n.spoke.agent(t)
			_, err := manager.create(c.entityType, "orders", nil)
			t.expectError(err, c.refusal)
			n.spoke.publish("orders", "first")
			n.home.expectQueued("orders", "first")
			n.home.expectQueued("orders")

			manager.mustCreate(c.entityType, "orders", attributes{"force": true})
			n.site.agent(t).await("nameConflict", "orders", attributes{"conflict": conflict, "broker": "A:broker", "otherBroker": "B:broker"})
			if conflict == "kind" {
				s := n.site.connect(t)
				for _, l := range []*link{s.receiver("orders").link, s.sender(named, "orders").link} {
					t.expectError(l.expectRefusal(), "is a queue at")
				}
				t.expectError(s.sender(anonymous, "orders").send(text("ambiguous")).expectOutcome(amqp.CodeRejected).err, "is a queue at")
			}
			manager.must("DELETE", c.entityType, "orders", nil)
			n.site.awaitAbsence("nameConflict", "orders")
			attached.put(durable("second"))
			n.site.expectQueued("orders", "second")
		})
	}
}

// QUEUE 2.2: the followers of a cluster do not keep a deleted topic alive.
func TestClusterTopicBecomesAQueue(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		pause        time.Duration // between DELETE and CREATE
		followerDies bool
	}{"at once": {0, false}, "after a pause": {2 * time.Second, false}, "while a follower fails": {2 * time.Minute, true}} {
		simulated(t, name, func(t *simulation) {
			cluster := newCluster(t, []string{topicSection("orders")})
			start(cluster.members...)
			leader := cluster.awaitLeader()
			manager, running := leader.agent(t), slices.Clone(cluster.members)
			time.Sleep(3 * time.Second)
			if c.followerDies {
				follower := slices.IndexFunc(running, func(r *router) bool { return r != leader })
				t.network.Block(simnet.Around(running[follower].id))
				running[follower].process.Kill()
				running = slices.Delete(running, follower, follower+1)
			}
			manager.must("DELETE", "topic", "orders", nil)
			time.Sleep(c.pause)
			manager.mustCreate("queue", "orders", nil)
			for _, r := range running {
				r.publish("orders", r.id)
				r.consume("orders", []linkOption{withCapability("queue")}, r.id)
			}
			manager.await("queue", "orders", attributes{"msgDepth": 0})
		})
	}
}

// QUEUE 7.1: the deletion of a topic detaches its publishers and subscribers.
func TestDeletedTopicDetachesItsClients(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startStar(t)
		var links []*link
		for _, r := range append(n.others(), n.home) {
			s := r.connect(t)
			publisher := s.sender(named, "news")
			publisher.awaitCredit()
			links = append(links, publisher.link, s.receiver("news", durableSubscriber("all")).link)
		}
		n.home.agent(t).must("DELETE", "topic", "news", nil)
		for _, l := range links {
			if reason := l.awaitDetach(); !strings.Contains(reason, "deleted") {
				t.Errorf("the %s was detached with %q, want the deletion", l.role, reason)
			}
		}
	})
}

// QUEUE 7.9: a subscription that only a topic can provide is refused elsewhere.
func TestSubscriptionNeedsATopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		multicast := section("address", attributes{"prefix": "events", "distribution": "multicast"})
		home := interior(t, "A", queueSection("orders"), topicSection("news"), multicast)
		site := edge(t, "E", multicast).join(home)
		start(home, site)
		site.awaitOnline(home)
		for _, r := range []*router{home, site} {
			s := r.connect(t)
			for _, address := range []string{"orders", "unknown"} {
				t.expectError(s.receiver(address, durableSubscriber(address)).expectRefusal(), "subscription needs")
			}
			for _, address := range []string{"orders", "unknown", "events"} {
				t.expectError(s.receiver(address, sharedSubscriber(address, false)).expectRefusal(), "subscription needs")
			}
			s.receiver("news", sharedSubscriber("news", false)).expectAttached()
			shovel := s.receiver("unknown", func(a *amqp.Attach) { a.Source.Durable = amqp.Some[uint32](2) })
			shovel.expectAttached()
			if shovel.answer.Source.Durable.V != 0 {
				t.Errorf("router %s promises durability at an ordinary address", r.id)
			}
		}
	})
}

// QUEUE 7.1, 7.3: a confirmed subscription gets every later message, however many brokers have the topic.
func TestSubscriptionWhileOneBrokerOfATopicIsDown(t *testing.T) {
	t.Parallel()
	for down, name := range []string{"primary", "secondary"} {
		simulated(t, name, func(t *simulation) {
			hub := interior(t, "H")
			hosts := []*router{
				interior(t, "A", storeSection(t), topicSection("news")).join(hub), interior(t, "B", storeSection(t), topicSection("news")).join(hub),
			}
			start(hub)
			for _, r := range hosts {
				start(r)
				hub.awaitOnline(r)
			}
			hosts[down].process.Kill()
			time.Sleep(10 * time.Second)
			l := dialAs(t, hub.clients, "archive").session().requestReceiver("news", durableSubscriber("news"))
			if l.within(20*time.Second, l.isAnswered) {
				t.Fatal("a new durable subscription was answered while a broker of its topic was offline")
			}
			start(hosts[down])
			l.await("the peer's attach", l.isAnswered)
			l.expectAttached()
			l.conn.close()
			hosts[0].publish("news", "A")
			hosts[1].publish("news", "B")
			hub.expectArchived("news", "A", "B")
		})
	}
}

// QUEUE 7.1: every router has the topic in memory. One that restarts accepts no publish that a connected subscriber misses.
func TestRestartedTopicShardLosesNoPublish(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*simulation, process){
		"stopped": func(t *simulation, p process) { p.Terminate(t) },
		"killed":  func(_ *simulation, p process) { p.Kill() },
	} {
		simulated(t, name, func(t *simulation) {
			a := interior(t, "A", topicSection("news"))
			b := interior(t, "B", topicSection("news")).join(a)
			c := interior(t, "C", topicSection("news")).join(a, b)
			start(a, b, c)
			b.awaitOnline(a, c)
			screen := b.connect(t).receiver("news", durableSubscriber("screen"))
			screen.acceptAll()
			stop(t, a.process)
			time.Sleep(3 * time.Second)
			start(a)
			publisher := a.connect(t).sender(named, "news")
			for _, m := range numbered(40) {
				publisher.putWithRetry(m)
				time.Sleep(200 * time.Millisecond)
			}
			screen.check(screen.unread(), numbers(0, 40))
		})
	}
}

// QUEUE 4.3: a consumer that is attached when its queue ends receives from the ordinary address, and from the next queue of the name.
func TestConsumerOfAQueueThatEnds(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ forgotten, atHome bool }{"deleted": {}, "deleted, at its router": {atHome: true}, "forgotten": {forgotten: true}} {
		simulated(t, name, func(t *simulation) {
			n := startStar(t)
			consumer := map[bool]*router{false: n.site, true: n.home}[c.atHome].connect(t).receiver("orders")
			consumer.acceptAll()
			if c.forgotten {
				n.home.process.Kill()
				time.Sleep(5 * time.Second)
				n.hub.agent(t).must("FORGET", "knownBroker", "A:broker", nil)
			} else {
				n.home.agent(t).must("DELETE", "queue", "orders", nil)
			}
			n.hub.awaitAbsence("nameStatus", "orders")
			n.hub.publish("orders", "direct")
			consumer.expect("direct")

			manager := n.spoke.agent(t)
			manager.mustCreate("queue", "orders", nil)
			n.hub.publish("orders", "queued")
			consumer.expect("queued")
			manager.await("queue", "orders", attributes{"msgTotalEnqueues": 1})
		})
	}
}

// QUEUE 4.3: the clients of a deleted queue do not make a multicast address balanced.
func TestDeletedQueueLeavesAMulticastAddress(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		multicast := section("address", attributes{"prefix": "feed", "distribution": "multicast"})
		home := interior(t, "A", storeSection(t), multicast, queueSection("feed.eu"))
		access := interior(t, "B", multicast).join(home)
		start(home, access)
		access.awaitOnline(home)
		var links []*link
		for _, r := range []*router{home, access} {
			s := r.connect(t)
			links = append(links, s.receiver("feed.eu").link, s.sender(named, "feed.eu").link)
		}
		access.agent(t).await("router.address", "M1feed.eu", nil)
		home.agent(t).must("DELETE", "queue", "feed.eu", nil)
		for _, l := range links {
			if reason := l.awaitDetach(); !strings.Contains(reason, "deleted") {
				t.Errorf("the %s was detached with %q, want the deletion", l.role, reason)
			}
		}
		access.awaitAbsence("router.address", "M1feed.eu")
		consumers := []*receiver{access.connect(t).receiver("feed.eu"), access.connect(t).receiver("feed.eu")}
		for _, l := range consumers {
			l.acceptAll()
		}
		access.publish("feed.eu", "1", "2")
		for _, l := range consumers {
			l.expect("1", "2")
		}
	})
}

// QUEUE 2.11
func TestBrokeredAppliesToAttachedLinks(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := interior(t, "B")
		start(r)
		s := r.connect(t)
		consumer, producer := s.receiver("orders"), s.sender(named, "orders")
		consumer.acceptAll()
		producer.put(text("direct"))
		consumer.expect("direct")
		r.agent(t).mustCreate("router.config.address", "orders", attributes{"prefix": "orders", "brokered": true})
		time.Sleep(time.Second)
		r.expectWaiting("orders")
		producer.expectNoCredit()
	})
}
