package directory

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// A star is a hub with three neighbours. Only home has a broker, which has the queue "orders" and the topic "news".
type star struct{ hub, home, spoke, site *Router }

// startStar starts a star whose topic has a durable subscription.
func startStar(t *Simulation) star {
	hub := Interior(t, "H")
	n := star{
		hub, Interior(t, "A", StoreSection(t), QueueSection("orders"), TopicSection("news")).Join(hub),
		Interior(t, "B").Join(hub), Edge(t, "E").Join(hub),
	}
	Start(hub, n.home, n.spoke, n.site)
	for _, r := range n.others() {
		r.AwaitOnline(n.home)
	}
	n.home.Archive("news")
	return n
}

func (n star) others() []*Router { return []*Router{n.hub, n.spoke, n.site} }

// QUEUE 2.5, 2.11: no outage or restart turns a topic into an ordinary address.
func TestRoutersRememberATopic(t *testing.T) {
	t.Parallel()
	outages := map[string]func(*Simulation, star) (end func()){
		"the broker is down for 15 minutes": func(_ *Simulation, n star) func() {
			n.home.Process.Kill()
			time.Sleep(15 * time.Minute)
			return func() { Start(n.home) }
		},
		"two outages in quick succession": func(t *Simulation, n star) func() {
			heal := t.CutOff(n.hub)
			time.Sleep(7 * time.Second)
			heal()
			n.site.AwaitOnline(n.home)
			heal = t.CutOff(n.hub)
			time.Sleep(7 * time.Second)
			return heal
		},
		"all routers crash, and the broker returns last": func(_ *Simulation, n star) func() {
			for _, r := range append(n.others(), n.home) {
				r.Process.Kill()
			}
			Start(n.others()...)
			return func() { Start(n.home) }
		},
		"routers restart without their files while the broker is down": func(t *Simulation, n star) func() {
			n.home.Process.Kill()
			for _, r := range []*Router{n.spoke, n.site} {
				r.Process.Terminate(t)
				if err := os.Remove(r.StateFile()); err != nil {
					t.Fatal(err)
				}
				Start(r)
			}
			return func() { Start(n.home) }
		},
	}
	for name, outage := range outages {
		Simulated(t, name, func(t *Simulation) {
			n := startStar(t)
			end := outage(t, n)
			for _, r := range n.others() {
				r.ExpectWaiting("news")
			}
			end()
			for _, r := range n.others() {
				r.Publish("news", r.ID)
			}
			n.site.ExpectArchived("news", "H", "B", "E")
		})
	}
}

// QUEUE 2.5: a long outage is not a deletion.
func TestClientsStayAttachedThroughALongOutage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		s := n.site.Connect(t)
		screen, chooser := s.Receiver("news", Subscriber), s.Receiver("orders", WithSelector("n = 1"))
		publisher := s.Sender(Named, "news")
		publisher.AwaitCredit()
		n.home.Process.Kill()
		time.Sleep(12 * time.Minute)
		Start(n.home)
		n.home.Agent(t).AwaitSubscriptions("news", Attributes{"consumerCount": 1})
		screen.Grant(1)
		publisher.Put(Durable("later"))
		screen.Expect("later")
		s.Sender(Named, "orders").Put(Numbered(2)...)
		chooser.Fetch("1")
		n.site.ExpectArchived("news", "later")
	})
}

// QUEUE 2.11: clients that reconnect to a hub before the broker's router does miss no subscription.
func TestRestartOfAHubLosesNoPublish(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		for _, pause := range []time.Duration{time.Second, 3 * time.Second} {
			n.hub.Process.Terminate(t)
			time.Sleep(pause)
			Start(n.hub)
			n.hub.Connect(t).RequestReceiver("news")
			n.hub.Publish("news", pause.String())
		}
		n.home.ExpectArchived("news", "1s", "3s")
	})
}

// QUEUE 2.11: the first broker to report after a power cycle does not make another broker's topic an ordinary address.
func TestTopicOfASlowBrokerIsNotBypassed(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		hub.Settings = Attributes{"joinWaitSeconds": 600}
		quick := Interior(t, "A", StoreSection(t), QueueSection("jobs")).Join(hub)
		slow := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(hub)
		Start(hub, quick, slow)
		hub.AwaitOnline(quick, slow)
		hub.Archive("news")
		for _, r := range []*Router{hub, quick, slow} {
			r.Process.Kill()
		}
		Start(hub, quick)
		hub.ExpectWaiting("news")
		Start(slow)
		hub.Publish("news", "later")
		hub.ExpectArchived("news", "later")
	})
}

