package topics

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios in which the brokers of a topic have different subscriptions (QUEUE 7.1).

// subscriberAt returns the options of the durable subscription that is made at a router.
func subscriberAt(r *Router) []LinkOption { return []LinkOption{DurableSubscriber("at " + r.ID)} }

// startApart starts routers that cannot reach any other, and makes a subscription at each.
func startApart(t *Simulation, topic string, routers ...*Router) (heal func()) {
	var heals []func()
	for _, r := range routers {
		heals = append(heals, t.CutOff(r))
		Start(r)
		r.Consume(topic, subscriberAt(r))
	}
	return func() {
		for _, heal := range heals {
			heal()
		}
	}
}

// startInTurn makes the first of two routers the primary by a subscription, and then starts the second.
func startInTurn(topic string, first, second *Router) {
	Start(first)
	first.Consume(topic, subscriberAt(first))
	Start(second)
	second.AwaitOnline(first)
	first.AwaitOnline(second)
}

// expectPublishes checks that a publish at each of the routers reaches the subscriptions that were made at the others.
func expectPublishes(topic string, routers []*Router, subscribers ...*Router) {
	var want []string
	for _, r := range routers {
		r.Publish(topic, r.ID)
		want = append(want, r.ID)
	}
	for _, r := range subscribers {
		routers[0].Consume(topic, subscriberAt(r), want...)
	}
}

func TestBrokersMeetWithTopicsOfATemplateThatWereUpdated(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), EventsTemplate)
		b := Interior(t, "B", StoreSection(t), EventsTemplate).Join(a)
		heal := startApart(t, "events.eu", a, b)
		a.Agent(t).Change("topic", "events.eu", "maxCount", 1000)
		b.Agent(t).Change("topic", "events.eu", "maxCount", 1000)
		heal()
		a.AwaitOnline(b)
		b.AwaitOnline(a)
		expectPublishes("events.eu", []*Router{a, b}, a, b)
	})
}

// The second site replicates its copy back, and the first site's empty subscription becomes the replica of that.
func TestMergeKeepsTheCopyOfASubscriptionThatBecomesItsReplica(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{ReplicatedSection("topicTemplate", "events")}, nil)
		time.Sleep(5 * time.Second)
		p.Hub.Archive("events.eu")
		p.First.Agent(t).Change("topic", "events.eu", "generateQueueEvents", 0)
		time.Sleep(10 * time.Second)
		p.Second.Agent(t).Must("DELETE", "topic", "events.eu", nil) // the stale replica
		p.Second.PromoteAll(false)
		time.Sleep(20 * time.Second)
		p.Hub.Publish("events.eu", "after")
		p.Hub.ExpectArchived("events.eu", "after")
	})
}

func TestBrokersMeetWithDifferentSubscriptions(t *testing.T) {
	t.Parallel()
	topic, template := TopicSection("news.eu"), Section("topicTemplate", Attributes{"prefix": "news"})
	for name, sections := range map[string][]string{
		"topics":          {topic, topic},
		"three topics":    {topic, topic, topic},
		"templates":       {template, template},
		"three templates": {template, template, template},
		"topic first":     {topic, template},
		"template first":  {template, topic},
		"longer template": {template, Section("topicTemplate", Attributes{"prefix": "news.eu"})},
	} {
		Simulated(t, name, func(t *Simulation) {
			hub := Interior(t, "H")
			var hosts []*Router
			for i, s := range sections {
				hosts = append(hosts, Interior(t, fmt.Sprint("R", i), StoreSection(t), s).Join(hub))
			}
			Start(hub)
			startApart(t, "news.eu", hosts...)()
			time.Sleep(15 * time.Second)
			expectPublishes("news.eu", append(hosts, hub), hosts...)
		})
	}
}

