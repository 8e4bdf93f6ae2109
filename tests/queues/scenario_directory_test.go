package queues

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// A star is a hub with three neighbours. Only home has a broker, which has the queue "orders" and the topic "news".
type star struct{ hub, home, spoke, site *router }

// startStar starts a star whose topic has a durable subscription.
func startStar(t *simulation) star {
	hub := interior(t, "H")
	n := star{
		hub, interior(t, "A", storeSection(t), queueSection("orders"), topicSection("news")).join(hub),
		interior(t, "B").join(hub), edge(t, "E").join(hub),
	}
	start(hub, n.home, n.spoke, n.site)
	for _, r := range n.others() {
		r.awaitOnline(n.home)
	}
	n.home.archive("news")
	return n
}

func (n star) others() []*router { return []*router{n.hub, n.spoke, n.site} }

// stateFile returns the path of a simulated router's state file.
func (r *router) stateFile() string {
	path, _ := r.process.(*simProcess).StateFile()
	return path
}

// QUEUE 2.5, 2.11: no outage or restart turns a topic into an ordinary address.
func TestRoutersRememberATopic(t *testing.T) {
	t.Parallel()
	outages := map[string]func(*simulation, star) (end func()){
		"the broker is down for 15 minutes": func(_ *simulation, n star) func() {
			n.home.process.Kill()
			time.Sleep(15 * time.Minute)
			return func() { start(n.home) }
		},
		"two outages in quick succession": func(t *simulation, n star) func() {
			heal := t.cutOff(n.hub)
			time.Sleep(7 * time.Second)
			heal()
			n.site.awaitOnline(n.home)
			heal = t.cutOff(n.hub)
			time.Sleep(7 * time.Second)
			return heal
		},
		"all routers crash, and the broker returns last": func(_ *simulation, n star) func() {
			for _, r := range append(n.others(), n.home) {
				r.process.Kill()
			}
			start(n.others()...)
			return func() { start(n.home) }
		},
		"routers restart without their files while the broker is down": func(t *simulation, n star) func() {
			n.home.process.Kill()
			for _, r := range []*router{n.spoke, n.site} {
				r.process.Terminate(t)
				if err := os.Remove(r.stateFile()); err != nil {
					t.Fatal(err)
				}
				start(r)
			}
			return func() { start(n.home) }
		},
	}
	for name, outage := range outages {
		simulated(t, name, func(t *simulation) {
			n := startStar(t)
			end := outage(t, n)
			for _, r := range n.others() {
				r.expectWaiting("news")
			}
			end()
			for _, r := range n.others() {
				r.publish("news", r.id)
			}
			n.site.expectArchived("news", "H", "B", "E")
		})
	}
}

// QUEUE 2.5: a long outage is not a deletion.
func TestClientsStayAttachedThroughALongOutage(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startStar(t)
		s := n.site.connect(t)
		screen, chooser := s.receiver("news", subscriber), s.receiver("orders", withSelector("n = 1"))
		publisher := s.sender(named, "news")
		publisher.awaitCredit()
		n.home.process.Kill()
		time.Sleep(12 * time.Minute)
		start(n.home)
		n.home.agent(t).awaitSubscriptions("news", attributes{"consumerCount": 1})
		screen.grant(1)
		publisher.put(durable("later"))
		screen.expect("later")
		s.sender(named, "orders").put(numbered(2)...)
		chooser.fetch("1")
		n.site.expectArchived("news", "later")
	})
}

// QUEUE 2.11: clients that reconnect to a hub before the broker's router does miss no subscription.
func TestRestartOfAHubLosesNoPublish(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startStar(t)
		for _, pause := range []time.Duration{time.Second, 3 * time.Second} {
			n.hub.process.Terminate(t)
			time.Sleep(pause)
			start(n.hub)
			n.hub.connect(t).requestReceiver("news")
			n.hub.publish("news", pause.String())
		}
		n.home.expectArchived("news", "1s", "3s")
	})
}

