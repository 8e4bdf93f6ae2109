package topics

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 7.11: a wildcard gets only the topics that policy allows, wherever that policy applies.
func TestWildcardObeysPolicy(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker", "edge"} {
		Simulated(t, role, func(t *Simulation) {
			const forEdge = `"targets": "*", "managementScope": "none", `
			hub := Interior(t, "H", StoreSection(t), EventsTemplate, Section("policy", Attributes{"enableVhostPolicy": "yes"}),
				Section("subscription", Attributes{"name": "events.#::audit"}),
				RouterVhost("$default", `"sources": "*", "targets": "*"`),
				RouterVhost("words", forEdge+`"sourcePattern": "events.*, _$qd.#, words, $subscription"`),
				RouterVhost("prefix", forEdge+`"sources": "events.*, _$qd.*, prefix, $subscription"`))
			ports, routers := map[string]int{}, []*Router{hub}
			for _, vhost := range []string{"words", "prefix"} {
				if ports[vhost] = hub.Listen(Attributes{"role": role, "policyVhost": vhost}); role == "edge" {
					site := Edge(t, vhost)
					site.ConnectTo(ports[vhost])
					ports[vhost], routers = site.Clients, append(routers, site)
				}
			}
			Start(routers...)
			time.Sleep(10 * time.Second)
			hub.Archive("events.#")

			words, prefix := DialAs(t, ports["words"], "archive").Session(), DialAs(t, ports["prefix"], "archive").Session()
			words.ExpectRefused("events.#", "not among this user's sources")
			words.ExpectRefused("events.#::audit", "disallowed")
			prefix.ExpectRefused("events.#::audit", "disallowed")
			words.Conn.Session().ExpectRefused("events.*", string(amqp.ErrCondUnauthorizedAccess), DurableSubscriber("events.#"))
			DialAs(t, ports["words"], "archive").Session().FindSubscription("events.#").ExpectRefusal()
			prefix.ExpectRefused("events.#", "allows more topics", DurableSubscriber("events.#"))
			one, any := words.Receiver("events.*"), prefix.Receiver("events.#")
			topics := []string{"events", "events.eu", "events/us", "events.eu.secret"}
			for _, topic := range topics {
				hub.Publish(topic, topic)
			}
			one.ExpectOnly("events.eu", "events/us")
			any.ExpectOnly("events.eu", "events.eu.secret")
			hub.ExpectArchived("events.#", topics...)
		})
	}
}

// A message to a declared wildcard subscription may name any topic as its own.
func TestSenderToADeclaredWildcardNeedsAllItsTopics(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const audit, anonymously = "events.#::audit", `"allowAnonymousSender": true, `
		r := Standalone(t, EventsTemplate, Section("subscription", Attributes{"name": audit}), Section("policy", Attributes{"enableVhostPolicy": "yes"}),
			RouterVhost("$default", `"sources": "*", "targets": "*"`),
			RouterVhost("some", anonymously+`"targetPattern": "events.*"`),
			RouterVhost("all", anonymously+`"targetPattern": "events.#"`),
			RouterVhost("listed", anonymously+`"targets": "`+audit+`"`))
		ports := map[string]int{}
		for _, vhost := range []string{"some", "all", "listed"} {
			ports[vhost] = r.Listen(Attributes{"policyVhost": vhost})
		}
		Start(r)
		s := Dial(t, ports["some"]).Session()
		s.Sender(Anonymous, audit).Send(Text("forged")).ExpectOutcome(amqp.CodeRejected)
		s.Sender(Named, audit).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed")
		for _, vhost := range []string{"all", "listed"} {
			s := Dial(t, ports[vhost]).Session()
			s.Sender(Named, audit).Put(Text(vhost))
			s.Sender(Anonymous, audit).Put(Text(vhost))
		}
		r.Connect(t).Receiver(audit).ExpectOnly("all", "all", "listed", "listed")
	})
}

// A tenant manages the subscriptions whose names are in its space, whoever has created them.
func TestWildcardInATenantsSpaceHasNoOtherMessages(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "acme"}), Section("topicTemplate", Attributes{"prefix": "example.com"}))
		Start(r)
		for _, tenant := range []string{"acme", "example.com"} {
			r.Archive(tenant + "/#")
			for _, topic := range []string{tenant, tenant + ".billing", tenant + ".eu/news", tenant + "/news"} {
				r.Publish(topic, topic)
			}
			r.ExpectArchived(tenant+"/#", tenant+"/news")
		}
	})
}

