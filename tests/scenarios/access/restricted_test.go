package access

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 2.10: a restricted edge router gets no messages of another queue, even with the id of the router that hosts it.
func TestRestrictedEdgeHostsOnlyItsOwnNames(t *testing.T) {
	t.Parallel()
	for name, id := range map[string]string{"with its own id": "E", "with the id of the host": "A"} {
		Simulated(t, name, func(t *Simulation) {
			hub, port := RestrictingHub(t)
			home := Interior(t, "A", QueueSection("payroll")).Join(hub)
			site := Edge(t, "E", QueueSection("payroll"), QueueSection("site/jobs"), QueueSection("elsewhere"))
			site.Settings = Attributes{"id": id}
			site.ConnectTo(port)
			Start(hub, home)
			hub.AwaitOnline(home)
			Start(site)
			time.Sleep(10 * time.Second)
			hub.Publish("payroll", Numbers(0, 10)...)
			home.Agent(t).Await("queue", "payroll", Attributes{"msgDepth": 10})
			hub.ExpectOrdinary("elsewhere")
			if id == "E" {
				home.Publish("site/jobs", "allowed")
				site.ExpectQueued("site/jobs", "allowed")
				site.Process.Kill()
				time.Sleep(time.Minute)
				home.ExpectWaiting("site/jobs")
			}
		})
	}
}

// QUEUE 2.10, 4.2: a restricted edge router changes nothing about another broker's queue.
func TestRestrictedEdgeCannotShareOrForget(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, QueueSection("payroll"))
		home := Interior(t, "A", StoreSection(t), QueueSection("orders")).Join(hub)
		site := Edge(t, "E", QueueSection("site/jobs"))
		site.ConnectTo(port)
		Start(hub, home, site)
		site.AwaitOnline(hub, home)
		s := hub.Connect(t)
		chooser := s.Receiver("payroll", WithSelector("n = 1"))
		site.Connect(t).RequestReceiver("payroll", func(a *amqp.Attach) { a.Source.Capabilities = Symbols("qd.waypoint") })
		time.Sleep(10 * time.Second)
		x := s.Controller().Declare()
		x.Post(s.Sender(Named, "payroll"), Numbered(2)...)
		x.Commit()
		chooser.Fetch("1")

		home.Process.Kill()
		manager := site.Agent(t)
		manager.Await("knownBroker", "A:broker", Attributes{"online": false})
		_, err := manager.Call("FORGET", "knownBroker", "A:broker", nil)
		t.ExpectError(err, "does not let this edge router forget")
		hub.ExpectWaiting("orders")
	})
}

// QUEUE 2.10: the broker of a restricted edge router is online again after an outage in which its names have not changed.
func TestRestrictedEdgeReconnects(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		site := Edge(t, "E", StoreSection(t), QueueSection("site/jobs"))
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		hub.Publish("site/jobs", "before")
		time.Sleep(10 * time.Second)
		heal := t.CutOff(site)
		time.Sleep(time.Second)
		heal()
		time.Sleep(time.Minute)
		hub.Publish("site/jobs", "after")
		site.ExpectQueued("site/jobs", "before", "after")
	})
}

// stateRecords connects to an edge listener as an edge router without lists, and sends records.
func stateRecords(t *Simulation, port int, id string, records ...string) *Conn {
	c, added := DialAs(t, port, id), amqp.List{}
	for _, rec := range records {
		added = append(added, "$queues/"+rec)
	}
	c.Session().Sender(Named, "_$qd.addr_lookup").Put(&amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some("none"), CorrelationID: "1"},
		ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(1)}, {Key: "opcode", Value: uint32(2)}},
		BodyKind:              amqp.BodyValue, Body: amqp.List{added, amqp.List{}},
	})
	time.Sleep(2 * time.Second)
	return c
}

func expectFailure(t *Simulation, r *Router, want string) {
	t.Helper()
	if got := fmt.Sprint(r.Query(t, "router", "recentFailures")); !strings.Contains(got, want) {
		t.Errorf("the failures of router %s lack %q: %s", r.ID, want, got)
	}
}