// QUEUE 2.11: the first broker to report after a power cycle does not make another broker's topic an ordinary address.
func TestTopicOfASlowBrokerIsNotBypassed(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		hub.settings = attributes{"joinWaitSeconds": 600}
		quick := interior(t, "A", storeSection(t), queueSection("jobs")).join(hub)
		slow := interior(t, "B", storeSection(t), topicSection("news")).join(hub)
		start(hub, quick, slow)
		hub.awaitOnline(quick, slow)
		hub.archive("news")
		for _, r := range []*router{hub, quick, slow} {
			r.process.Kill()
		}
		start(hub, quick)
		hub.expectWaiting("news")
		start(slow)
		hub.publish("news", "later")
		hub.expectArchived("news", "later")
	})
}

// QUEUE 2.5: FORGET at any router cancels an offline broker's names everywhere, until the broker returns.
func TestForgetBroker(t *testing.T) {
	t.Parallel()
	for i, place := range []string{"hub", "spoke", "edge"} {
		simulated(t, place, func(t *simulation) {
			n := startStar(t)
			manager := n.others()[i].agent(t)
			_, err := manager.call("FORGET", "knownBroker", "A:broker", nil)
			t.expectError(err, "it is online")
			_, err = manager.call("FORGET", "knownBroker", "X:broker", nil)
			t.expectError(err, "knows no broker")

			n.home.process.Kill()
			manager.await("knownBroker", "A:broker", attributes{"online": false, "awaitedCount": 2})
			manager.must("FORGET", "knownBroker", "A:broker", nil)
			time.Sleep(10 * time.Second)
			n.spoke.process.Kill()
			start(n.spoke)
			for _, r := range n.others() {
				r.expectOrdinary("news")
			}

			start(n.home)
			for _, r := range n.others() {
				r.awaitOnline(n.home)
				r.publish("news", r.id)
			}
			n.home.expectArchived("news", "H", "B", "E")
		})
	}
}

// QUEUE 2.2: a new store does not erase the names of the store that the host had before.
func TestEmptyStoreUnderTheOldHostName(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startStar(t)
		n.home.agent(t).mustCreate("topic", "alerts", nil)
		n.home.process.Terminate(t)
		if err := os.RemoveAll(n.home.process.(*simProcess).data); err != nil {
			t.Fatal(err)
		}
		start(n.home)
		n.site.publish("orders", "the new store has this queue")
		time.Sleep(3 * time.Minute)
		n.site.expectWaiting("alerts")
		n.home.expectWaiting("alerts")
		n.spoke.agent(t).must("FORGET", "knownBroker", "A:broker", nil)
		time.Sleep(time.Second)
		n.site.expectOrdinary("alerts")
		n.site.expectQueued("orders", "the new store has this queue")
	})
}

// QUEUE 2.5: only the names of a broker in memory expire.
func TestInMemoryBrokerExpiresAfterADay(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		volatile := edge(t, "E", queueSection("scratch")).join(hub)
		stored := edge(t, "F", storeSection(t), queueSection("orders")).join(hub)
		start(hub, volatile, stored)
		hub.awaitOnline(volatile, stored)
		volatile.process.Kill()
		stored.process.Kill()
		time.Sleep(23 * time.Hour)
		hub.expectWaiting("scratch")
		time.Sleep(62 * time.Minute)
		hub.expectOrdinary("scratch")
		hub.expectWaiting("orders")
		start(volatile)
		hub.awaitOnline(volatile)
		hub.publish("scratch", "stored")
		hub.expectQueued("scratch", "stored")
	})
}

