package queues

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/tests/internal/simnet"
)

// routerVhost returns a policy with the given rights, and with those that every edge router needs.
func routerVhost(name, rights string) string {
	return section("vhost", attributes{"hostname": name, "allowUnknownUser": "yes", "groups": `{
        "$default": {"remoteHosts": "*", "allowAnonymousSender": true, "allowDynamicSource": true, "allowUserIdProxy": true, ` + rights + `}
    }`})
}

// restrictingHub returns an interior router, and the port for edge routers that may use only the names below "site".
func restrictingHub(t *simulation, sections ...string) (hub *router, port int) {
	hub = interior(t, "H", append(sections, section("policy", attributes{"enableVhostPolicy": "yes"}),
		routerVhost("$default", `"sources": "*", "targets": "*"`),
		routerVhost("sites", `"sources": "site/*, _$qd.*, E, A", "targets": "site/*, _$qd.*", "managementScope": "none"`))...)
	return hub, hub.listen(attributes{"role": "edge", "policyVhost": "sites"})
}

// QUEUE 2.10: a restricted edge router gets no messages of another queue, even with the id of the router that hosts it.
func TestRestrictedEdgeHostsOnlyItsOwnNames(t *testing.T) {
	t.Parallel()
	for name, id := range map[string]string{"with its own id": "E", "with the id of the host": "A"} {
		simulated(t, name, func(t *simulation) {
			hub, port := restrictingHub(t)
			home := interior(t, "A", queueSection("payroll")).join(hub)
			site := edge(t, "E", queueSection("payroll"), queueSection("site/jobs"), queueSection("elsewhere"))
			site.settings = attributes{"id": id}
			site.connectTo(port)
			start(hub, home)
			hub.awaitOnline(home)
			start(site)
			time.Sleep(10 * time.Second)
			hub.publish("payroll", numbers(0, 10)...)
			home.agent(t).await("queue", "payroll", attributes{"msgDepth": 10})
			hub.expectOrdinary("elsewhere")
			if id == "E" {
				home.publish("site/jobs", "allowed")
				site.expectQueued("site/jobs", "allowed")
				site.process.Kill()
				time.Sleep(time.Minute)
				home.expectWaiting("site/jobs")
			}
		})
	}
}

// QUEUE 2.10, 4.2: a restricted edge router changes nothing about another broker's queue.
func TestRestrictedEdgeCannotShareOrForget(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, queueSection("payroll"))
		home := interior(t, "A", storeSection(t), queueSection("orders")).join(hub)
		site := edge(t, "E", queueSection("site/jobs"))
		site.connectTo(port)
		start(hub, home, site)
		site.awaitOnline(hub, home)
		s := hub.connect(t)
		chooser := s.receiver("payroll", withSelector("n = 1"))
		site.connect(t).requestReceiver("payroll", func(a *amqp.Attach) { a.Source.Capabilities = symbols("qd.waypoint") })
		time.Sleep(10 * time.Second)
		x := s.controller().declare()
		x.post(s.sender(named, "payroll"), numbered(2)...)
		x.commit()
		chooser.fetch("1")

		home.process.Kill()
		manager := site.agent(t)
		manager.await("knownBroker", "A:broker", attributes{"online": false})
		_, err := manager.call("FORGET", "knownBroker", "A:broker", nil)
		t.expectError(err, "does not let this edge router forget")
		hub.expectWaiting("orders")
	})
}

// QUEUE 2.10: the broker of a restricted edge router is online again after an outage in which its names have not changed.
func TestRestrictedEdgeReconnects(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		site := edge(t, "E", storeSection(t), queueSection("site/jobs"))
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		hub.publish("site/jobs", "before")
		time.Sleep(10 * time.Second)
		heal := t.cutOff(site)
		time.Sleep(time.Second)
		heal()
		time.Sleep(time.Minute)
		hub.publish("site/jobs", "after")
		site.expectQueued("site/jobs", "before", "after")
	})
}