func TestWildcardStaysInItsTenant(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "*"}),
			Section("topicTemplate", Attributes{"prefix": "acme/hidden", "linkRoute": "no"}))
		acme := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"})
		direct := r.Listen(Attributes{"role": "broker"})
		Start(r)
		own, all := Dial(t, acme).Session().Receiver("#"), r.Connect(t).Receiver("#")
		for _, topic := range []string{"acme/news", "acme.eu/news", "acme", "other/news"} {
			r.Publish(topic, topic)
		}
		s := Dial(t, direct).Session()
		s.Sender(Named, "acme/hidden").Put(Text("hidden"))
		s.Sender(Named, s.Temporary("temporary-topic")).Put(Text("dynamic"))
		s = r.Connect(t)
		s.Sender(Named, s.Temporary("temporary-topic")).Put(Text("temporary"))
		ExpectTopics(own.ExpectOnly("acme/news"), "news")
		ExpectTopics(all.ExpectOnly("acme/news", "acme.eu/news", "acme", "other/news")[:1], "acme/news")
	})
}

// The publishers of many topics keep their credit while a wildcard subscription is stopped. Their messages wait.
func TestWildcardHasItsOwnSettings(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "events", "duplicateWindow": 10}),
			Section("topic", Attributes{"name": "events.volatile", "durable": false}))
		Start(r)
		r.Archive("events.*")
		s := r.Connect(t)
		for _, topic := range []string{"events.a", "events.a", "events.b", "events.volatile"} {
			m := Text(topic)
			m.Properties = &amqp.Properties{MessageID: "same"}
			s.Sender(Named, topic).Put(m)
		}
		r.Process.Kill()
		Start(r)
		r.ExpectArchived("events.*", "events.a", "events.b", "events.volatile")
	})
}

func TestWildcardHasItsOwnTTL(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"defaultTtl", "maxTtl"} {
		Simulated(t, setting, func(t *Simulation) {
			r := Standalone(t, StoreSection(t), EventsTemplate, Section("topic", Attributes{"name": "events.prices", setting: 500}))
			Start(r)
			r.Archive("events.*")
			r.Archive("events.prices")
			s := r.Connect(t)
			expiring := s.Receiver("events.prices", WithSelector("JMSExpiration > 0"))
			expiring.Grant(2)
			expiring.ExpectAttached()
			publisher, transaction := s.Sender(Named, "events.prices"), s.Controller().Declare()
			publisher.Put(Durable("sent"))
			transaction.Post(publisher, Durable("committed"))
			transaction.Commit()
			Accept(expiring.Receive(2)...)
			time.Sleep(time.Minute)
			r.ExpectArchived("events.*", "sent", "committed")
			r.ExpectArchived("events.prices")
		})
	}
}

func TestWildcardRemainsOneAfterAnUpdateOfItsTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), EventsTemplate, Section("subscription", Attributes{"name": "events.#::audit"}))
		Start(r)
		r.Agent(t).Change("topic", "events.#", "maxCount", 1000)
		for _, name := range []string{"events.#::updated", "events.#::restarted"} {
			r.Agent(t).MustCreate("subscription", name, nil)
			s := r.Connect(t)
			late := s.Receiver("events.#")
			late.ExpectAttached()
			r.Publish("events.eu", name)
			late.ExpectOnly(name)
			s.Receiver(name).ExpectOnly(name)
			r.Process.Terminate(t)
			Start(r)
		}
	})
}

func TestWildcardIsReplicatedWithItsTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{EventsTemplate}, nil)
		p.Hub.Archive("events.#")
		p.Hub.Publish("events.eu", "before")
		_, err := p.First.Agent(t).Update("topic", "events.#", Attributes{"generateQueueEvents": 2})
		t.ExpectError(err, "must have the template's generateQueueEvents")
		p.First.ReplaceSection(EventsTemplate, ReplicatedSection("topicTemplate", "events"))
		p.First.Reload()
		p.First.AwaitLog(`the wildcard "events.#" is not replicated as its template is`)
		p.First.Agent(t).Change("topic", "events.#", "generateQueueEvents", 2)
		p.Second.Agent(t).AwaitSubscriptions("events.#", Attributes{"msgDepth": 1})
		_, err = p.First.Agent(t).Update("topic", "events.#", Attributes{"generateQueueEvents": 0})
		t.ExpectError(err, "must have the template's generateQueueEvents")
		p.Second.PromoteAll(false)
		p.Hub.Publish("events.us", "after")
		p.Hub.ExpectArchived("events.#", "before", "after")
	})
}

