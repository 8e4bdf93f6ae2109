package queues

import (
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/tests/internal/simnet"
)

var eventsTemplate = section("topicTemplate", attributes{"prefix": "events"})

// expectRefused checks that a receiver is refused with an error that contains a text.
func (s *session) expectRefused(address, text string, options ...linkOption) {
	s.conn.t.Helper()
	if err := s.receiver(address, options...).expectRefusal(); !strings.Contains(err.Error(), text) {
		s.conn.t.Errorf("%q was refused with %v, want %q", address, err, text)
	}
}

// QUEUE 7.11: a wildcard gets only the topics that policy allows, wherever that policy applies.
func TestWildcardObeysPolicy(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "broker", "edge"} {
		simulated(t, role, func(t *simulation) {
			const forEdge = `"targets": "*", "managementScope": "none", `
			hub := interior(t, "H", storeSection(t), eventsTemplate, section("policy", attributes{"enableVhostPolicy": "yes"}),
				section("subscription", attributes{"name": "events.#::audit"}),
				routerVhost("$default", `"sources": "*", "targets": "*"`),
				routerVhost("words", forEdge+`"sourcePattern": "events.*, _$qd.#, words, $subscription"`),
				routerVhost("prefix", forEdge+`"sources": "events.*, _$qd.*, prefix, $subscription"`))
			ports, routers := map[string]int{}, []*router{hub}
			for _, vhost := range []string{"words", "prefix"} {
				if ports[vhost] = hub.listen(attributes{"role": role, "policyVhost": vhost}); role == "edge" {
					site := edge(t, vhost)
					site.connectTo(ports[vhost])
					ports[vhost], routers = site.clients, append(routers, site)
				}
			}
			start(routers...)
			time.Sleep(10 * time.Second)
			hub.archive("events.#")

			words, prefix := dialAs(t, ports["words"], "archive").session(), dialAs(t, ports["prefix"], "archive").session()
			words.expectRefused("events.#", "not among this user's sources")
			words.expectRefused("events.#::audit", "disallowed")
			prefix.expectRefused("events.#::audit", "disallowed")
			words.conn.session().expectRefused("events.*", string(amqp.ErrCondUnauthorizedAccess), durableSubscriber("events.#"))
			dialAs(t, ports["words"], "archive").session().findSubscription("events.#").expectRefusal()
			prefix.expectRefused("events.#", "allows more topics", durableSubscriber("events.#"))
			one, any := words.receiver("events.*"), prefix.receiver("events.#")
			topics := []string{"events", "events.eu", "events/us", "events.eu.secret"}
			for _, topic := range topics {
				hub.publish(topic, topic)
			}
			one.expectOnly("events.eu", "events/us")
			any.expectOnly("events.eu", "events.eu.secret")
			hub.expectArchived("events.#", topics...)
		})
	}
}

// A message to a declared wildcard subscription may name any topic as its own.
func TestSenderToADeclaredWildcardNeedsAllItsTopics(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const audit, anonymously = "events.#::audit", `"allowAnonymousSender": true, `
		r := standalone(t, eventsTemplate, section("subscription", attributes{"name": audit}), section("policy", attributes{"enableVhostPolicy": "yes"}),
			routerVhost("$default", `"sources": "*", "targets": "*"`),
			routerVhost("some", anonymously+`"targetPattern": "events.*"`),
			routerVhost("all", anonymously+`"targetPattern": "events.#"`),
			routerVhost("listed", anonymously+`"targets": "`+audit+`"`))
		ports := map[string]int{}
		for _, vhost := range []string{"some", "all", "listed"} {
			ports[vhost] = r.listen(attributes{"policyVhost": vhost})
		}
		start(r)
		s := dial(t, ports["some"]).session()
		s.sender(anonymous, audit).send(text("forged")).expectOutcome(amqp.CodeRejected)
		s.sender(named, audit).expectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed")
		for _, vhost := range []string{"all", "listed"} {
			s := dial(t, ports[vhost]).session()
			s.sender(named, audit).put(text(vhost))
			s.sender(anonymous, audit).put(text(vhost))
		}
		r.connect(t).receiver(audit).expectOnly("all", "all", "listed", "listed")
	})
}

// A tenant manages the subscriptions whose names are in its space, whoever has created them.
func TestWildcardInATenantsSpaceHasNoOtherMessages(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), section("topicTemplate", attributes{"prefix": "acme"}), section("topicTemplate", attributes{"prefix": "example.com"}))
		start(r)
		for _, tenant := range []string{"acme", "example.com"} {
			r.archive(tenant + "/#")
			for _, topic := range []string{tenant, tenant + ".billing", tenant + ".eu/news", tenant + "/news"} {
				r.publish(topic, topic)
			}
			r.expectArchived(tenant+"/#", tenant+"/news")
		}
	})
}