// QUEUE 2.10
func TestRestrictedEdgeRecordsAreChecked(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ record, failure string }{
		"a prefix behind a scheme":      {"t/E:b/site.x:/payroll", ""},
		"a wildcard behind a scheme":    {"t/E:b/site.x:/#", ""},
		"another spelling of a prefix":  {"t/E:b/site/jobs..", ""},
		"a prefix outside the sources":  {"t/E:b/site", "the sources must have its prefix"},
		"a control character in a host": {"q/E:b%09/site/jobs", "printable UTF-8"},
		"a host that is not UTF-8":      {"q/E:b%FF/site/jobs", "printable UTF-8"},
		"a long host":                   {"q/E:" + strings.Repeat("b", 600) + "/site/jobs", "at most 512 bytes"},
	} {
		Simulated(t, name, func(t *Simulation) {
			hub, port := RestrictingHub(t)
			Start(hub)
			stateRecords(t, port, "E", c.record, "t/E:b/site.work").Cut()
			hub.ExpectWaiting("site/work/1")
			for _, name := range []string{"payroll", "site.status", "site/jobs"} {
				hub.ExpectOrdinary(name)
			}
			expectFailure(t, hub, c.failure)
		})
	}
}

// QUEUE 2.10
func TestRestrictedEdgeHasATemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		site := Edge(t, "E", Section("queueTemplate", Attributes{"prefix": "site/jobs"}))
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		hub.Publish("site/jobs/1", "allowed")
		site.ExpectQueued("site/jobs/1", "allowed")
	})
}

// QUEUE 2.10: a restricted edge router does not stand in for an offline broker by using its router's id, until that broker is forgotten.
func TestRestrictedEdgeWithTheIDOfAnOfflineRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		home := Interior(t, "A", StoreSection(t), QueueSection("site/jobs")).Join(hub)
		site := Edge(t, "E", QueueSection("site/jobs"))
		site.Settings = Attributes{"id": "A"}
		site.ConnectTo(port)
		Start(hub, home)
		hub.AwaitOnline(home)
		home.Process.Kill()
		time.Sleep(5 * time.Minute)
		Start(site)
		time.Sleep(10 * time.Second)
		hub.ExpectWaiting("site/jobs")
		expectFailure(t, hub, "qdmanage forget --name A:broker")

		hub.Agent(t).Must("FORGET", "knownBroker", "A:broker", nil)
		hub.AwaitOnline(home)
		hub.Publish("site/jobs", "after")
		site.ExpectQueued("site/jobs", "after")
	})
}

// QUEUE 2.10: an unrestricted edge router keeps its id, whether it connects before or after a restricted one.
func TestRestrictedEdgeWithTheIDOfAnotherEdge(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"restricted first", "restricted last"} {
		Simulated(t, order, func(t *Simulation) {
			hub, port := RestrictingHub(t)
			other := Interior(t, "B").Join(hub)
			home := Edge(t, "A", StoreSection(t), QueueSection("payroll")).Join(other)
			if Start(hub, other); order == "restricted last" {
				Start(home)
				hub.AwaitOnline(home)
			}
			time.Sleep(10 * time.Second)
			stateRecords(t, port, "A", "q/A:broker/site/jobs", "h/A:broker/")
			if order == "restricted first" {
				Start(home)
			}
			time.Sleep(10 * time.Second)
			hub.Publish("payroll", "pay")
			home.ExpectQueued("payroll", "pay")
			expectFailure(t, hub, "give it a unique id")
		})
	}
}

// QUEUE 2.9, 2.10: the id of a Dispatch router, whose list is observed, may be the restricted edge router's own.
func TestRestrictedEdgeWithTheIDOfADispatchRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		other := Interior(t, "B").Join(hub)
		open := other.Listen(Attributes{"role": "edge"})
		site := Edge(t, "E", QueueSection("site/jobs"))
		site.ConnectTo(port)
		Start(hub, other)
		time.Sleep(10 * time.Second)
		connectDispatch := func() *Conn {
			return stateRecords(t, open, "E", "q/E:broker/payroll", "q/E:broker/site/jobs", "h/E:broker/")
		}
		dispatch := connectDispatch()
		Start(site)
		time.Sleep(10 * time.Second)
		expectFailure(t, hub, "give it a unique id")

		dispatch.Cut()
		time.Sleep(5 * time.Minute)
		for _, r := range []*Router{hub, other} {
			r.ExpectWaiting("payroll")
			r.Publish("site/jobs", "allowed")
			site.ExpectQueued("site/jobs", "allowed")
		}

		connectDispatch()
		time.Sleep(10 * time.Second)
		for _, row := range hub.Query(t, "knownBroker", "identity", "online") {
			if observed := row["identity"] == "records@E:broker"; row["online"] != observed {
				t.Errorf("only the Dispatch router's broker must be online: %v", row)
			}
		}
	})
}