// The publishers of a broker move to the other one only after its subscriptions have.
func TestMergeUnderTrafficLosesNoPublish(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		heal := startApart(t, "news", first, second)
		for i := range 150 {
			second.Consume("news", []LinkOption{DurableSubscriber(fmt.Sprint("many ", i))})
		}
		screen, publisher := second.Connect(t).Receiver("news"), second.Connect(t).Sender(Named, "news")
		screen.AcceptAll()
		heal()
		for _, m := range Numbered(400) {
			publisher.PutWithRetry(m)
			time.Sleep(20 * time.Millisecond)
		}
		first.Agent(t).Await("topic", "news", Attributes{"subscriptionCount": 153})
		time.Sleep(time.Second)
		screen.Check(screen.Unread(), Numbers(0, 400))
		for _, options := range [][]LinkOption{subscriberAt(second), {DurableSubscriber("many 149")}} {
			second.ConsumeInAnyOrder("news", options, Numbers(0, 400)...)
		}
	})
}

func TestForgottenPrimaryReturns(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		startInTurn("news", first, second)
		first.Process.Kill()
		second.AwaitOffline(first)
		second.Agent(t).Must("FORGET", "knownBroker", "A:broker", nil)
		second.Consume("news", subscriberAt(second))
		Start(first)
		second.AwaitOnline(first)
		expectPublishes("news", []*Router{second, first}, first, second)
	})
}

// The broker that takes the place of a forgotten primary may lack a subscription that a third one has.
func TestSuccessorOfAForgottenPrimary(t *testing.T) {
	t.Parallel()
	Simulate(t, 20*time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		host := func(id string) *Router { return Interior(t, id, StoreSection(t), TopicSection("news")).Join(hub) }
		oldest, primary, third := host("A"), host("B"), host("C")
		heal := t.CutOff(oldest)
		Start(oldest, hub, primary)
		time.Sleep(time.Second)
		Start(third)
		third.AwaitOnline(primary)
		third.Consume("news", subscriberAt(third))
		heal()
		oldest.AwaitOnline(primary, third)
		hub.Consume("news", subscriberAt(hub))
		primary.Process.Kill()
		oldest.AwaitOffline(primary)
		hub.AwaitOffline(primary)
		third.AwaitOffline(primary)
		oldest.Agent(t).Must("FORGET", "knownBroker", "B:broker", nil)
		expectPublishes("news", []*Router{oldest, hub, third}, third, hub)
	})
}

func TestRestrictedEdgeSharesATopic(t *testing.T) {
	t.Parallel()
	for name, s := range map[string]string{
		"topic": TopicSection("site/news/eu"), "template": Section("topicTemplate", Attributes{"prefix": "site/news"}),
	} {
		for _, subscribedAtHub := range []bool{false, true} {
			Simulated(t, fmt.Sprint(name, " ", subscribedAtHub), func(t *Simulation) {
				hub, port := RestrictingHub(t, StoreSection(t), s)
				site := Edge(t, "E", StoreSection(t), s)
				site.ConnectTo(port)
				subscribers := []*Router{site}
				Start(hub)
				if subscribedAtHub {
					hub.Consume("site/news/eu", subscriberAt(hub))
					subscribers = append(subscribers, hub)
				}
				startApart(t, "site/news/eu", site)()
				for range 2 {
					site.AwaitOnline(hub)
					hub.AwaitOnline(site)
					expectPublishes("site/news/eu", []*Router{hub, site}, subscribers...)
					site.Process.Terminate(t)
					Start(site)
				}
			})
		}
	}
}