// QUEUE 2.11: the state file is a cache, so a problem with it only causes a warning.
func TestProblemWithTheStateFile(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		spoil   func(path string) error
		warning string
	}{
		"damaged": {func(path string) error { return os.Truncate(path, 40) }, "is ignored: its checksum is wrong"},
		"empty":   {func(path string) error { return os.Truncate(path, 0) }, "is ignored: it is not a state file"},
		"unwritable": {func(path string) error {
			if err := os.RemoveAll(filepath.Dir(path)); err != nil {
				return err
			}
			return os.WriteFile(filepath.Dir(path), nil, 0o600) // Permissions would not stop root.
		}, "will not remember the network's queues and topics after a restart"},
	} {
		simulated(t, name, func(t *simulation) {
			n := startStar(t)
			n.spoke.process.Terminate(t)
			if err := c.spoil(n.spoke.stateFile()); err != nil {
				t.Fatal(err)
			}
			start(n.spoke)
			n.spoke.awaitLog(c.warning)
			n.spoke.publish("news", "first")
			n.spoke.expectArchived("news", "first")

			if name == "unwritable" {
				if err := os.Remove(filepath.Dir(n.spoke.stateFile())); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Minute) // The router writes a good file without a further change.
			n.hub.process.Kill()
			n.spoke.process.Kill()
			start(n.spoke)
			n.spoke.expectWaiting("news")
		})
	}
}

func TestNetworkWithoutABrokerWritesNoFile(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		all := []*router{hub, interior(t, "B").join(hub), edge(t, "E").join(hub)}
		start(all...)
		time.Sleep(2 * time.Minute)
		for _, r := range all {
			r.expectOrdinary("direct." + r.id)
			r.process.Terminate(t)
		}
		if files, err := os.ReadDir(t.scratch); err != nil || len(files) > 0 {
			t.Errorf("the state directories have %v (error %v), want nothing", files, err)
		}
	})
}

// QUEUE 2.11: with brokered, a router that has never been connected makes clients wait for a broker.
func TestBrokeredAddressWaitsForABroker(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"interior", "edge"} {
		simulated(t, mode, func(t *simulation) {
			home := interior(t, "A", storeSection(t), topicSection("news"))
			access := newRouter(t, "B", mode, []string{section("address", attributes{"prefix": "news", "brokered": "yes"})}).join(home)
			start(access)
			early := access.connect(t).requestReceiver("news", durableSubscriber("early"))
			access.expectWaiting("news")
			access.expectOrdinary("other")
			if early.within(20*time.Second, early.isAnswered) {
				t.Fatal("a subscription was answered without a broker")
			}
			start(home)
			early.await("the peer's attach", early.isAnswered)
			home.publish("news", "first")
			early.expect("first")
		})
	}
}

// QUEUE 2.8: when CREATE has returned, a subscription at any router is real.
func TestCreateWaitsForAllRouters(t *testing.T) {
	t.Parallel()
	simulate(t, 40*time.Millisecond, func(t *simulation) {
		n := startStar(t)
		manager := n.home.agent(t)
		t.network.Delay(simnet.Between("H", "B"), 300*time.Millisecond)
		t.network.Delay(simnet.Between("H", "E"), 300*time.Millisecond)
		for _, r := range n.others() {
			topic, s := "new."+r.id, dialAs(t, r.clients, "archive").session()
			manager.mustCreate("topic", topic, nil)
			s.receiver(topic, durableSubscriber(topic)).expectAttached()
			s.conn.close()
			n.home.publish(topic, "first")
			n.home.expectArchived(topic, "first")
		}
	})
}

// QUEUE 2.8: behind a silent connection, CREATE succeeds with a warning.
func TestCreateWarnsAboutASilentRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startStar(t)
		manager := n.home.agent(t)
		end := t.network.Block(simnet.Between("H", "E"))
		began := time.Now()
		reply, err := manager.create("queue", "jobs", nil)
		if _, warned := reply.Get("warning"); err != nil || !warned || time.Since(began).Round(time.Second) != 3*time.Second {
			t.Fatalf("after %v: reply %v, error %v; want a warning after 3s", time.Since(began), reply, err)
		}
		end()
		manager.mustCreate("queue", "tasks", nil)
		n.site.publish("jobs", "first")
		n.spoke.expectQueued("jobs", "first")
	})
}