// stateRecords connects to an edge listener as an edge router of an older release, and sends records.
func stateRecords(t *simulation, port int, id string, records ...string) *conn {
	c, added := dialAs(t, port, id), amqp.List{}
	for _, rec := range records {
		added = append(added, "$queues/"+rec)
	}
	c.session().sender(named, "_$qd.addr_lookup").put(&amqp.Message{
		Properties:            &amqp.Properties{ReplyTo: amqp.Some("none"), CorrelationID: "1"},
		ApplicationProperties: amqp.Map{{Key: "version", Value: uint32(1)}, {Key: "opcode", Value: uint32(2)}},
		BodyKind:              amqp.BodyValue, Body: amqp.List{added, amqp.List{}},
	})
	time.Sleep(2 * time.Second)
	return c
}

func (t *simulation) expectFailure(r *router, want string) {
	t.Helper()
	if got := fmt.Sprint(r.query(t, "router", "recentFailures")); !strings.Contains(got, want) {
		t.Errorf("the failures of router %s lack %q: %s", r.id, want, got)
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
		simulated(t, name, func(t *simulation) {
			hub, port := restrictingHub(t)
			start(hub)
			stateRecords(t, port, "E", c.record, "t/E:b/site.work").cut()
			hub.expectWaiting("site/work/1")
			for _, name := range []string{"payroll", "site.status", "site/jobs"} {
				hub.expectOrdinary(name)
			}
			t.expectFailure(hub, c.failure)
		})
	}
}

// QUEUE 2.10
func TestRestrictedEdgeHasATemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		site := edge(t, "E", section("queueTemplate", attributes{"prefix": "site/jobs"}))
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		hub.publish("site/jobs/1", "allowed")
		site.expectQueued("site/jobs/1", "allowed")
	})
}

// QUEUE 2.10: a restricted edge router does not stand in for an offline broker by using its router's id, until that broker is forgotten.
func TestRestrictedEdgeWithTheIDOfAnOfflineRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		home := interior(t, "A", storeSection(t), queueSection("site/jobs")).join(hub)
		site := edge(t, "E", queueSection("site/jobs"))
		site.settings = attributes{"id": "A"}
		site.connectTo(port)
		start(hub, home)
		hub.awaitOnline(home)
		home.process.Kill()
		time.Sleep(5 * time.Minute)
		start(site)
		time.Sleep(10 * time.Second)
		hub.expectWaiting("site/jobs")
		t.expectFailure(hub, "qdmanage forget --name A:broker")

		hub.agent(t).must("FORGET", "knownBroker", "A:broker", nil)
		hub.awaitOnline(home)
		hub.publish("site/jobs", "after")
		site.expectQueued("site/jobs", "after")
	})
}

// QUEUE 2.10: an unrestricted edge router keeps its id, whether it connects before or after a restricted one.
func TestRestrictedEdgeWithTheIDOfAnotherEdge(t *testing.T) {
	t.Parallel()
	for _, order := range []string{"restricted first", "restricted last"} {
		simulated(t, order, func(t *simulation) {
			hub, port := restrictingHub(t)
			other := interior(t, "B").join(hub)
			home := edge(t, "A", storeSection(t), queueSection("payroll")).join(other)
			if start(hub, other); order == "restricted last" {
				start(home)
				hub.awaitOnline(home)
			}
			time.Sleep(10 * time.Second)
			stateRecords(t, port, "A", "q/A:broker/site/jobs", "h/A:broker/")
			if order == "restricted first" {
				start(home)
			}
			time.Sleep(10 * time.Second)
			hub.publish("payroll", "pay")
			home.expectQueued("payroll", "pay")
			t.expectFailure(hub, "give it a unique id")
		})
	}
}