// A copy never replaces a subscription. Publishers wait until its client has decided.
func TestMergeOfSubscriptionsThatDiffer(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		third := Interior(t, "C", StoreSection(t), TopicSection("news")).Join(first)
		heal := startApart(t, "news", first, second)
		first.Consume("news", []LinkOption{DurableSubscriber("news"), WithSelector("n = 1")})
		second.Archive("news")
		heal()
		Start(third)
		second.AwaitOnline(first, third)
		third.Process.Terminate(t) // the consumer of an existing subscription does not wait for it
		first.AwaitOffline(third)
		second.AwaitOffline(third)
		first.Connect(t).Sender(Named, "news").ExpectNoCredit()
		first.Agent(t).Await("nameConflict", "news", Attributes{"conflict": "subscriptions", "broker": "A:broker", "otherBroker": "B:broker"})
		if status, err := second.Agent(t).Call("READ", "nameStatus", "news", nil); !strings.Contains(fmt.Sprint(status), "another topic, selector or kind") {
			t.Errorf("the status is %v, error %v, want the subscription that differs", status, err)
		}

		first.Archive("news")
		first.Publish("news", "later")
		first.ExpectArchived("news", "later")
		first.Consume("news", subscriberAt(second), "later")
	})
}

func TestDeletionAtASecondaryDetachesNoSubscriber(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		startInTurn("news", first, second)
		subscribers := []*Receiver{first.Connect(t).Receiver("news", DurableSubscriber("all")), second.Connect(t).Receiver("news")}
		second.Agent(t).Must("DELETE", "topic", "news", nil)
		time.Sleep(time.Second)
		first.Publish("news", "later")
		for _, l := range subscribers {
			l.Fetch("later")
		}
	})
}

// A primary that returns empty has a claim again before the secondary has seen it without one.
func TestPrimaryReturnsEmpty(t *testing.T) {
	t.Parallel()
	for _, durable := range []bool{false, true} {
		Simulated(t, fmt.Sprint("durable ", durable), func(t *Simulation) {
			first := Interior(t, "A", TopicSection("news"))
			if durable {
				first.Sections = append(first.Sections, StoreSection(t))
			}
			second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
			startInTurn("news", first, second)
			second.Archive("news")
			first.Process.Kill()
			time.Sleep(20 * time.Second)
			if err := os.RemoveAll(first.Process.(*SimProcess).Data); err != nil {
				t.Fatal(err)
			}
			startApart(t, "news", first)()
			second.AwaitOnline(first)
			second.Publish("news", "later")
			second.ExpectArchived("news", "later")
		})
	}
}

// QUEUE 2.12: a replicated topic that has lost its template does not hide the template of a broker that is none of its sites.
func TestReplicatedTemplateIsRemovedAtASecondary(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		template := ReplicatedSection("topicTemplate", "news")
		first := Interior(t, "A", StoreSection(t), template)
		second := Interior(t, "B", StoreSection(t), template).Join(first)
		startInTurn("news.eu", first, second)
		second.Consume("news.eu", subscriberAt(second))
		second.ReplaceSection(template, "")
		second.Reload()
		expectPublishes("news.eu", []*Router{first, second}, first, second)
	})
}

// A subscription to another topic is no copy, even while it has a consumer.
func TestMergeBesideASubscriptionInUse(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"), TopicSection("other"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		heal := startApart(t, "news", first, second)
		second.Archive("news")
		consumer := DialAs(t, first.Clients, "archive").Session().Receiver("other", DurableSubscriber("news"))
		heal()
		first.AwaitOnline(second)
		first.Connect(t).Sender(Named, "news").ExpectNoCredit()
		consumer.Detach()
		first.Publish("news", "later")
		first.ExpectArchived("news", "later")
	})
}

// The consumers of a shared subscription do not wait silently for one of its name that has another selector.
func TestSharedSubscriptionsThatDifferMeet(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		heal := startApart(t, "news", first, second)
		var consumers []*Receiver
		for i, r := range []*Router{first, second} {
			consumers = append(consumers, DialAs(t, r.Clients, "app").Session().Receiver("news", SharedSubscriber("work", false), WithSelector(fmt.Sprint("n = ", i))))
		}
		heal()
		rig.Eventually(t, 20*time.Second, func() bool {
			return slices.ContainsFunc(consumers, func(l *Receiver) bool { return Locked(l.Conn, func() bool { return l.PeerDetach != nil }) })
		}, func() string { return "both consumers are still attached" })
	})
}