// QUEUE 7.4: a search does not show a restricted edge router a subscription to a topic outside its sources.
func TestRestrictedEdgeFindsNoForbiddenSubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, TopicSection("payroll"), TopicSection("site/news"))
		Start(hub)
		peer := stateRecords(t, port, "E").Session()
		for topic, allowed := range map[string]bool{"payroll": false, "site/news": true} {
			hub.Archive(topic)
			l := peer.Receiver(queuelink.Address{Host: queuelink.NewHost("H", "broker"), Queue: "site/news"}.String(), DurableSubscriber(topic),
				func(a *amqp.Attach) {
					a.Properties = queuelink.TopicClient{Container: "archive", Name: topic, Action: queuelink.Find}.Properties("")
				})
			if l.Refused() == allowed {
				t.Errorf("the search for the subscription to %q was answered with %+v", topic, l.Answer.Source)
			}
		}
	})
}

// QUEUE 2.12: a topic that policy keeps from the network waits for no template there, even without an uplink.
func TestLocalTopicOfARestrictedEdge(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "news"}))
		site := Edge(t, "E", StoreSection(t), TopicSection("news.local"))
		site.ConnectTo(port)
		Start(hub, site)
		site.AwaitOnline(hub)
		site.Archive("news.local")
		hub.Archive("news.eu")
		site.Publish("news.local", "connected")
		hub.Process.Terminate(t)
		site.Process.Terminate(t)
		Start(site)
		site.Publish("news.local", "alone")
		site.ExpectArchived("news.local", "connected", "alone")
	})
}

func TestRestrictedEdgeForgetsItsOwnFormerStore(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		site := Edge(t, "E", StoreSection(t), TopicSection("site/old"), TopicSection("site/news"))
		site.Settings = Attributes{"stateDir": t.TempDir()}
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		site.Process.Terminate(t)
		if err := os.RemoveAll(site.Process.(*SimProcess).Data); err != nil {
			t.Fatal(err)
		}
		site.ReplaceSection(TopicSection("site/old"), "")
		Start(site)
		hub.AwaitOnline(site)
		site.ExpectWaiting("site/old")
		site.Agent(t).Must("FORGET", "knownBroker", "E:broker", nil)
		site.AwaitAbsence("nameStatus", "site/old")
		site.ExpectOrdinary("site/old")
	})
}

func TestRestrictedEdgeBecomesAnInteriorRouter(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, StoreSection(t), TopicSection("news"))
		site := Edge(t, "E", StoreSection(t))
		unconnected := slices.Clone(site.Sections)
		site.ConnectTo(port)
		Start(hub, site)
		site.AwaitOnline(hub)
		site.Process.Terminate(t)
		hub.Process.Terminate(t)
		site.Mode, site.Sections = "interior", unconnected
		Start(site)
		site.Agent(t).Must("FORGET", "knownBroker", "H:broker", nil)
	})
}

func TestRestrictedEdgeForgetsItsRemovedBrokerOnlyForItself(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		store := StoreSection(t)
		site := Edge(t, "E", store, TopicSection("site/old"))
		site.Settings = Attributes{"stateDir": t.TempDir()}
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		site.Process.Terminate(t)
		site.ReplaceSection(store, "")
		site.ReplaceSection(TopicSection("site/old"), "")
		Start(site)
		reply, err := site.Agent(t).Call("FORGET", "knownBroker", "E:broker", nil)
		if warning, _ := reply.Get("warning"); err != nil || !strings.Contains(fmt.Sprint(warning), "at an interior router too") {
			t.Fatalf("FORGET: error %v, warning %v", err, warning)
		}
		hub.ExpectWaiting("site/old")
		hub.Agent(t).Must("FORGET", "knownBroker", "E:broker", nil)
		site.AwaitAbsence("nameStatus", "site/old")
	})
}