// QUEUE 2.5: FORGET at any router cancels an offline broker's names everywhere, until the broker returns.
func TestForgetBroker(t *testing.T) {
	t.Parallel()
	for i, place := range []string{"hub", "spoke", "edge"} {
		Simulated(t, place, func(t *Simulation) {
			n := startStar(t)
			manager := n.others()[i].Agent(t)
			_, err := manager.Call("FORGET", "knownBroker", "A:broker", nil)
			t.ExpectError(err, "it is online")
			_, err = manager.Call("FORGET", "knownBroker", "X:broker", nil)
			t.ExpectError(err, "knows no broker")

			n.home.Process.Kill()
			manager.Await("knownBroker", "A:broker", Attributes{"online": false, "awaitedCount": 2})
			manager.Must("FORGET", "knownBroker", "A:broker", nil)
			time.Sleep(10 * time.Second)
			n.spoke.Process.Kill()
			Start(n.spoke)
			for _, r := range n.others() {
				r.ExpectOrdinary("news")
			}

			Start(n.home)
			for _, r := range n.others() {
				r.AwaitOnline(n.home)
				r.Publish("news", r.ID)
			}
			n.home.ExpectArchived("news", "H", "B", "E")
		})
	}
}

// QUEUE 2.2: a new store does not erase the names of the store that the host had before.
func TestEmptyStoreUnderTheOldHostName(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		n.home.Agent(t).MustCreate("topic", "alerts", nil)
		n.home.Process.Terminate(t)
		if err := os.RemoveAll(n.home.Process.(*SimProcess).Data); err != nil {
			t.Fatal(err)
		}
		Start(n.home)
		n.site.Publish("orders", "the new store has this queue")
		time.Sleep(3 * time.Minute)
		n.site.ExpectWaiting("alerts")
		n.home.ExpectWaiting("alerts")
		n.spoke.Agent(t).Must("FORGET", "knownBroker", "A:broker", nil)
		time.Sleep(time.Second)
		n.site.ExpectOrdinary("alerts")
		n.site.ExpectQueued("orders", "the new store has this queue")
	})
}

// QUEUE 2.5: only the names of a broker in memory expire.
func TestInMemoryBrokerExpiresAfterADay(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		volatile := Edge(t, "E", MemoryQueueSection("scratch")).Join(hub)
		stored := Edge(t, "F", StoreSection(t), QueueSection("orders")).Join(hub)
		Start(hub, volatile, stored)
		hub.AwaitOnline(volatile, stored)
		volatile.Process.Kill()
		stored.Process.Kill()
		time.Sleep(23 * time.Hour)
		hub.ExpectWaiting("scratch")
		time.Sleep(62 * time.Minute)
		hub.ExpectOrdinary("scratch")
		hub.ExpectWaiting("orders")
		Start(volatile)
		hub.AwaitOnline(volatile)
		hub.Publish("scratch", "stored")
		hub.ExpectQueued("scratch", "stored")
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
		Simulated(t, name, func(t *Simulation) {
			n := startStar(t)
			n.spoke.Process.Terminate(t)
			if err := c.spoil(n.spoke.StateFile()); err != nil {
				t.Fatal(err)
			}
			Start(n.spoke)
			n.spoke.AwaitLog(c.warning)
			n.spoke.Publish("news", "first")
			n.spoke.ExpectArchived("news", "first")

			if name == "unwritable" {
				if err := os.Remove(filepath.Dir(n.spoke.StateFile())); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(time.Minute) // The router writes a good file without a further change.
			n.hub.Process.Kill()
			n.spoke.Process.Kill()
			Start(n.spoke)
			n.spoke.ExpectWaiting("news")
		})
	}
}

func TestNetworkWithoutABrokerWritesNoFile(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		all := []*Router{hub, Interior(t, "B").Join(hub), Edge(t, "E").Join(hub)}
		Start(all...)
		time.Sleep(2 * time.Minute)
		for _, r := range all {
			r.ExpectOrdinary("direct." + r.ID)
			r.Process.Terminate(t)
		}
		if files, err := os.ReadDir(t.Scratch); err != nil || len(files) > 0 {
			t.Errorf("the state directories have %v (error %v), want nothing", files, err)
		}
	})
}

// QUEUE 2.11: with brokered, a router that has never been connected makes clients wait for a broker.
func TestBrokeredAddressWaitsForABroker(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"interior", "edge"} {
		Simulated(t, mode, func(t *Simulation) {
			home := Interior(t, "A", StoreSection(t), TopicSection("news"))
			access := NewRouter(t, "B", mode, []string{Section("address", Attributes{"prefix": "news", "brokered": "yes"})}).Join(home)
			Start(access)
			early := access.Connect(t).RequestReceiver("news", DurableSubscriber("early"))
			access.ExpectWaiting("news")
			access.ExpectOrdinary("other")
			if early.Within(20*time.Second, early.IsAnswered) {
				t.Fatal("a subscription was answered without a broker")
			}
			Start(home)
			early.Await("the peer's attach", early.IsAnswered)
			home.Publish("news", "first")
			early.Expect("first")
		})
	}
}

// QUEUE 2.8: when CREATE has returned, a subscription at any router is real.
func TestCreateWaitsForAllRouters(t *testing.T) {
	t.Parallel()
	Simulate(t, 40*time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		manager := n.home.Agent(t)
		t.Network.Delay(simnet.Between("H", "B"), 300*time.Millisecond)
		t.Network.Delay(simnet.Between("H", "E"), 300*time.Millisecond)
		for _, r := range n.others() {
			topic, s := "new."+r.ID, DialAs(t, r.Clients, "archive").Session()
			manager.MustCreate("topic", topic, nil)
			s.Receiver(topic, DurableSubscriber(topic)).ExpectAttached()
			s.Conn.Close()
			n.home.Publish(topic, "first")
			n.home.ExpectArchived(topic, "first")
		}
	})
}