// The store keeps the template's record, but none of its topics.
func TestPrimaryWithATemplateInMemoryRestarts(t *testing.T) {
	t.Parallel()
	template := func(durable string) string {
		return Section("topicTemplate", Attributes{"prefix": "news", "durable": durable})
	}
	for _, later := range []string{"no", "yes"} {
		Simulated(t, "durable later: "+later, func(t *Simulation) {
			first := Interior(t, "A", StoreSection(t), template("no"))
			second := Interior(t, "B", StoreSection(t), template("no")).Join(first)
			startInTurn("news.eu", first, second)
			second.Archive("news.eu")
			first.ReplaceSection(template("no"), template(later))
			first.Reload()
			time.Sleep(time.Second)
			first.Process.Terminate(t)
			Start(first)
			first.AwaitOnline(second)
			first.Publish("news.eu", "later")
			first.ExpectArchived("news.eu", "later")
		})
	}
}

// A promoted copy has the subscriptions of the primary that it replaces, so it needs no merge.
func TestSwitchoverWhileASecondaryIsOffline(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		third := Interior(t, "C", StoreSection(t), TopicSection("news")).Join(p.Hub)
		p.Hub.Reload()
		Start(third)
		third.AwaitOnline(p.First)
		p.Hub.AwaitOnline(third)
		p.Hub.Consume("news", subscriberAt(third))
		third.Process.Terminate(t)
		for _, site := range []*Router{p.Second, p.First} {
			site.AwaitReplica("orders", 0)
			site.PromoteAll(false)
			p.Hub.Publish("news", site.ID)
		}
		p.Hub.Consume("news", subscriberAt(third), "B", "A")
	})
}

// The topics of a removed template pass to a shorter one, whose primary is another broker.
func TestShorterTemplateTakesOverSubscriptions(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		shorter, longer := Section("topicTemplate", Attributes{"prefix": "news"}), Section("topicTemplate", Attributes{"prefix": "news.eu"})
		first := Interior(t, "A", StoreSection(t), shorter)
		second := Interior(t, "B", StoreSection(t), shorter, longer).Join(first)
		startInTurn("news.us", first, second)
		second.Archive("news.eu")
		second.ReplaceSection(longer, "")
		second.Reload()
		time.Sleep(time.Second)
		first.Publish("news.eu", "later")
		first.ExpectArchived("news.eu", "later")
	})
}

// A copy that was promoted by force may lack a subscription that a secondary has.
func TestForcedPromotionBesideASecondary(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		third := Interior(t, "C", StoreSection(t), TopicSection("news")).Join(p.Hub)
		p.Hub.Reload()
		Start(third)
		third.AwaitOnline(p.First)
		p.Hub.AwaitOnline(third)
		heal := t.CutOff(p.Second)
		p.Hub.Consume("news", subscriberAt(third))
		p.First.Process.Kill()
		heal()
		p.Second.AwaitOnline(third)
		p.Second.PromoteAll(true)
		p.Hub.Publish("news", "later")
		p.Hub.Consume("news", subscriberAt(third), "later")
	})
}

// A topic stays in memory when a durable template takes the place of the one that has created it.
func TestTopicInMemoryPassesToAShorterTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		shorter, longer := Section("topicTemplate", Attributes{"prefix": "news"}), Section("topicTemplate", Attributes{"prefix": "news.eu", "durable": "no"})
		first := Interior(t, "A", StoreSection(t), longer)
		second := Interior(t, "B", StoreSection(t), shorter).Join(first)
		Start(first)
		first.Consume("news.eu", subscriberAt(first))
		first.ReplaceSection(longer, shorter)
		first.Reload()
		Start(second)
		second.AwaitOnline(first)
		first.AwaitOnline(second)
		second.Archive("news.eu")
		first.Process.Terminate(t)
		Start(first)
		first.AwaitOnline(second)
		first.Publish("news.eu", "later")
		first.ExpectArchived("news.eu", "later")
	})
}