// QUEUE 7.4: a restricted edge router has a subscription of the same name as one to a topic outside its sources.
func TestRestrictedEdgeHasNoSayInOtherSubscriptions(t *testing.T) {
	t.Parallel()
	for _, topic := range []string{"site/news", "payroll"} {
		Simulated(t, topic, func(t *Simulation) {
			hub, port := RestrictingHub(t)
			home := Interior(t, "Z", StoreSection(t), TopicSection("payroll")).Join(hub)
			site := Edge(t, "E", StoreSection(t), TopicSection("site/news"), TopicSection("payroll"))
			site.ConnectTo(port)
			heal := t.CutOff(site)
			Start(hub, home, site)
			hub.AwaitOnline(home)
			hub.Archive("payroll")
			local := DialAs(t, site.Clients, "archive").Session()
			local.Receiver(topic, DurableSubscriber("payroll"), WithSelector("n = 99")).ExpectAttached()
			heal()
			hub.AwaitOnline(site)
			home.AwaitOnline(site)
			for _, r := range []*Router{hub, home} {
				r.Publish("payroll", "attached")
				r.ExpectArchived("payroll", "attached")
			}
			if topic != "payroll" {
				return
			}
			local.Conn.Close()
			for range 8 {
				hub.Publish("payroll", "resumed")
				s := DialAs(t, hub.Clients, "archive").Session()
				Accept(s.FindSubscription("payroll").Fetch("resumed"))
				s.Conn.Close()
			}
		})
	}
}

func TestTemporaryQueueAtAnEdgeUnderAPolicy(t *testing.T) {
	t.Parallel()
	for _, restricted := range []bool{false, true} {
		Simulated(t, fmt.Sprint("restricted: ", restricted), func(t *Simulation) {
			hub, port := RestrictingHub(t)
			if !restricted {
				port = hub.Listen(Attributes{"role": "edge"})
			}
			far, site := Interior(t, "B").Join(hub), Edge(t, "E", QueueSection("site/jobs"))
			site.ConnectTo(port)
			Start(hub, far, site)
			far.AwaitOnline(site)
			s := site.Connect(t)
			replies := s.Receiver(s.Temporary("temporary-queue"))
			for _, r := range []*Router{hub, far} {
				r.Publish(replies.Address, r.ID)
				Accept(replies.Fetch(r.ID))
			}
		})
	}
}

// QUEUE 7.4, 7.6
func TestSubscriptionMovesAwayFromARestrictedEdge(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		shared bool
		to     string
	}{"from its own topic": {false, "payroll"}, "from a topic of both": {true, "payroll"}, "to its local topic": {true, "local"}} {
		Simulated(t, name, func(t *Simulation) {
			hub, port := RestrictingHub(t)
			home := Interior(t, "Z", StoreSection(t), TopicSection("payroll")).Join(hub)
			site := Edge(t, "E", StoreSection(t), TopicSection("site/news"), TopicSection("local"))
			site.ConnectTo(port)
			holders, at := []*Router{site}, map[string]*Router{"payroll": hub, "local": site}[c.to]
			if c.shared {
				home.Sections, holders = append(home.Sections, TopicSection("site/news")), append(holders, home)
			}
			Start(hub, home, site)
			at.AwaitOnline(home, site)
			options := []LinkOption{DurableSubscriber("moving")}
			at.Consume("site/news", options)
			at.Consume(c.to, options)
			for _, r := range holders {
				r.Agent(t).Await("topic", "site/news", Attributes{"subscriptionCount": 0})
			}
			at.Publish(c.to, "later")
			DialAs(t, at.Clients, "archive").Session().FindSubscription("moving").Fetch("later")
		})
	}
}

// Within its sources, a restricted edge router is searched before the answer, and without the right to $subscription.
func TestSubscriptionMovesBetweenRestrictedEdges(t *testing.T) {
	t.Parallel()
	Simulate(t, 10*time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		from, to := Edge(t, "E", StoreSection(t), TopicSection("site/e")), Edge(t, "A", StoreSection(t), TopicSection("site/a"))
		from.ConnectTo(port)
		to.ConnectTo(port)
		Start(hub, from, to)
		to.AwaitOnline(from)
		attach := func(topic string) *Receiver {
			return DialAs(t, to.Clients, "archive").Session().Receiver(topic, DurableSubscriber("moving"))
		}
		first := attach("site/e")
		first.ExpectAttached()
		t.ExpectError(attach("site/a").ExpectRefusal(), "resource-locked")
		first.Suspend()
		moved := attach("site/a")
		moved.ExpectAttached()
		moved.Suspend()
		from.Agent(t).Await("topic", "site/e", Attributes{"subscriptionCount": 0})
	})
}

