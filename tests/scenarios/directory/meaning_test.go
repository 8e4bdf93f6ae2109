package directory

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 4.2: a consumer at a router that does not know an offline queue draws no messages from the routers that know it.
func TestStrayConsumerDoesNotBypassAQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", Section("address", Attributes{"prefix": "orders", "waypoint": "yes"}))
		home, spoke := Interior(t, "A", StoreSection(t), QueueSection("orders")).Join(hub), Interior(t, "B").Join(hub)
		Start(hub, home)
		hub.AwaitOnline(home)
		s := hub.Connect(t)
		producer, chooser := s.Sender(Named, "orders"), s.Receiver("orders", WithSelector("n = 1"))
		producer.Put(Durable("first"))
		home.Process.Kill()
		heal := t.CutOff(spoke)
		Start(spoke)
		worker := spoke.Connect(t).RequestReceiver("orders")
		time.Sleep(time.Second)
		heal()
		time.Sleep(20 * time.Second)
		producer.ExpectNoCredit()

		Start(home)
		worker.Expect("first")
		worker.Detach()
		producer.Put(Numbered(2)...)
		chooser.Fetch("1")
	})
}

// QUEUE 2.6: CREATE refuses to give a name a second meaning, unless it is forced.
func TestCreateRefusesASecondMeaning(t *testing.T) {
	t.Parallel()
	for conflict, c := range map[string]struct{ entityType, refusal string }{
		"kind":       {"topic", "cannot also be a topic"},
		"durability": {"queue", "force=true"},
	} {
		Simulated(t, conflict, func(t *Simulation) {
			n := startStar(t)
			attached := n.site.Connect(t).Sender(Named, "orders")
			attached.AwaitCredit()
			manager := n.spoke.Agent(t)
			for _, values := range []Attributes{nil, {"durable": false}} {
				_, err := manager.Create(c.entityType, "orders", values)
				t.ExpectError(err, c.refusal)
			}
			n.spoke.Publish("orders", "first")
			n.home.ExpectQueued("orders", "first")
			n.home.ExpectQueued("orders")

			manager.MustCreate(c.entityType, "orders", Attributes{"force": true, "durable": false})
			n.site.Agent(t).Await("nameConflict", "orders", Attributes{"conflict": conflict, "broker": "A:broker", "otherBroker": "B:broker"})
			if conflict == "kind" {
				s := n.site.Connect(t)
				for _, l := range []*Link{s.Receiver("orders").Link, s.Sender(Named, "orders").Link} {
					t.ExpectError(l.ExpectRefusal(), "is a queue at")
				}
				t.ExpectError(s.Sender(Anonymous, "orders").Send(Text("ambiguous")).ExpectOutcome(amqp.CodeRejected).Err, "is a queue at")
			}
			manager.Must("DELETE", c.entityType, "orders", nil)
			n.site.AwaitAbsence("nameConflict", "orders")
			attached.Put(Durable("second"))
			n.site.ExpectQueued("orders", "second")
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
		Simulated(t, name, func(t *Simulation) {
			cluster := NewCluster(t, []string{TopicSection("orders")})
			Start(cluster.Members...)
			leader := cluster.AwaitLeader()
			manager, running := leader.Agent(t), slices.Clone(cluster.Members)
			time.Sleep(3 * time.Second)
			if c.followerDies {
				follower := slices.IndexFunc(running, func(r *Router) bool { return r != leader })
				t.Network.Block(simnet.Around(running[follower].ID))
				running[follower].Process.Kill()
				running = slices.Delete(running, follower, follower+1)
			}
			manager.Must("DELETE", "topic", "orders", nil)
			time.Sleep(c.pause)
			manager.MustCreate("queue", "orders", nil)
			for _, r := range running {
				r.Publish("orders", r.ID)
				r.Consume("orders", []LinkOption{WithCapability("queue")}, r.ID)
			}
			manager.Await("queue", "orders", Attributes{"msgDepth": 0})
		})
	}
}

// QUEUE 7.1: the deletion of a topic detaches its publishers and subscribers.
func TestDeletedTopicDetachesItsClients(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		var links []*Link
		for _, r := range append(n.others(), n.home) {
			s := r.Connect(t)
			publisher := s.Sender(Named, "news")
			publisher.AwaitCredit()
			links = append(links, publisher.Link, s.Receiver("news", DurableSubscriber("all")).Link)
		}
		n.home.Agent(t).Must("DELETE", "topic", "news", nil)
		for _, l := range links {
			if reason := l.AwaitDetach(); !strings.Contains(reason, "deleted") {
				t.Errorf("the %s was detached with %q, want the deletion", l.Role, reason)
			}
		}
	})
}