// QUEUE 2.9, 2.10: the id of an older router, whose list is observed, may be the restricted edge router's own.
func TestRestrictedEdgeWithTheIDOfAnOlderRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		other := interior(t, "B").join(hub)
		open := other.listen(attributes{"role": "edge"})
		site := edge(t, "E", queueSection("site/jobs"))
		site.connectTo(port)
		start(hub, other)
		time.Sleep(10 * time.Second)
		connectOlder := func() *conn {
			return stateRecords(t, open, "E", "q/E:broker/payroll", "q/E:broker/site/jobs", "h/E:broker/")
		}
		older := connectOlder()
		start(site)
		time.Sleep(10 * time.Second)
		t.expectFailure(hub, "give it a unique id")

		older.cut()
		time.Sleep(5 * time.Minute)
		for _, r := range []*router{hub, other} {
			r.expectWaiting("payroll")
			r.publish("site/jobs", "allowed")
			site.expectQueued("site/jobs", "allowed")
		}

		connectOlder()
		time.Sleep(10 * time.Second)
		for _, row := range hub.query(t, "knownBroker", "identity", "online") {
			if observed := row["identity"] == "records@E:broker"; row["online"] != observed {
				t.Errorf("only the older router's broker must be online: %v", row)
			}
		}
	})
}

// QUEUE 7.4: a search does not show a restricted edge router a subscription to a topic outside its sources.
func TestRestrictedEdgeFindsNoForbiddenSubscription(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, topicSection("payroll"), topicSection("site/news"))
		start(hub)
		peer := stateRecords(t, port, "E").session()
		for topic, allowed := range map[string]bool{"payroll": false, "site/news": true} {
			hub.archive(topic)
			l := peer.receiver(queuelink.Address{Host: queuelink.NewHost("H", "broker"), Queue: "site/news"}.String(), durableSubscriber(topic),
				func(a *amqp.Attach) {
					a.Properties = queuelink.TopicClient{Container: "archive", Name: topic, Action: queuelink.Find}.Properties("")
				})
			if l.refused() == allowed {
				t.Errorf("the search for the subscription to %q was answered with %+v", topic, l.answer.Source)
			}
		}
	})
}

// QUEUE 2.12: a topic that policy keeps from the network waits for no template there, even without an uplink.
func TestLocalTopicOfARestrictedEdge(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, storeSection(t), section("topicTemplate", attributes{"prefix": "news"}))
		site := edge(t, "E", storeSection(t), topicSection("news.local"))
		site.connectTo(port)
		start(hub, site)
		site.awaitOnline(hub)
		site.archive("news.local")
		hub.archive("news.eu")
		site.publish("news.local", "connected")
		hub.process.Terminate(t)
		site.process.Terminate(t)
		start(site)
		site.publish("news.local", "alone")
		site.expectArchived("news.local", "connected", "alone")
	})
}

func TestRestrictedEdgeForgetsItsOwnFormerStore(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		site := edge(t, "E", storeSection(t), topicSection("site/old"), topicSection("site/news"))
		site.settings = attributes{"stateDir": t.TempDir()}
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		site.process.Terminate(t)
		if err := os.RemoveAll(site.process.(*simProcess).data); err != nil {
			t.Fatal(err)
		}
		site.replaceSection(topicSection("site/old"), "")
		start(site)
		hub.awaitOnline(site)
		site.expectWaiting("site/old")
		site.agent(t).must("FORGET", "knownBroker", "E:broker", nil)
		site.awaitAbsence("nameStatus", "site/old")
		site.expectOrdinary("site/old")
	})
}

func TestRestrictedEdgeBecomesAnInteriorRouter(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, storeSection(t), topicSection("news"))
		site := edge(t, "E", storeSection(t))
		unconnected := slices.Clone(site.sections)
		site.connectTo(port)
		start(hub, site)
		site.awaitOnline(hub)
		site.process.Terminate(t)
		hub.process.Terminate(t)
		site.mode, site.sections = "interior", unconnected
		start(site)
		site.agent(t).must("FORGET", "knownBroker", "H:broker", nil)
	})
}

