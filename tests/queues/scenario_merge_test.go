package queues

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
)

// This file has the scenarios in which the brokers of a topic have different subscriptions (QUEUE 7.1).

// subscriberAt returns the options of the durable subscription that is made at a router.
func subscriberAt(r *router) []linkOption { return []linkOption{durableSubscriber("at " + r.id)} }

// startApart starts routers that cannot reach any other, and makes a subscription at each.
func startApart(t *simulation, topic string, routers ...*router) (heal func()) {
	var heals []func()
	for _, r := range routers {
		heals = append(heals, t.cutOff(r))
		start(r)
		r.consume(topic, subscriberAt(r))
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

// startInTurn makes the first of two routers the primary by a subscription, and then starts the second.
func startInTurn(topic string, first, second *router) {
	start(first)
	first.consume(topic, subscriberAt(first))
	start(second)
	second.awaitOnline(first)
	first.awaitOnline(second)
}

// expectPublishes checks that a publish at each of the routers reaches the subscriptions that were made at the others.
func expectPublishes(topic string, routers []*router, subscribers ...*router) {
	var want []string
	for _, r := range routers {
		r.publish(topic, r.id)
		want = append(want, r.id)
	}
	for _, r := range subscribers {
		routers[0].consume(topic, subscriberAt(r), want...)
	}
}

func TestBrokersMeetWithTopicsOfATemplateThatWereUpdated(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", storeSection(t), eventsTemplate)
		b := interior(t, "B", storeSection(t), eventsTemplate).join(a)
		heal := startApart(t, "events.eu", a, b)
		a.agent(t).change("topic", "events.eu", "maxCount", 1000)
		b.agent(t).change("topic", "events.eu", "maxCount", 1000)
		heal()
		a.awaitOnline(b)
		b.awaitOnline(a)
		expectPublishes("events.eu", []*router{a, b}, a, b)
	})
}

// The second site replicates its copy back, and the first site's empty subscription becomes the replica of that.
func TestMergeKeepsTheCopyOfASubscriptionThatBecomesItsReplica(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{replicatedSection("topicTemplate", "events")}, nil)
		time.Sleep(5 * time.Second)
		p.hub.archive("events.eu")
		p.first.agent(t).change("topic", "events.eu", "generateQueueEvents", 0)
		time.Sleep(10 * time.Second)
		p.second.agent(t).must("DELETE", "topic", "events.eu", nil) // the stale replica
		p.second.promoteAll(false)
		time.Sleep(20 * time.Second)
		p.hub.publish("events.eu", "after")
		p.hub.expectArchived("events.eu", "after")
	})
}

func TestBrokersMeetWithDifferentSubscriptions(t *testing.T) {
	t.Parallel()
	topic, template := topicSection("news.eu"), section("topicTemplate", attributes{"prefix": "news"})
	for name, sections := range map[string][]string{
		"topics":          {topic, topic},
		"three topics":    {topic, topic, topic},
		"templates":       {template, template},
		"three templates": {template, template, template},
		"topic first":     {topic, template},
		"template first":  {template, topic},
		"longer template": {template, section("topicTemplate", attributes{"prefix": "news.eu"})},
	} {
		simulated(t, name, func(t *simulation) {
			hub := interior(t, "H")
			var hosts []*router
			for i, s := range sections {
				hosts = append(hosts, interior(t, fmt.Sprint("R", i), storeSection(t), s).join(hub))
			}
			start(hub)
			startApart(t, "news.eu", hosts...)()
			time.Sleep(15 * time.Second)
			expectPublishes("news.eu", append(hosts, hub), hosts...)
		})
	}
}

// The publishers of a broker move to the other one only after its subscriptions have.
func TestMergeUnderTrafficLosesNoPublish(t *testing.T) {
	t.Parallel()
	simulate(t, 20*time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		heal := startApart(t, "news", first, second)
		for i := range 150 {
			second.consume("news", []linkOption{durableSubscriber(fmt.Sprint("many ", i))})
		}
		screen, publisher := second.connect(t).receiver("news"), second.connect(t).sender(named, "news")
		screen.acceptAll()
		heal()
		for _, m := range numbered(400) {
			publisher.putWithRetry(m)
			time.Sleep(20 * time.Millisecond)
		}
		first.agent(t).await("topic", "news", attributes{"subscriptionCount": 153})
		time.Sleep(time.Second)
		screen.check(screen.unread(), numbers(0, 400))
		for _, options := range [][]linkOption{subscriberAt(second), {durableSubscriber("many 149")}} {
			second.consumeInAnyOrder("news", options, numbers(0, 400)...)
		}
	})
}