// QUEUE 7.5: the edge router's subscription has another selector, and would replace the primary's with its message.
func TestResumeTakesThePrimarysSource(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		at         string
		capability amqp.Symbol
	}{"at the hub": {"H", "topic"}, "at the edge": {"E", "topic"}, "shared": {"E", "shared"}} {
		Simulated(t, name, func(t *Simulation) {
			options := []LinkOption{DurableSubscriber("site/news"), WithCapability(c.capability)}
			hub, port := RestrictingHub(t, StoreSection(t), TopicSection("site/news"))
			site := Edge(t, "E", StoreSection(t), TopicSection("site/news"))
			site.ConnectTo(port)
			heal := t.CutOff(site)
			Start(hub, site)
			hub.Consume("site/news", options)
			hub.Publish("site/news", "kept")
			site.Consume("site/news", append(options, WithSelector("n = 99")))
			heal()
			site.AwaitLog("cannot be copied")
			DialAs(t, map[string]*Router{"H": hub, "E": site}[c.at].Clients, "archive").Session().FindSubscription("site/news").Fetch("kept")
		})
	}
}

func TestSubscriberLeavesRightAfterAMoveFromARestrictedEdge(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, StoreSection(t), TopicSection("payroll"))
		site := Edge(t, "E", StoreSection(t), TopicSection("site/news"))
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		hub.Consume("site/news", []LinkOption{DurableSubscriber("moving")})
		t.Network.Delay(simnet.Between("H", "E"), 100*time.Millisecond)
		s := DialAs(t, hub.Clients, "archive").Session()
		s.Receiver("payroll", DurableSubscriber("moving")).Suspend()
		site.Agent(t).Await("topic", "site/news", Attributes{"subscriptionCount": 0})

		site.Consume("site/news", []LinkOption{DurableSubscriber("moving")})
		time.Sleep(time.Second)
		t.Network.Block(simnet.Between("H", "E"))
		if l := s.RequestReceiver("payroll", DurableSubscriber("moving")); !l.Within(2*time.Second, l.IsAnswered) {
			t.Error("a silent edge router has delayed a subscriber of a topic outside its sources for 2 s")
		}
		hub.AwaitLog("Cannot check whether the durable subscription")
	})
}

// QUEUE 7.5: the primary has no room for a copy, and either of the other brokers' subscriptions would replace the other.
func TestResumeAmongDifferentSubscriptionsIsRefused(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t, Section("broker", Attributes{"name": "broker", "dataDir": t.TempDir(), "maxQueues": 1}), TopicSection("site/news"))
		home, site := Edge(t, "Z", StoreSection(t), TopicSection("site/news")).Join(hub), Edge(t, "E", StoreSection(t), TopicSection("site/news"))
		site.ConnectTo(port)
		joinSite, joinHome := t.CutOff(site), t.CutOff(home)
		Start(hub)
		hub.Archive("site/news")
		Start(home, site)
		home.Consume("site/news", []LinkOption{DurableSubscriber("x")})
		site.Consume("site/news", []LinkOption{DurableSubscriber("x"), WithSelector("n = 99")})
		home.Publish("site/news", "kept")
		joinHome()
		home.AwaitLog("cannot be copied")
		joinSite()
		site.AwaitLog("cannot be copied")
		resume := func() *Receiver { return DialAs(t, hub.Clients, "archive").Session().FindSubscription("x") }
		t.ExpectError(resume().ExpectRefusal(), "different filters")

		heal := t.Network.Block(simnet.Between("H", "Z"))
		time.AfterFunc(10500*time.Millisecond, heal) // the search has timed out by then, but the connection has not
		t.ExpectError(resume().ExpectRefusal(), "unavailable")
		home.Agent(t).Await("queue", "site/news/$sub/archive/x", Attributes{"msgDepth": 1})
	})
}