func TestRestrictedEdgeForgetsItsRemovedBrokerOnlyForItself(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		store := storeSection(t)
		site := edge(t, "E", store, topicSection("site/old"))
		site.settings = attributes{"stateDir": t.TempDir()}
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		site.process.Terminate(t)
		site.replaceSection(store, "")
		site.replaceSection(topicSection("site/old"), "")
		start(site)
		reply, err := site.agent(t).call("FORGET", "knownBroker", "E:broker", nil)
		if warning, _ := reply.Get("warning"); err != nil || !strings.Contains(fmt.Sprint(warning), "at an interior router too") {
			t.Fatalf("FORGET: error %v, warning %v", err, warning)
		}
		hub.expectWaiting("site/old")
		hub.agent(t).must("FORGET", "knownBroker", "E:broker", nil)
		site.awaitAbsence("nameStatus", "site/old")
	})
}

// QUEUE 7.4: a restricted edge router has a subscription of the same name as one to a topic outside its sources.
func TestRestrictedEdgeHasNoSayInOtherSubscriptions(t *testing.T) {
	t.Parallel()
	for _, topic := range []string{"site/news", "payroll"} {
		simulated(t, topic, func(t *simulation) {
			hub, port := restrictingHub(t)
			home := interior(t, "Z", storeSection(t), topicSection("payroll")).join(hub)
			site := edge(t, "E", storeSection(t), topicSection("site/news"), topicSection("payroll"))
			site.connectTo(port)
			heal := t.cutOff(site)
			start(hub, home, site)
			hub.awaitOnline(home)
			hub.archive("payroll")
			local := dialAs(t, site.clients, "archive").session()
			local.receiver(topic, durableSubscriber("payroll"), withSelector("n = 99")).expectAttached()
			heal()
			hub.awaitOnline(site)
			home.awaitOnline(site)
			for _, r := range []*router{hub, home} {
				r.publish("payroll", "attached")
				r.expectArchived("payroll", "attached")
			}
			if topic != "payroll" {
				return
			}
			local.conn.close()
			for range 8 {
				hub.publish("payroll", "resumed")
				s := dialAs(t, hub.clients, "archive").session()
				accept(s.findSubscription("payroll").fetch("resumed"))
				s.conn.close()
			}
		})
	}
}