// QUEUE 7.9: a subscription that only a topic can provide is refused elsewhere.
func TestSubscriptionNeedsATopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		multicast := Section("address", Attributes{"prefix": "events", "distribution": "multicast"})
		home := Interior(t, "A", QueueSection("orders"), TopicSection("news"), multicast)
		site := Edge(t, "E", multicast).Join(home)
		Start(home, site)
		site.AwaitOnline(home)
		for _, r := range []*Router{home, site} {
			s := r.Connect(t)
			for _, address := range []string{"orders", "unknown"} {
				t.ExpectError(s.Receiver(address, DurableSubscriber(address)).ExpectRefusal(), "subscription needs")
			}
			for _, address := range []string{"orders", "unknown", "events"} {
				t.ExpectError(s.Receiver(address, SharedSubscriber(address, false)).ExpectRefusal(), "subscription needs")
			}
			s.Receiver("news", SharedSubscriber("news", false)).ExpectAttached()
			shovel := s.Receiver("unknown", func(a *amqp.Attach) { a.Source.Durable = amqp.Some[uint32](2) })
			shovel.ExpectAttached()
			if shovel.Answer.Source.Durable.V != 0 {
				t.Errorf("router %s promises durability at an ordinary address", r.ID)
			}
		}
	})
}

// QUEUE 7.1, 7.3: a confirmed subscription gets every later message, however many brokers have the topic.
func TestSubscriptionWhileOneBrokerOfATopicIsDown(t *testing.T) {
	t.Parallel()
	for down, name := range []string{"primary", "secondary"} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "H")
			hosts := []*Router{
				Interior(t, "A", StoreSection(t), TopicSection("news")).Join(hub), Interior(t, "B", StoreSection(t), TopicSection("news")).Join(hub),
			}
			Start(hub)
			for _, r := range hosts {
				Start(r)
				hub.AwaitOnline(r)
			}
			hosts[down].Process.Kill()
			time.Sleep(10 * time.Second)
			l := DialAs(t, hub.Clients, "archive").Session().RequestReceiver("news", DurableSubscriber("news"))
			if l.Within(20*time.Second, l.IsAnswered) {
				t.Fatal("a new durable subscription was answered while a broker of its topic was offline")
			}
			Start(hosts[down])
			l.Await("the peer's attach", l.IsAnswered)
			l.ExpectAttached()
			l.Conn.Close()
			hosts[0].Publish("news", "A")
			hosts[1].Publish("news", "B")
			hub.ExpectArchived("news", "A", "B")
		})
	}
}