// The former topic's edge router may not have the new topic, so only a search of all topics finds the subscription.
func TestSubscriptionMovesBetweenEdgesWithDifferentSources(t *testing.T) {
	t.Parallel()
	for _, right := range []string{"$subscription", "none"} {
		Simulated(t, right, func(t *Simulation) {
			hub, narrow := RestrictingHub(t, edgeVhost("wide", "site/*, payroll, A, "+right))
			from, to := Edge(t, "E", StoreSection(t), TopicSection("site/news")), Edge(t, "A", StoreSection(t), TopicSection("payroll"))
			from.ConnectTo(narrow)
			to.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "wide"}))
			Start(hub, from, to)
			to.AwaitOnline(from)
			for _, topic := range []string{"site/news", "payroll", "payroll"} {
				to.Consume(topic, []LinkOption{DurableSubscriber("moving")})
			}
			if right == "none" {
				ExpectOnce(t.T, strings.Join(to.Process.Log(), "\n"), "Cannot check whether the durable subscription")
			} else {
				from.Agent(t).Await("topic", "site/news", Attributes{"subscriptionCount": 0})
			}
		})
	}
}

// edgeVhost returns the policy of an edge router that may have the given names.
func edgeVhost(name, sources string) string {
	return RouterVhost(name, `"sources": "_$qd.*, `+sources+`", "targets": "_$qd.*"`)
}

// The search finds the other site's subscription, which this site's policy does not let it end.
func TestUnsubscribeBesideAnotherSitesSubscription(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, _ := RestrictingHub(t, edgeVhost("north", "north/*, N, $subscription"), edgeVhost("south", "south/*, S, $subscription"))
		north, south := Edge(t, "N", StoreSection(t), TopicSection("north/news")), Edge(t, "S", StoreSection(t), TopicSection("south/news"))
		north.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "north"}))
		south.ConnectTo(hub.Listen(Attributes{"role": "edge", "policyVhost": "south"}))
		Start(hub, north, south)
		south.AwaitOnline(north)
		north.Consume("north/news", []LinkOption{DurableSubscriber("x")})
		south.Consume("south/news", []LinkOption{DurableSubscriber("x")})
		DialAs(t, south.Clients, "archive").Session().Unsubscribe("x")
		south.Agent(t).Await("topic", "south/news", Attributes{"subscriptionCount": 0})
		north.Agent(t).Await("topic", "north/news", Attributes{"subscriptionCount": 1})
	})
}

// Policy hides the former subscription from the search. The refusal must not look like an outage.
func TestMoveFromADeniedTopicIsRefused(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		home := Interior(t, "Z", StoreSection(t), TopicSection("payroll"), TopicSection("site/news")).Join(hub)
		site := Edge(t, "E", StoreSection(t), TopicSection("site/news"))
		site.ConnectTo(port)
		Start(hub, home, site)
		site.AwaitOnline(home)
		hub.Archive("payroll")
		l := DialAs(t, site.Clients, "archive").Session().Receiver("site/news", DurableSubscriber("payroll"))
		t.ExpectError(l.ExpectRefusal(), "amqp:unauthorized-access")
		site.Agent(t).Await("topic", "site/news", Attributes{"subscriptionCount": 0})
		home.Agent(t).Await("topic", "payroll", Attributes{"subscriptionCount": 1})
	})
}

// The edge router may not list the former topic, so another attach would be refused too.
func TestMoveFromAnUnlistedTopicIsRefused(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, port := RestrictingHub(t)
		site := Edge(t, "E", StoreSection(t), TopicSection("site/news"), TopicSection("payroll"))
		site.ConnectTo(port)
		Start(hub, site)
		hub.AwaitOnline(site)
		site.Archive("payroll")
		l := DialAs(t, hub.Clients, "archive").Session().Receiver("site/news", DurableSubscriber("payroll"))
		t.ExpectError(l.ExpectRefusal(), "amqp:unauthorized-access")
		site.Agent(t).Await("topic", "payroll", Attributes{"subscriptionCount": 1})
	})
}