func TestTemporaryQueueAtAnEdgeUnderAPolicy(t *testing.T) {
	t.Parallel()
	for _, restricted := range []bool{false, true} {
		simulated(t, fmt.Sprint("restricted: ", restricted), func(t *simulation) {
			hub, port := restrictingHub(t)
			if !restricted {
				port = hub.listen(attributes{"role": "edge"})
			}
			far, site := interior(t, "B").join(hub), edge(t, "E", queueSection("site/jobs"))
			site.connectTo(port)
			start(hub, far, site)
			far.awaitOnline(site)
			s := site.connect(t)
			replies := s.receiver(s.temporary("temporary-queue"))
			for _, r := range []*router{hub, far} {
				r.publish(replies.address, r.id)
				accept(replies.fetch(r.id))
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
		simulated(t, name, func(t *simulation) {
			hub, port := restrictingHub(t)
			home := interior(t, "Z", storeSection(t), topicSection("payroll")).join(hub)
			site := edge(t, "E", storeSection(t), topicSection("site/news"), topicSection("local"))
			site.connectTo(port)
			holders, at := []*router{site}, map[string]*router{"payroll": hub, "local": site}[c.to]
			if c.shared {
				home.sections, holders = append(home.sections, topicSection("site/news")), append(holders, home)
			}
			start(hub, home, site)
			at.awaitOnline(home, site)
			options := []linkOption{durableSubscriber("moving")}
			at.consume("site/news", options)
			at.consume(c.to, options)
			for _, r := range holders {
				r.agent(t).await("topic", "site/news", attributes{"subscriptionCount": 0})
			}
			at.publish(c.to, "later")
			dialAs(t, at.clients, "archive").session().findSubscription("moving").fetch("later")
		})
	}
}

// Within its sources, a restricted edge router is searched before the answer, and without the right to $subscription.
func TestSubscriptionMovesBetweenRestrictedEdges(t *testing.T) {
	t.Parallel()
	simulate(t, 10*time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		from, to := edge(t, "E", storeSection(t), topicSection("site/e")), edge(t, "A", storeSection(t), topicSection("site/a"))
		from.connectTo(port)
		to.connectTo(port)
		start(hub, from, to)
		to.awaitOnline(from)
		attach := func(topic string) *receiver {
			return dialAs(t, to.clients, "archive").session().receiver(topic, durableSubscriber("moving"))
		}
		first := attach("site/e")
		first.expectAttached()
		t.expectError(attach("site/a").expectRefusal(), "resource-locked")
		first.suspend()
		moved := attach("site/a")
		moved.expectAttached()
		moved.suspend()
		from.agent(t).await("topic", "site/e", attributes{"subscriptionCount": 0})
	})
}

// QUEUE 7.5: the edge router's subscription has another selector, and would replace the primary's with its message.
func TestResumeTakesThePrimarysSource(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		at         string
		capability amqp.Symbol
	}{"at the hub": {"H", "topic"}, "at the edge": {"E", "topic"}, "shared": {"E", "shared"}} {
		simulated(t, name, func(t *simulation) {
			options := []linkOption{durableSubscriber("site/news"), withCapability(c.capability)}
			hub, port := restrictingHub(t, storeSection(t), topicSection("site/news"))
			site := edge(t, "E", storeSection(t), topicSection("site/news"))
			site.connectTo(port)
			heal := t.cutOff(site)
			start(hub, site)
			hub.consume("site/news", options)
			hub.publish("site/news", "kept")
			site.consume("site/news", append(options, withSelector("n = 99")))
			heal()
			site.awaitLog("cannot be copied")
			dialAs(t, map[string]*router{"H": hub, "E": site}[c.at].clients, "archive").session().findSubscription("site/news").fetch("kept")
		})
	}
}

func TestSubscriberLeavesRightAfterAMoveFromARestrictedEdge(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, storeSection(t), topicSection("payroll"))
		site := edge(t, "E", storeSection(t), topicSection("site/news"))
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		hub.consume("site/news", []linkOption{durableSubscriber("moving")})
		t.network.Delay(simnet.Between("H", "E"), 100*time.Millisecond)
		s := dialAs(t, hub.clients, "archive").session()
		s.receiver("payroll", durableSubscriber("moving")).suspend()
		site.agent(t).await("topic", "site/news", attributes{"subscriptionCount": 0})

		t.network.Block(simnet.Between("H", "E"))
		if l := s.requestReceiver("payroll", durableSubscriber("moving")); !l.within(2*time.Second, l.isAnswered) {
			t.Error("a silent edge router has delayed a subscriber of a topic outside its sources for 2 s")
		}
		hub.awaitLog("Cannot check whether the durable subscription")
	})
}

// QUEUE 7.5: the primary has no room for a copy, and either of the other brokers' subscriptions would replace the other.
func TestResumeAmongDifferentSubscriptionsIsRefused(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t, section("broker", attributes{"name": "broker", "dataDir": t.TempDir(), "maxQueues": 1}), topicSection("site/news"))
		home, site := edge(t, "Z", storeSection(t), topicSection("site/news")).join(hub), edge(t, "E", storeSection(t), topicSection("site/news"))
		site.connectTo(port)
		joinSite, joinHome := t.cutOff(site), t.cutOff(home)
		start(hub)
		hub.archive("site/news")
		start(home, site)
		home.consume("site/news", []linkOption{durableSubscriber("x")})
		site.consume("site/news", []linkOption{durableSubscriber("x"), withSelector("n = 99")})
		home.publish("site/news", "kept")
		joinHome()
		home.awaitLog("cannot be copied")
		joinSite()
		site.awaitLog("cannot be copied")
		resume := func() *receiver { return dialAs(t, hub.clients, "archive").session().findSubscription("x") }
		t.expectError(resume().expectRefusal(), "different filters")

		heal := t.network.Block(simnet.Between("H", "Z"))
		time.AfterFunc(10500*time.Millisecond, heal) // the search has timed out by then, but the connection has not
		t.expectError(resume().expectRefusal(), "unavailable")
		home.agent(t).await("queue", "site/news/$sub/archive/x", attributes{"msgDepth": 1})
	})
}