func TestForgottenPrimaryReturns(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		startInTurn("news", first, second)
		first.process.Kill()
		second.awaitOffline(first)
		second.agent(t).must("FORGET", "knownBroker", "A:broker", nil)
		second.consume("news", subscriberAt(second))
		start(first)
		second.awaitOnline(first)
		expectPublishes("news", []*router{second, first}, first, second)
	})
}

// The broker that takes the place of a forgotten primary may lack a subscription that a third one has.
func TestSuccessorOfAForgottenPrimary(t *testing.T) {
	t.Parallel()
	simulate(t, 20*time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		host := func(id string) *router { return interior(t, id, storeSection(t), topicSection("news")).join(hub) }
		oldest, primary, third := host("A"), host("B"), host("C")
		heal := t.cutOff(oldest)
		start(oldest, hub, primary)
		time.Sleep(time.Second)
		start(third)
		third.awaitOnline(primary)
		third.consume("news", subscriberAt(third))
		heal()
		oldest.awaitOnline(primary, third)
		hub.consume("news", subscriberAt(hub))
		primary.process.Kill()
		oldest.awaitOffline(primary)
		hub.awaitOffline(primary)
		third.awaitOffline(primary)
		oldest.agent(t).must("FORGET", "knownBroker", "B:broker", nil)
		expectPublishes("news", []*router{oldest, hub, third}, third, hub)
	})
}

func TestRestrictedEdgeSharesATopic(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]string{
		"topic": topicSection("site/news/eu"), "template": section("topicTemplate", attributes{"prefix": "site/news"}),
	} {
		for _, subscribedAtHub := range []bool{false, true} {
			simulated(t, fmt.Sprint(name, " ", subscribedAtHub), func(t *simulation) {
				hub, port := restrictingHub(t, storeSection(t), s)
				site := edge(t, "E", storeSection(t), s)
				site.connectTo(port)
				subscribers := []*router{site}
				start(hub)
				if subscribedAtHub {
					hub.consume("site/news/eu", subscriberAt(hub))
					subscribers = append(subscribers, hub)
				}
				startApart(t, "site/news/eu", site)()
				for range 2 {
					site.awaitOnline(hub)
					hub.awaitOnline(site)
					expectPublishes("site/news/eu", []*router{hub, site}, subscribers...)
					site.process.Terminate(t)
					start(site)
				}
			})
		}
	}
}

// A copy never replaces a subscription. Publishers wait until its client has decided.
func TestMergeOfSubscriptionsThatDiffer(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		third := interior(t, "C", storeSection(t), topicSection("news")).join(first)
		heal := startApart(t, "news", first, second)
		first.consume("news", []linkOption{durableSubscriber("news"), withSelector("n = 1")})
		second.archive("news")
		heal()
		start(third)
		second.awaitOnline(first, third)
		third.process.Terminate(t) // the consumer of an existing subscription does not wait for it
		first.awaitOffline(third)
		second.awaitOffline(third)
		first.connect(t).sender(named, "news").expectNoCredit()
		first.agent(t).await("nameConflict", "news", attributes{"conflict": "subscriptions", "broker": "A:broker", "otherBroker": "B:broker"})
		if status, err := second.agent(t).call("READ", "nameStatus", "news", nil); !strings.Contains(fmt.Sprint(status), "another topic, selector or kind") {
			t.Errorf("the status is %v, error %v, want the subscription that differs", status, err)
		}

		first.archive("news")
		first.publish("news", "later")
		first.expectArchived("news", "later")
		first.consume("news", subscriberAt(second), "later")
	})
}

func TestDeletionAtASecondaryDetachesNoSubscriber(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		startInTurn("news", first, second)
		subscribers := []*receiver{first.connect(t).receiver("news", durableSubscriber("all")), second.connect(t).receiver("news")}
		second.agent(t).must("DELETE", "topic", "news", nil)
		time.Sleep(time.Second)
		first.publish("news", "later")
		for _, l := range subscribers {
			l.fetch("later")
		}
	})
}