func TestWildcardStaysInItsTenant(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("topicTemplate", attributes{"prefix": "*"}),
			section("topicTemplate", attributes{"prefix": "acme/hidden", "linkRoute": "no"}))
		acme := r.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"})
		direct := r.listen(attributes{"role": "broker"})
		start(r)
		own, all := dial(t, acme).session().receiver("#"), r.connect(t).receiver("#")
		for _, topic := range []string{"acme/news", "acme.eu/news", "acme", "other/news"} {
			r.publish(topic, topic)
		}
		s := dial(t, direct).session()
		s.sender(named, "acme/hidden").put(text("hidden"))
		s.sender(named, s.temporary("temporary-topic")).put(text("dynamic"))
		s = r.connect(t)
		s.sender(named, s.temporary("temporary-topic")).put(text("temporary"))
		expectTopics(own.expectOnly("acme/news"), "news")
		expectTopics(all.expectOnly("acme/news", "acme.eu/news", "acme", "other/news")[:1], "acme/news")
	})
}

// The publishers of many topics keep their credit while a wildcard subscription is stopped. Their messages wait.
func TestWildcardHasItsOwnSettings(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), section("topicTemplate", attributes{"prefix": "events", "persistAll": true, "duplicateWindow": 10}),
			section("topic", attributes{"name": "events.volatile", "durable": false}))
		start(r)
		r.archive("events.*")
		s := r.connect(t)
		for _, topic := range []string{"events.a", "events.a", "events.b", "events.volatile"} {
			m := text(topic)
			m.Properties = &amqp.Properties{MessageID: "same"}
			s.sender(named, topic).put(m)
		}
		r.process.Kill()
		start(r)
		r.expectArchived("events.*", "events.a", "events.b", "events.volatile")
	})
}

func TestWildcardHasItsOwnTTL(t *testing.T) {
	t.Parallel()
	for _, setting := range []string{"defaultTtl", "maxTtl"} {
		simulated(t, setting, func(t *simulation) {
			r := standalone(t, storeSection(t), eventsTemplate, section("topic", attributes{"name": "events.prices", setting: 500}))
			start(r)
			r.archive("events.*")
			r.archive("events.prices")
			s := r.connect(t)
			expiring := s.receiver("events.prices", withSelector("JMSExpiration > 0"))
			expiring.grant(2)
			expiring.expectAttached()
			publisher, transaction := s.sender(named, "events.prices"), s.controller().declare()
			publisher.put(durable("sent"))
			transaction.post(publisher, durable("committed"))
			transaction.commit()
			accept(expiring.receive(2)...)
			time.Sleep(time.Minute)
			r.expectArchived("events.*", "sent", "committed")
			r.expectArchived("events.prices")
		})
	}
}

func TestWildcardRemainsOneAfterAnUpdateOfItsTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), eventsTemplate, section("subscription", attributes{"name": "events.#::audit"}))
		start(r)
		r.agent(t).change("topic", "events.#", "maxCount", 1000)
		for _, name := range []string{"events.#::updated", "events.#::restarted"} {
			r.agent(t).mustCreate("subscription", name, nil)
			s := r.connect(t)
			late := s.receiver("events.#")
			late.expectAttached()
			r.publish("events.eu", name)
			late.expectOnly(name)
			s.receiver(name).expectOnly(name)
			r.process.Terminate(t)
			start(r)
		}
	})
}

func TestWildcardIsReplicatedWithItsTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{eventsTemplate}, nil)
		p.hub.archive("events.#")
		p.hub.publish("events.eu", "before")
		_, err := p.first.agent(t).update("topic", "events.#", attributes{"generateQueueEvents": 2})
		t.expectError(err, "must have the template's generateQueueEvents")
		p.first.replaceSection(eventsTemplate, replicatedSection("topicTemplate", "events"))
		p.first.reload()
		p.first.awaitLog(`the wildcard "events.#" is not replicated as its template is`)
		p.first.agent(t).change("topic", "events.#", "generateQueueEvents", 2)
		p.second.agent(t).awaitSubscriptions("events.#", attributes{"msgDepth": 1})
		_, err = p.first.agent(t).update("topic", "events.#", attributes{"generateQueueEvents": 0})
		t.expectError(err, "must have the template's generateQueueEvents")
		p.second.promoteAll(false)
		p.hub.publish("events.us", "after")
		p.hub.expectArchived("events.#", "before", "after")
	})
}