// QUEUE 7.1: every router has the topic in memory. One that restarts accepts no publish that a connected subscriber misses.
func TestRestartedTopicShardLosesNoPublish(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*Simulation, Process){
		"stopped": func(t *Simulation, p Process) { p.Terminate(t) },
		"killed":  func(_ *Simulation, p Process) { p.Kill() },
	} {
		Simulated(t, name, func(t *Simulation) {
			a := Interior(t, "A", TopicSection("news"))
			b := Interior(t, "B", TopicSection("news")).Join(a)
			c := Interior(t, "C", TopicSection("news")).Join(a, b)
			Start(a, b, c)
			b.AwaitOnline(a, c)
			screen := b.Connect(t).Receiver("news", DurableSubscriber("screen"))
			screen.AcceptAll()
			stop(t, a.Process)
			time.Sleep(3 * time.Second)
			Start(a)
			publisher := a.Connect(t).Sender(Named, "news")
			for _, m := range Numbered(40) {
				publisher.PutWithRetry(m)
				time.Sleep(200 * time.Millisecond)
			}
			screen.Check(screen.Unread(), Numbers(0, 40))
		})
	}
}

// QUEUE 4.3: a consumer that is attached when its queue ends receives from the ordinary address, and from the next queue of the name.
func TestConsumerOfAQueueThatEnds(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ forgotten, atHome bool }{"deleted": {}, "deleted, at its router": {atHome: true}, "forgotten": {forgotten: true}} {
		Simulated(t, name, func(t *Simulation) {
			n := startStar(t)
			consumer := map[bool]*Router{false: n.site, true: n.home}[c.atHome].Connect(t).Receiver("orders")
			consumer.AcceptAll()
			if c.forgotten {
				n.home.Process.Kill()
				time.Sleep(5 * time.Second)
				n.hub.Agent(t).Must("FORGET", "knownBroker", "A:broker", nil)
			} else {
				n.home.Agent(t).Must("DELETE", "queue", "orders", nil)
			}
			n.hub.AwaitAbsence("nameStatus", "orders")
			n.hub.Publish("orders", "direct")
			consumer.Expect("direct")

			manager := n.spoke.Agent(t)
			manager.MustCreate("queue", "orders", nil)
			n.hub.Publish("orders", "queued")
			consumer.Expect("queued")
			manager.Await("queue", "orders", Attributes{"msgTotalEnqueues": 1})
		})
	}
}

// QUEUE 4.3: the clients of a deleted queue do not make a multicast address balanced.
func TestDeletedQueueLeavesAMulticastAddress(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		multicast := Section("address", Attributes{"prefix": "feed", "distribution": "multicast"})
		home := Interior(t, "A", StoreSection(t), multicast, QueueSection("feed.eu"))
		access := Interior(t, "B", multicast).Join(home)
		Start(home, access)
		access.AwaitOnline(home)
		var links []*Link
		for _, r := range []*Router{home, access} {
			s := r.Connect(t)
			links = append(links, s.Receiver("feed.eu").Link, s.Sender(Named, "feed.eu").Link)
		}
		access.Agent(t).Await("router.address", "M1feed.eu", nil)
		home.Agent(t).Must("DELETE", "queue", "feed.eu", nil)
		for _, l := range links {
			if reason := l.AwaitDetach(); !strings.Contains(reason, "deleted") {
				t.Errorf("the %s was detached with %q, want the deletion", l.Role, reason)
			}
		}
		access.AwaitAbsence("router.address", "M1feed.eu")
		consumers := []*Receiver{access.Connect(t).Receiver("feed.eu"), access.Connect(t).Receiver("feed.eu")}
		for _, l := range consumers {
			l.AcceptAll()
		}
		access.Publish("feed.eu", "1", "2")
		for _, l := range consumers {
			l.Expect("1", "2")
		}
	})
}

// QUEUE 2.11
func TestBrokeredAppliesToAttachedLinks(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Interior(t, "B")
		Start(r)
		s := r.Connect(t)
		consumer, producer := s.Receiver("orders"), s.Sender(Named, "orders")
		consumer.AcceptAll()
		producer.Put(Text("direct"))
		consumer.Expect("direct")
		r.Agent(t).MustCreate("router.config.address", "orders", Attributes{"prefix": "orders", "brokered": true})
		time.Sleep(time.Second)
		r.ExpectWaiting("orders")
		producer.ExpectNoCredit()
	})
}