// A primary that returns empty has a claim again before the secondary has seen it without one.
func TestPrimaryReturnsEmpty(t *testing.T) {
	t.Parallel()
	for _, durable := range []bool{false, true} {
		simulated(t, fmt.Sprint("durable ", durable), func(t *simulation) {
			first := interior(t, "A", topicSection("news"))
			if durable {
				first.sections = append(first.sections, storeSection(t))
			}
			second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
			startInTurn("news", first, second)
			second.archive("news")
			first.process.Kill()
			time.Sleep(20 * time.Second)
			if err := os.RemoveAll(first.process.(*simProcess).data); err != nil {
				t.Fatal(err)
			}
			startApart(t, "news", first)()
			second.awaitOnline(first)
			second.publish("news", "later")
			second.expectArchived("news", "later")
		})
	}
}

// QUEUE 2.12: a replicated topic that has lost its template does not hide the template of a broker that is none of its sites.
func TestReplicatedTemplateIsRemovedAtASecondary(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		template := replicatedSection("topicTemplate", "news")
		first := interior(t, "A", storeSection(t), template)
		second := interior(t, "B", storeSection(t), template).join(first)
		startInTurn("news.eu", first, second)
		second.consume("news.eu", subscriberAt(second))
		second.replaceSection(template, "")
		second.reload()
		expectPublishes("news.eu", []*router{first, second}, first, second)
	})
}

// A subscription to another topic is no copy, even while it has a consumer.
func TestMergeBesideASubscriptionInUse(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"), topicSection("other"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		heal := startApart(t, "news", first, second)
		second.archive("news")
		consumer := dialAs(t, first.clients, "archive").session().receiver("other", durableSubscriber("news"))
		heal()
		first.awaitOnline(second)
		first.connect(t).sender(named, "news").expectNoCredit()
		consumer.detach()
		first.publish("news", "later")
		first.expectArchived("news", "later")
	})
}

// The consumers of a shared subscription do not wait silently for one of its name that has another selector.
func TestSharedSubscriptionsThatDifferMeet(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		heal := startApart(t, "news", first, second)
		var consumers []*receiver
		for i, r := range []*router{first, second} {
			consumers = append(consumers, dialAs(t, r.clients, "app").session().receiver("news", sharedSubscriber("work", false), withSelector(fmt.Sprint("n = ", i))))
		}
		heal()
		rig.Eventually(t, 20*time.Second, func() bool {
			return slices.ContainsFunc(consumers, func(l *receiver) bool { return locked(l.conn, func() bool { return l.peerDetach != nil }) })
		}, func() string { return "both consumers are still attached" })
	})
}

// The store keeps the template's record, but none of its topics.
func TestPrimaryWithATemplateInMemoryRestarts(t *testing.T) {
	t.Parallel()
	template := func(durable string) string {
		return section("topicTemplate", attributes{"prefix": "news", "durable": durable})
	}
	for _, later := range []string{"no", "yes"} {
		simulated(t, "durable later: "+later, func(t *simulation) {
			first := interior(t, "A", storeSection(t), template("no"))
			second := interior(t, "B", storeSection(t), template("no")).join(first)
			startInTurn("news.eu", first, second)
			second.archive("news.eu")
			first.replaceSection(template("no"), template(later))
			first.reload()
			time.Sleep(time.Second)
			first.process.Terminate(t)
			start(first)
			first.awaitOnline(second)
			first.publish("news.eu", "later")
			first.expectArchived("news.eu", "later")
		})
	}
}

// A promoted copy has the subscriptions of the primary that it replaces, so it needs no merge.
func TestSwitchoverWhileASecondaryIsOffline(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		third := interior(t, "C", storeSection(t), topicSection("news")).join(p.hub)
		p.hub.reload()
		start(third)
		third.awaitOnline(p.first)
		p.hub.awaitOnline(third)
		p.hub.consume("news", subscriberAt(third))
		third.process.Terminate(t)
		for _, site := range []*router{p.second, p.first} {
			site.awaitReplica("orders", 0)
			site.promoteAll(false)
			p.hub.publish("news", site.id)
		}
		p.hub.consume("news", subscriberAt(third), "B", "A")
	})
}

// The topics of a removed template pass to a shorter one, whose primary is another broker.
func TestShorterTemplateTakesOverSubscriptions(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		shorter, longer := section("topicTemplate", attributes{"prefix": "news"}), section("topicTemplate", attributes{"prefix": "news.eu"})
		first := interior(t, "A", storeSection(t), shorter)
		second := interior(t, "B", storeSection(t), shorter, longer).join(first)
		startInTurn("news.us", first, second)
		second.archive("news.eu")
		second.replaceSection(longer, "")
		second.reload()
		time.Sleep(time.Second)
		first.publish("news.eu", "later")
		first.expectArchived("news.eu", "later")
	})
}