func TestWildcardThatCannotBeServedIsRefused(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "A", StoreSection(t), EventsTemplate)
		other := Interior(t, "B", StoreSection(t), TopicSection("events.big.eu"), Section("topicTemplate", Attributes{"prefix": "events.far"})).Join(home)
		Start(home, other)
		home.AwaitOnline(other)
		other.AwaitOnline(home)
		time.Sleep(3 * time.Second)
		s := other.Connect(t)
		s.ExpectRefused("news.*", "no topicTemplate covers", Subscriber)
		s.ExpectRefused("events.*.eu", `matches the topic "events.big.eu"`)
		s.ExpectRefused("events.*", `matches the topicTemplate "events.far"`)
		s.ExpectRefused("events.near"+strings.Repeat(".*", queuelink.MaxWildcardWords), "at most 32 words")

		near := s.Receiver("events.near.*", DurableSubscriber("near"))
		near.Grant(1)
		s.Sender(Named, "events.near"+strings.Repeat(".x", queuelink.MaxWildcardWords)).Send(Text("long")).ExpectOutcome(amqp.CodeRejected)
		home.Publish("events"+strings.Repeat(".x", queuelink.MaxWildcardWords), "no wildcard starts like it")
		other.Agent(t).MustCreate("topic", "events.near.new", Attributes{"force": true})
		near.ExpectDetach(amqp.ErrCondNotImplemented)
		home.AwaitLog(`subscriptions miss messages, because the wildcard "events.near.*" matches the topic "events.near.new"`)
		other.Agent(t).MustCreate("topic", "events.near.newer", Attributes{"force": true})
		home.AwaitLog(`matches the topic "events.near.newer"`)
		other.Connect(t).Receiver("events.far.*").ExpectAttached()
	})
}

// A word wins over a * in the same position, even if its prefix is shorter.
func TestWildcardUnderAPatternIsRefusedForAShorterTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		home := Interior(t, "A", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "*.events"}))
		other := Interior(t, "B", StoreSection(t), Section("topicTemplate", Attributes{"prefix": "eu"})).Join(home)
		Start(home, other)
		home.AwaitOnline(other)
		time.Sleep(3 * time.Second)
		s := home.Connect(t)
		s.ExpectRefused("*.events.*", `matches the topicTemplate "eu"`)
		s.Receiver("us.events.*").ExpectAttached()
	})
}

func TestBrokersMeetWithWildcards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		a := Interior(t, "A", StoreSection(t), EventsTemplate)
		b := Interior(t, "B", StoreSection(t), EventsTemplate).Join(a)
		startApart(t, "events.*", a, b)()
		a.AwaitOnline(b)
		b.AwaitOnline(a)
		a.Publish("events.eu", "merged")
		a.Consume("events.*", subscriberAt(a), "merged")
		a.Consume("events.*", subscriberAt(b), "merged")
	})
}

// A topic that is promoted without its template leaves the wildcard behind.
func TestWildcardReportsATopicAtAnotherSite(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		p := StartSitePair(t, []string{EventsTemplate, ReplicatedSection("topic", "events.eu")}, nil)
		l := p.Hub.Connect(t).Receiver("events.*", DurableSubscriber("s"))
		l.ExpectAttached()
		l.Grant(1)
		p.Second.PromoteAll(false)
		l.ExpectDetach(amqp.ErrCondNotImplemented)
		p.First.AwaitLog(`the wildcard "events.*" matches the topic "events.eu"`)
	})
}

// The promoted site still has the replica of a topic that the template has deleted, and that a publisher then uses again.
func TestSwitchoverWaitsForALateSubscription(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu", "events.*"} {
		Simulated(t, source, func(t *Simulation) {
			p := StartSitePair(t, []string{ReplicatedSection("topicTemplate", "events")}, nil)
			p.Hub.Publish("events.eu", "unwanted")
			time.Sleep(5 * time.Second)
			time.AfterFunc(1500*time.Millisecond, t.Network.Block(simnet.Between("H", "B")))
			late := p.First.Connect(t).Receiver(source, DurableSubscriber("late"))
			late.ExpectAttached()
			p.First.Publish("events.eu", "before")
			p.Second.Agent(t).Must("PROMOTE", "replicationBridge", "bridge", nil)
			p.Second.Publish("events.eu", "after")
			time.Sleep(30 * time.Second)
			late.ExpectOnly("before", "after")
		})
	}
}

func TestLastValuesOfAWildcardAreThoseOfEachTopic(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, StoreSection(t), Section("topicTemplate", Attributes{"prefix": "events", "lastValueKey": "key"}))
		Start(r)
		r.Archive("events.*")
		s := r.Connect(t)
		for _, sent := range [][2]string{{"events.eu", "old"}, {"events.us", "us"}, {"events.eu", "eu"}} {
			m := Text(sent[1])
			m.ApplicationProperties = amqp.Map{{Key: "key", Value: "same"}}
			s.Sender(Named, sent[0]).Put(m)
		}
		r.ExpectArchived("events.*", "us", "eu")
	})
}