// QUEUE 2.10: a site hosts a name from which it may only receive if hostedAddresses says so, and not otherwise.
func TestReceivingGivesNoRightToHost(t *testing.T) {
	t.Parallel()
	for hosted, want := range map[string][]string{"": {"genuine"}, `, "hostedAddresses": "jobs"`: {"genuine", "from the site"}} {
		Simulated(t, fmt.Sprint(len(want)), func(t *Simulation) {
			hub, _ := RestrictingHub(t, QueueSection("jobs"))
			site := Edge(t, "E", QueueSection("jobs"))
			site.ConnectTo(hub.Group("receivers", "edge", `"sources": "jobs, _$qd.*, E", "targets": "_$qd.*"`+hosted))
			direct := site.Listen(Attributes{"role": "broker"})
			Start(hub)
			hub.Publish("jobs", "genuine")
			consumer := hub.Connect(t).Receiver("jobs")
			consumer.Grant(10)
			Start(site)
			Dial(t, direct).Session().Sender(Named, "jobs").Put(Text("from the site"))
			time.Sleep(10 * time.Second)
			consumer.ExpectOnly(want...)
		})
	}
}

// QUEUE 2.10.
func TestEdgeThatPrecedesItsNamesakeIsHeldBack(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		home, twin := Interior(t, "A", StoreSection(t), QueueSection("orders")).Join(hub), Edge(t, "E", StoreSection(t), QueueSection("local"))
		twin.Settings = Attributes{"id": "A"}
		twin.ConnectTo(hub.Listen(Attributes{"role": "edge"}))
		Start(hub, twin)
		time.Sleep(15 * time.Second)
		Start(home)
		time.Sleep(15 * time.Second)
		hub.Publish("orders", "m")
		home.ExpectQueued("orders", "m")
	})
}

// QUEUE 2.10: a limit on the targets alone restricts a site, which keeps the queues that it has listed before.
func TestSiteWithLimitedTargetsIsRestricted(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, _ := RestrictingHub(t, TopicSection("commands"))
		site := Edge(t, "E", StoreSection(t), QueueSection("site/jobs"))
		site.ConnectTo(hub.Group("readers", "edge", AnyAddress))
		Start(hub, site)
		hub.AwaitOnline(site)
		hub.Publish("site/jobs", "before")
		hub.Process.Terminate(t)
		hub.Sections[slices.Index(hub.Sections, RouterVhost("readers", AnyAddress))] = RouterVhost("readers", `"sources": "*", "targets": "site/*, _$qd.*"`)
		site.AddSection(TopicSection("commands"))
		Start(hub)
		hub.Publish("site/jobs", "after")
		site.ExpectQueued("site/jobs", "before", "after")
		hub.Connect(t).Receiver("commands", DurableSubscriber("d")).ExpectAttached()
	})
}

// QUEUE 2.10: its list arrives, so that no CREATE warns, and has the receipt for a topic that its template matches.
func TestSiteWithLimitedTargetsStatesItsList(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, _ := RestrictingHub(t, TopicSection("site/t/x"))
		site := Edge(t, "E", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "site/t"}))
		site.ConnectTo(hub.Group("readers", "edge", `"sources": "*", "targets": "site/*, _$qd.*"`))
		Start(hub, site)
		hub.AwaitOnline(site)
		site.AwaitOnline(hub)
		site.Agent(t).MustCreate("queue", "site/jobs", nil)
		site.Process.Terminate(t)
		hub.AwaitOffline(site)
		hub.Publish("site/t/x", "m")
	})
}

// QUEUE 2.10: a name that it may not host does not keep its other changes from the network.
func TestSiteWithAForbiddenNameDeletesAQueue(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub, _ := RestrictingHub(t)
		site := Edge(t, "E", StoreSection(t))
		site.ConnectTo(hub.Group("readers", "edge", `"sources": "*", "targets": "site/*, _$qd.*"`))
		Start(hub, site)
		hub.AwaitOnline(site)
		agent := site.Agent(t)
		agent.MustCreate("queue", "site/jobs", nil)
		_, created := agent.Create("queue", "private", nil)
		_, deleted := agent.Call("DELETE", "queue", "site/jobs", nil)
		if created != nil || deleted != nil {
			t.Fatal(created, deleted)
		}
		time.Sleep(20 * time.Second)
		hub.ExpectOrdinary("site/jobs")
		hub.ExpectOrdinary("private")
	})
}