// A copy that was promoted by force may lack a subscription that a secondary has.
func TestForcedPromotionBesideASecondary(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		third := interior(t, "C", storeSection(t), topicSection("news")).join(p.hub)
		p.hub.reload()
		start(third)
		third.awaitOnline(p.first)
		p.hub.awaitOnline(third)
		heal := t.cutOff(p.second)
		p.hub.consume("news", subscriberAt(third))
		p.first.process.Kill()
		heal()
		p.second.awaitOnline(third)
		p.second.promoteAll(true)
		p.hub.publish("news", "later")
		p.hub.consume("news", subscriberAt(third), "later")
	})
}

// A topic stays in memory when a durable template takes the place of the one that has created it.
func TestTopicInMemoryPassesToAShorterTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		shorter, longer := section("topicTemplate", attributes{"prefix": "news"}), section("topicTemplate", attributes{"prefix": "news.eu", "durable": "no"})
		first := interior(t, "A", storeSection(t), longer)
		second := interior(t, "B", storeSection(t), shorter).join(first)
		start(first)
		first.consume("news.eu", subscriberAt(first))
		first.replaceSection(longer, shorter)
		first.reload()
		start(second)
		second.awaitOnline(first)
		first.awaitOnline(second)
		second.archive("news.eu")
		first.process.Terminate(t)
		start(first)
		first.awaitOnline(second)
		first.publish("news.eu", "later")
		first.expectArchived("news.eu", "later")
	})
}

// The secondary would keep the former subscription, which would stop a later merge or take the place of the new one.
func TestReplacementNeedsEveryBroker(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"), topicSection("sport"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		startInTurn("news", first, second)
		blank := []linkOption{durableSubscriber("blank"), withSelector(" ")}
		first.archive("news")
		first.consume("news", blank)
		second.process.Terminate(t)
		first.publish("news", "kept")
		first.consume("news", blank, "kept")
		s := dialAs(t, first.clients, "archive").session()
		t.expectError(s.receiver("sport", durableSubscriber("news")).expectRefusal(), "unavailable")
		s.conn.close()
		first.expectArchived("news", "kept")

		l := dialAs(t, first.clients, "archive").session().requestReceiver("news", durableSubscriber("news"), withSelector("n = 1"))
		if l.within(10*time.Second, l.isAnswered) {
			t.Fatal("another selector was confirmed while a broker of the topic was offline")
		}
		start(second)
		l.await("the peer's attach", l.isAnswered)
		second.agent(t).await("subscription", archiveOf("news"), attributes{"selector": "n = 1"})
	})
}

// An older broker beside the sites stays a secondary.
func TestPromotedSiteStaysThePrimary(t *testing.T) {
	t.Parallel()
	for _, forced := range []bool{false, true} {
		simulated(t, fmt.Sprint("forced: ", forced), func(t *simulation) {
			hub := interior(t, "H")
			first := interior(t, "A", replicatedSection("topic", "news")).join(hub)
			second, older := interior(t, "B").join(hub), interior(t, "C", storeSection(t), topicSection("news")).join(hub)
			formSites(first, second)
			heal := t.cutOff(older)
			start(hub, older)
			time.Sleep(time.Second)
			start(first, second)
			hub.awaitOnline(first, second)
			hub.archive("news")
			heal()
			hub.awaitOnline(older)
			hub.archive("news")
			second.awaitReplica(archiveOf("news"), 0)
			if forced {
				first.process.Kill()
			}
			second.promoteAll(forced)
			hub.publish("news", "later")
			second.agent(t).await("topic", "news", attributes{"subscriptionCount": 1, "msgDepth": 1})
		})
	}
}

// The sites are older than the primary, and publishers would wait for the offline broker if the promoted site took its place.
func TestPromotedSiteStaysASecondary(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		hub := interior(t, "H")
		host := func(id string) *router { return interior(t, id, storeSection(t), topicSection("news")).join(hub) }
		first, second := interior(t, "A", replicatedSection("topic", "news")).join(hub), interior(t, "B").join(hub)
		primary, offline := host("C"), host("D")
		formSites(first, second)
		heal := t.cutOff(hub)
		start(hub, first, second)
		time.Sleep(time.Second)
		start(primary, offline)
		primary.archive("news")
		heal()
		hub.awaitOnline(first, second, primary, offline)
		hub.archive("news")
		second.awaitReplica(archiveOf("news"), 0)
		offline.process.Terminate(t)
		second.promoteAll(false)
		hub.publish("news", "later")
		primary.agent(t).await("topic", "news", attributes{"msgDepth": 1})
	})
}