// QUEUE 2.4: a long list that arrives in parts does not make a waiting subscriber a queue's consumer.
func TestSubscribersThatWaitForALongListBecomeDurable(t *testing.T) {
	t.Parallel()
	simulate(t, 20*time.Millisecond, func(t *simulation) {
		const topics = 30
		hub := interior(t, "H", storeSection(t))
		for i := range 1000 {
			name := fmt.Sprintf("department-%04d.invoices.incoming.european-region", i)
			hub.sections = append(hub.sections, section("queue", attributes{"name": name, "durable": "no"}))
		}
		site := edge(t, "E", section("address", attributes{"prefix": "news", "waypoint": "yes"})).join(hub)
		start(site)
		s := site.connect(t)
		for i := range topics {
			hub.sections = append(hub.sections, topicSection(fmt.Sprint("news.", i)))
			s.requestReceiver(fmt.Sprint("news.", i), durableSubscriber(fmt.Sprint(i)))
		}
		start(hub)
		site.awaitOnline(hub)
		time.Sleep(5 * time.Second)
		stored := 0
		for _, row := range hub.query(t, "subscription", "durable") {
			if row["durable"] == true {
				stored++
			}
		}
		if stored != topics {
			t.Errorf("%d of %d subscribers have a durable subscription", stored, topics)
		}
	})
}

// QUEUE 7.5, 7.9: only a broker confirms an unsubscribe.
func TestUnsubscribeFailsAtARouterThatWasNeverConnected(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		site := edge(t, "E", section("address", attributes{"prefix": "news", "waypoint": "yes"})).join(interior(t, "H"))
		start(site)
		l := site.connect(t).receiver("news", durableSubscriber("all"))
		if l.answer.Source.Durable.V != 0 {
			t.Error("the answer promises durability")
		}
		l.detach()
		if err := l.peerDetach.Error; err == nil || err.Condition != amqp.Symbol("qd:queue-unavailable") {
			t.Errorf("the unsubscribe was answered with the error %v, want qd:queue-unavailable", err)
		}
	})
}

// QUEUE 2.11: an edge router does not pass on what it has learned elsewhere, so a hub without a state file waits for the broker's router.
func TestInformedEdgeDoesNotEndTheWaitOfANewHub(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]int{"default": 0, "joinWaitSeconds": 60} {
		simulated(t, name, func(t *simulation) {
			n := startStar(t)
			n.hub.process.Terminate(t)
			n.spoke.process.Terminate(t)
			if err := os.Remove(n.hub.stateFile()); err != nil {
				t.Fatal(err)
			}
			n.hub.settings = attributes{"id": "new-hub"}
			if wait > 0 {
				n.hub.settings["joinWaitSeconds"] = wait
			}
			end := t.network.Block(simnet.Between("H", "A"))
			start(n.hub)
			time.Sleep(time.Duration(6+wait/3) * time.Second)
			time.AfterFunc(time.Second, end)
			n.hub.connect(t).requestReceiver("news")
			n.hub.publish("news", "first")
			n.home.expectArchived("news", "first")
		})
	}
}

// QUEUE 2.5: the list that a broker had under its router's former id keeps no name that the broker deletes.
func TestRenamedRouterLeavesNoNames(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		n := startStar(t)
		n.home.process.Terminate(t)
		n.home.settings = attributes{"id": "renamed"}
		start(n.home)
		n.site.publish("news", "first")
		n.home.agent(t).must("DELETE", "topic", "news", nil)
		time.Sleep(time.Second)
		for _, r := range n.others() {
			r.expectOrdinary("news")
		}
	})
}

// QUEUE 2.11: a router without a fixed id does not wait for its former self, which an edge router remembers.
func TestRenamedHubAdmitsClientsAtOnce(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H", storeSection(t), queueSection("orders"))
		site := edge(t, "E").join(hub)
		start(hub, site)
		site.publish("orders", "first")
		hub.process.Terminate(t)
		hub.settings = attributes{"id": "renamed"}
		start(hub)
		time.Sleep(6 * time.Second)
		began := time.Now()
		hub.publish("orders", "second")
		if took := time.Since(began); took > time.Second {
			t.Errorf("a client has waited for %v", took)
		}
	})
}