// QUEUE 2.8: behind a silent connection, CREATE succeeds with a warning.
func TestCreateWarnsAboutASilentRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		manager := n.home.Agent(t)
		end := t.Network.Block(simnet.Between("H", "E"))
		began := time.Now()
		reply, err := manager.Create("queue", "jobs", nil)
		if _, warned := reply.Get("warning"); err != nil || !warned || time.Since(began).Round(time.Second) != 3*time.Second {
			t.Fatalf("after %v: reply %v, error %v; want a warning after 3s", time.Since(began), reply, err)
		}
		end()
		manager.MustCreate("queue", "tasks", nil)
		n.site.Publish("jobs", "first")
		n.spoke.ExpectQueued("jobs", "first")
	})
}

// QUEUE 2.4: a long list that arrives in parts does not make a waiting subscriber a queue's consumer.
func TestSubscribersThatWaitForALongListBecomeDurable(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		const topics = 30
		hub := Interior(t, "H", StoreSection(t))
		for i := range 1000 {
			name := fmt.Sprintf("department-%04d.invoices.incoming.european-region", i)
			hub.Sections = append(hub.Sections, Section("queue", Attributes{"name": name, "durable": "no"}))
		}
		site := Edge(t, "E", Section("address", Attributes{"prefix": "news", "waypoint": "yes"})).Join(hub)
		Start(site)
		s := site.Connect(t)
		for i := range topics {
			hub.Sections = append(hub.Sections, TopicSection(fmt.Sprint("news.", i)))
			s.RequestReceiver(fmt.Sprint("news.", i), DurableSubscriber(fmt.Sprint(i)))
		}
		Start(hub)
		site.AwaitOnline(hub)
		time.Sleep(5 * time.Second)
		stored := 0
		for _, row := range hub.Query(t, "subscription", "durable") {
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
	Simulate(t, time.Millisecond, func(t *Simulation) {
		site := Edge(t, "E", Section("address", Attributes{"prefix": "news", "waypoint": "yes"})).Join(Interior(t, "H"))
		Start(site)
		l := site.Connect(t).Receiver("news", DurableSubscriber("all"))
		if l.Answer.Source.Durable.V != 0 {
			t.Error("the answer promises durability")
		}
		l.Detach()
		if err := l.PeerDetach.Error; err == nil || err.Condition != amqp.Symbol("qd:queue-unavailable") {
			t.Errorf("the unsubscribe was answered with the error %v, want qd:queue-unavailable", err)
		}
	})
}

// QUEUE 2.11: an edge router does not pass on what it has learned elsewhere, so a hub without a state file waits for the broker's router.
func TestInformedEdgeDoesNotEndTheWaitOfANewHub(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]int{"default": 0, "joinWaitSeconds": 60} {
		Simulated(t, name, func(t *Simulation) {
			n := startStar(t)
			n.hub.Process.Terminate(t)
			n.spoke.Process.Terminate(t)
			if err := os.Remove(n.hub.StateFile()); err != nil {
				t.Fatal(err)
			}
			n.hub.Settings = Attributes{"id": "new-hub"}
			if wait > 0 {
				n.hub.Settings["joinWaitSeconds"] = wait
			}
			end := t.Network.Block(simnet.Between("H", "A"))
			Start(n.hub)
			time.Sleep(time.Duration(6+wait/3) * time.Second)
			time.AfterFunc(time.Second, end)
			n.hub.Connect(t).RequestReceiver("news")
			n.hub.Publish("news", "first")
			n.home.ExpectArchived("news", "first")
		})
	}
}

// QUEUE 2.5: the list that a broker had under its router's former id keeps no name that the broker deletes.
func TestRenamedRouterLeavesNoNames(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startStar(t)
		n.home.Process.Terminate(t)
		n.home.Settings = Attributes{"id": "renamed"}
		Start(n.home)
		n.site.Publish("news", "first")
		n.home.Agent(t).Must("DELETE", "topic", "news", Attributes{"ifEmpty": false})
		time.Sleep(time.Second)
		for _, r := range n.others() {
			r.ExpectOrdinary("news")
		}
	})
}

// QUEUE 2.11: a router without a fixed id does not wait for its former self, which an edge router remembers.
func TestRenamedHubAdmitsClientsAtOnce(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", StoreSection(t), QueueSection("orders"))
		site := Edge(t, "E").Join(hub)
		Start(hub, site)
		site.Publish("orders", "first")
		hub.Process.Terminate(t)
		hub.Settings = Attributes{"id": "renamed"}
		Start(hub)
		time.Sleep(6 * time.Second)
		began := time.Now()
		hub.Publish("orders", "second")
		if took := time.Since(began); took > time.Second {
			t.Errorf("a client has waited for %v", took)
		}
	})
}