// The former topic's edge router may not have the new topic, so only a search of all topics finds the subscription.
func TestSubscriptionMovesBetweenEdgesWithDifferentSources(t *testing.T) {
	t.Parallel()
	for _, right := range []string{"$subscription", "none"} {
		simulated(t, right, func(t *simulation) {
			hub, narrow := restrictingHub(t, edgeVhost("wide", "site/*, payroll, A, "+right))
			from, to := edge(t, "E", storeSection(t), topicSection("site/news")), edge(t, "A", storeSection(t), topicSection("payroll"))
			from.connectTo(narrow)
			to.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "wide"}))
			start(hub, from, to)
			to.awaitOnline(from)
			for _, topic := range []string{"site/news", "payroll", "payroll"} {
				to.consume(topic, []linkOption{durableSubscriber("moving")})
			}
			if right == "none" {
				expectOnce(t.T, strings.Join(to.process.Log(), "\n"), "Cannot check whether the durable subscription")
			} else {
				from.agent(t).await("topic", "site/news", attributes{"subscriptionCount": 0})
			}
		})
	}
}

// edgeVhost returns the policy of an edge router that may have the given names.
func edgeVhost(name, sources string) string {
	return routerVhost(name, `"sources": "_$qd.*, `+sources+`", "targets": "_$qd.*"`)
}

// The search finds the other site's subscription, which this site's policy does not let it end.
func TestUnsubscribeBesideAnotherSitesSubscription(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, _ := restrictingHub(t, edgeVhost("north", "north/*, N, $subscription"), edgeVhost("south", "south/*, S, $subscription"))
		north, south := edge(t, "N", storeSection(t), topicSection("north/news")), edge(t, "S", storeSection(t), topicSection("south/news"))
		north.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "north"}))
		south.connectTo(hub.listen(attributes{"role": "edge", "policyVhost": "south"}))
		start(hub, north, south)
		south.awaitOnline(north)
		north.consume("north/news", []linkOption{durableSubscriber("x")})
		south.consume("south/news", []linkOption{durableSubscriber("x")})
		dialAs(t, south.clients, "archive").session().unsubscribe("x")
		south.agent(t).await("topic", "south/news", attributes{"subscriptionCount": 0})
		north.agent(t).await("topic", "north/news", attributes{"subscriptionCount": 1})
	})
}

// Policy hides the former subscription from the search. The refusal must not look like an outage.
func TestMoveFromADeniedTopicIsRefused(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		home := interior(t, "Z", storeSection(t), topicSection("payroll"), topicSection("site/news")).join(hub)
		site := edge(t, "E", storeSection(t), topicSection("site/news"))
		site.connectTo(port)
		start(hub, home, site)
		site.awaitOnline(home)
		hub.archive("payroll")
		l := dialAs(t, site.clients, "archive").session().receiver("site/news", durableSubscriber("payroll"))
		t.expectError(l.expectRefusal(), "amqp:unauthorized-access")
		site.agent(t).await("topic", "site/news", attributes{"subscriptionCount": 0})
		home.agent(t).await("topic", "payroll", attributes{"subscriptionCount": 1})
	})
}

// The edge router may not list the former topic, so another attach would be refused too.
func TestMoveFromAnUnlistedTopicIsRefused(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub, port := restrictingHub(t)
		site := edge(t, "E", storeSection(t), topicSection("site/news"), topicSection("payroll"))
		site.connectTo(port)
		start(hub, site)
		hub.awaitOnline(site)
		site.archive("payroll")
		l := dialAs(t, hub.clients, "archive").session().receiver("site/news", durableSubscriber("payroll"))
		t.expectError(l.expectRefusal(), "amqp:unauthorized-access")
		site.agent(t).await("topic", "payroll", attributes{"subscriptionCount": 1})
	})
}