func TestWildcardThatCannotBeServedIsRefused(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home := interior(t, "A", storeSection(t), eventsTemplate)
		other := interior(t, "B", storeSection(t), topicSection("events.big.eu"), section("topicTemplate", attributes{"prefix": "events.far"})).join(home)
		start(home, other)
		home.awaitOnline(other)
		other.awaitOnline(home)
		time.Sleep(3 * time.Second)
		s := other.connect(t)
		s.expectRefused("news.*", "no topicTemplate covers", subscriber)
		s.expectRefused("events.*.eu", `matches the topic "events.big.eu"`)
		s.expectRefused("events.*", `matches the topicTemplate "events.far"`)
		s.expectRefused("events.near"+strings.Repeat(".*", queuelink.MaxWildcardWords), "at most 32 words")

		near := s.receiver("events.near.*", durableSubscriber("near"))
		near.grant(1)
		s.sender(named, "events.near"+strings.Repeat(".x", queuelink.MaxWildcardWords)).send(text("long")).expectOutcome(amqp.CodeRejected)
		home.publish("events"+strings.Repeat(".x", queuelink.MaxWildcardWords), "no wildcard starts like it")
		other.agent(t).mustCreate("topic", "events.near.new", attributes{"force": true})
		near.expectDetach(amqp.ErrCondNotImplemented)
		home.awaitLog(`subscriptions miss messages, because the wildcard "events.near.*" matches the topic "events.near.new"`)
		other.agent(t).mustCreate("topic", "events.near.newer", attributes{"force": true})
		home.awaitLog(`matches the topic "events.near.newer"`)
		other.connect(t).receiver("events.far.*").expectAttached()
	})
}

// A word wins over a * in the same position, even if its prefix is shorter.
func TestWildcardUnderAPatternIsRefusedForAShorterTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		home := interior(t, "A", storeSection(t), section("topicTemplate", attributes{"prefix": "*.events"}))
		other := interior(t, "B", storeSection(t), section("topicTemplate", attributes{"prefix": "eu"})).join(home)
		start(home, other)
		home.awaitOnline(other)
		time.Sleep(3 * time.Second)
		s := home.connect(t)
		s.expectRefused("*.events.*", `matches the topicTemplate "eu"`)
		s.receiver("us.events.*").expectAttached()
	})
}

func TestBrokersMeetWithWildcards(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		a := interior(t, "A", storeSection(t), eventsTemplate)
		b := interior(t, "B", storeSection(t), eventsTemplate).join(a)
		startApart(t, "events.*", a, b)()
		a.awaitOnline(b)
		b.awaitOnline(a)
		a.publish("events.eu", "merged")
		a.consume("events.*", subscriberAt(a), "merged")
		a.consume("events.*", subscriberAt(b), "merged")
	})
}

// A topic that is promoted without its template leaves the wildcard behind.
func TestWildcardReportsATopicAtAnotherSite(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		p := startSitePair(t, []string{eventsTemplate, replicatedSection("topic", "events.eu")}, nil)
		l := p.hub.connect(t).receiver("events.*", durableSubscriber("s"))
		l.expectAttached()
		l.grant(1)
		p.second.promoteAll(false)
		l.expectDetach(amqp.ErrCondNotImplemented)
		p.first.awaitLog(`the wildcard "events.*" matches the topic "events.eu"`)
	})
}

// The promoted site still has the replica of a topic that the template has deleted, and that a publisher then uses again.
func TestSwitchoverWaitsForALateSubscription(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"events.eu", "events.*"} {
		simulated(t, source, func(t *simulation) {
			p := startSitePair(t, []string{replicatedSection("topicTemplate", "events")}, nil)
			p.hub.publish("events.eu", "unwanted")
			time.Sleep(5 * time.Second)
			time.AfterFunc(1500*time.Millisecond, t.network.Block(simnet.Between("H", "B")))
			late := p.first.connect(t).receiver(source, durableSubscriber("late"))
			late.expectAttached()
			p.first.publish("events.eu", "before")
			p.second.agent(t).must("PROMOTE", "replicationBridge", "bridge", nil)
			p.second.publish("events.eu", "after")
			time.Sleep(30 * time.Second)
			late.expectOnly("before", "after")
		})
	}
}

func TestLastValuesOfAWildcardAreThoseOfEachTopic(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, storeSection(t), section("topicTemplate", attributes{"prefix": "events", "lastValueKey": "key"}))
		start(r)
		r.archive("events.*")
		s := r.connect(t)
		for _, sent := range [][2]string{{"events.eu", "old"}, {"events.us", "us"}, {"events.eu", "eu"}} {
			m := text(sent[1])
			m.ApplicationProperties = amqp.Map{{Key: "key", Value: "same"}}
			s.sender(named, sent[0]).put(m)
		}
		r.expectArchived("events.*", "us", "eu")
	})
}