// A fenced site says that it is a standby, although it may never have sent its last subscription.
func TestSecondaryReturnsAfterAForcedPromotion(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, nil, nil)
		third := interior(t, "C", storeSection(t), topicSection("news")).join(p.hub)
		p.hub.reload()
		start(third)
		p.hub.awaitOnline(third)
		heal := t.cutOff(p.second)
		p.hub.consume("news", subscriberAt(third))
		third.process.Terminate(t)
		p.first.process.Kill()
		heal()
		p.hub.awaitOnline(p.second)
		p.second.promoteAll(true)
		p.second.agent(t).must("DELETE", "replicationBridge", "bridge", nil)
		start(p.first)
		p.first.agent(t).await("topic", "news", attributes{"site": "former"})
		start(third)
		p.hub.awaitOnline(third)
		p.second.agent(t).await("topic", "news", attributes{"subscriptionCount": 2})
		p.hub.publish("news", "later")
		p.hub.consume("news", subscriberAt(third), "later")
	})
}

// An edge router counts as online for a while after it has stopped answering.
func TestSubscriptionDoesNotMoveWithoutASilentSecondary(t *testing.T) {
	t.Parallel()
	for _, restricted := range []bool{false, true} {
		simulated(t, fmt.Sprint("restricted: ", restricted), func(t *simulation) {
			first, port := restrictingHub(t, storeSection(t), topicSection("site/news"), topicSection("sport"))
			if !restricted {
				port = first.listen(attributes{"role": "edge"})
			}
			second := edge(t, "E", storeSection(t), topicSection("site/news"))
			second.connectTo(port)
			startInTurn("site/news", first, second)
			first.archive("site/news")
			t.network.Block(simnet.Between("H", "E"))
			l := dialAs(t, first.clients, "archive").session().receiver("sport", durableSubscriber("site/news"))
			t.expectError(l.expectRefusal(), "unavailable")
			first.agent(t).await("topic", "site/news", attributes{"subscriptionCount": 2})
		})
	}
}

func TestUnsubscribeEndsTheSubscriptionsToAllTopics(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		former := interior(t, "A", storeSection(t), topicSection("news"))
		home := interior(t, "B", storeSection(t), topicSection("sport")).join(former)
		start(former, home)
		home.awaitOnline(former)
		options := []linkOption{durableSubscriber("moving")}
		home.consume("news", options)
		former.process.Terminate(t)
		home.consume("sport", options)
		start(former)
		home.awaitOnline(former)
		dialAs(t, home.clients, "archive").session().unsubscribe("moving")
		former.agent(t).await("topic", "news", attributes{"subscriptionCount": 0})
		home.agent(t).await("topic", "sport", attributes{"subscriptionCount": 0})
	})
}

func TestSelectorDoesNotChangeWithoutASilentSecondary(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"))
		second := edge(t, "E", storeSection(t), topicSection("news")).join(first)
		startInTurn("news", first, second)
		first.archive("news")
		first.publish("news", "kept")
		heal := t.network.Block(simnet.Between("A", "E"))
		l := dialAs(t, first.clients, "archive").session().requestReceiver("news", durableSubscriber("news"), withSelector("n = 1"))
		if l.within(25*time.Second, l.isAnswered) {
			t.Fatal("the attach was answered")
		}
		first.agent(t).await("subscription", archiveOf("news"), attributes{"msgDepth": 1})
		heal()
		l.await("the peer's attach", l.isAnswered)
		second.agent(t).await("subscription", archiveOf("news"), attributes{"selector": "n = 1"})
	})
}

// The secondary's copy may be outdated, and would replace the primary's when that returns.
func TestResumeNeedsThePrimary(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		first := interior(t, "A", storeSection(t), topicSection("news"))
		second := interior(t, "B", storeSection(t), topicSection("news")).join(first)
		startInTurn("news", first, second)
		second.archive("news")
		first.process.Terminate(t)
		t.expectError(dialAs(t, second.clients, "archive").session().findSubscription("news").expectRefusal(), "unavailable")
	})
}