// The secondary would keep the former subscription, which would stop a later merge or take the place of the new one.
func TestReplacementNeedsEveryBroker(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"), TopicSection("sport"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		startInTurn("news", first, second)
		blank := []LinkOption{DurableSubscriber("blank"), WithSelector(" ")}
		first.Archive("news")
		first.Consume("news", blank)
		second.Process.Terminate(t)
		first.Publish("news", "kept")
		first.Consume("news", blank, "kept")
		s := DialAs(t, first.Clients, "archive").Session()
		t.ExpectError(s.Receiver("sport", DurableSubscriber("news")).ExpectRefusal(), "unavailable")
		s.Conn.Close()
		first.ExpectArchived("news", "kept")

		l := DialAs(t, first.Clients, "archive").Session().RequestReceiver("news", DurableSubscriber("news"), WithSelector("n = 1"))
		if l.Within(10*time.Second, l.IsAnswered) {
			t.Fatal("another selector was confirmed while a broker of the topic was offline")
		}
		Start(second)
		l.Await("the peer's attach", l.IsAnswered)
		second.Agent(t).Await("subscription", ArchiveOf("news"), Attributes{"selector": "n = 1"})
	})
}

// An older broker beside the sites stays a secondary.
func TestPromotedSiteStaysThePrimary(t *testing.T) {
	t.Parallel()
	for _, forced := range []bool{false, true} {
		Simulated(t, fmt.Sprint("forced: ", forced), func(t *Simulation) {
			hub := Interior(t, "H")
			first := Interior(t, "A", ReplicatedSection("topic", "news")).Join(hub)
			second, older := Interior(t, "B").Join(hub), Interior(t, "C", StoreSection(t), TopicSection("news")).Join(hub)
			FormSites(first, second)
			heal := t.CutOff(older)
			Start(hub, older)
			time.Sleep(time.Second)
			Start(first, second)
			hub.AwaitOnline(first, second)
			hub.Archive("news")
			heal()
			hub.AwaitOnline(older)
			hub.Archive("news")
			second.AwaitReplica(ArchiveOf("news"), 0)
			if forced {
				first.Process.Kill()
			}
			second.PromoteAll(forced)
			hub.Publish("news", "later")
			second.Agent(t).Await("topic", "news", Attributes{"subscriptionCount": 1, "msgDepth": 1})
		})
	}
}

// The sites are older than the primary, and publishers would wait for the offline broker if the promoted site took its place.
func TestPromotedSiteStaysASecondary(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		host := func(id string) *Router { return Interior(t, id, StoreSection(t), TopicSection("news")).Join(hub) }
		first, second := Interior(t, "A", ReplicatedSection("topic", "news")).Join(hub), Interior(t, "B").Join(hub)
		primary, offline := host("C"), host("D")
		FormSites(first, second)
		heal := t.CutOff(hub)
		Start(hub, first, second)
		time.Sleep(time.Second)
		Start(primary, offline)
		primary.Archive("news")
		heal()
		hub.AwaitOnline(first, second, primary, offline)
		hub.Archive("news")
		second.AwaitReplica(ArchiveOf("news"), 0)
		offline.Process.Terminate(t)
		second.PromoteAll(false)
		hub.Publish("news", "later")
		primary.Agent(t).Await("topic", "news", Attributes{"msgDepth": 1})
	})
}

// A fenced site says that it is a standby, although it may never have sent its last subscription.
func TestSecondaryReturnsAfterAForcedPromotion(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, nil, nil)
		third := Interior(t, "C", StoreSection(t), TopicSection("news")).Join(p.Hub)
		p.Hub.Reload()
		Start(third)
		p.Hub.AwaitOnline(third)
		heal := t.CutOff(p.Second)
		p.Hub.Consume("news", subscriberAt(third))
		third.Process.Terminate(t)
		p.First.Process.Kill()
		heal()
		p.Hub.AwaitOnline(p.Second)
		p.Second.PromoteAll(true)
		p.Second.Agent(t).Must("DELETE", "replicationBridge", "bridge", nil)
		Start(p.First)
		p.First.Agent(t).Await("topic", "news", Attributes{"site": "former"})
		Start(third)
		p.Hub.AwaitOnline(third)
		p.Second.Agent(t).Await("topic", "news", Attributes{"subscriptionCount": 2})
		p.Hub.Publish("news", "later")
		p.Hub.Consume("news", subscriberAt(third), "later")
	})
}

// An edge router counts as online for a while after it has stopped answering.
func TestSubscriptionDoesNotMoveWithoutASilentSecondary(t *testing.T) {
	t.Parallel()
	for _, restricted := range []bool{false, true} {
		Simulated(t, fmt.Sprint("restricted: ", restricted), func(t *Simulation) {
			first, port := RestrictingHub(t, StoreSection(t), TopicSection("site/news"), TopicSection("sport"))
			if !restricted {
				port = first.Listen(Attributes{"role": "edge"})
			}
			second := Edge(t, "E", StoreSection(t), TopicSection("site/news"))
			second.ConnectTo(port)
			startInTurn("site/news", first, second)
			first.Archive("site/news")
			t.Network.Block(simnet.Between("H", "E"))
			l := DialAs(t, first.Clients, "archive").Session().Receiver("sport", DurableSubscriber("site/news"))
			t.ExpectError(l.ExpectRefusal(), "unavailable")
			first.Agent(t).Await("topic", "site/news", Attributes{"subscriptionCount": 2})
		})
	}
}

func TestUnsubscribeEndsTheSubscriptionsToAllTopics(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		former := Interior(t, "A", StoreSection(t), TopicSection("news"))
		home := Interior(t, "B", StoreSection(t), TopicSection("sport")).Join(former)
		Start(former, home)
		home.AwaitOnline(former)
		options := []LinkOption{DurableSubscriber("moving")}
		home.Consume("news", options)
		former.Process.Terminate(t)
		home.Consume("sport", options)
		Start(former)
		home.AwaitOnline(former)
		DialAs(t, home.Clients, "archive").Session().Unsubscribe("moving")
		former.Agent(t).Await("topic", "news", Attributes{"subscriptionCount": 0})
		home.Agent(t).Await("topic", "sport", Attributes{"subscriptionCount": 0})
	})
}

func TestSelectorDoesNotChangeWithoutASilentSecondary(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"))
		second := Edge(t, "E", StoreSection(t), TopicSection("news")).Join(first)
		startInTurn("news", first, second)
		first.Archive("news")
		first.Publish("news", "kept")
		heal := t.Network.Block(simnet.Between("A", "E"))
		l := DialAs(t, first.Clients, "archive").Session().RequestReceiver("news", DurableSubscriber("news"), WithSelector("n = 1"))
		if l.Within(25*time.Second, l.IsAnswered) {
			t.Fatal("the attach was answered")
		}
		first.Agent(t).Await("subscription", ArchiveOf("news"), Attributes{"msgDepth": 1})
		heal()
		l.Await("the peer's attach", l.IsAnswered)
		second.Agent(t).Await("subscription", ArchiveOf("news"), Attributes{"selector": "n = 1"})
	})
}

// The secondary's copy may be outdated, and would replace the primary's when that returns.
func TestResumeNeedsThePrimary(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		first := Interior(t, "A", StoreSection(t), TopicSection("news"))
		second := Interior(t, "B", StoreSection(t), TopicSection("news")).Join(first)
		startInTurn("news", first, second)
		second.Archive("news")
		first.Process.Terminate(t)
		t.ExpectError(DialAs(t, second.Clients, "archive").Session().FindSubscription("news").ExpectRefusal(), "unavailable")
	})
}
