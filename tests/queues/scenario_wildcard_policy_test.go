package queues

import (
	"testing"
	"time"

	"qdrouter/amqp"
)

// This file has the scenarios in which the text of a wildcard is among a peer's sources, but some of its topics are not (QUEUE 7.11).

func TestLinkRoutedWildcardObeysPolicy(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		far := standalone(t, eventsTemplate)
		r := standalone(t, vhostPolicy, section("linkRoute", attributes{"prefix": "events", "direction": "out", "connection": "far"}),
			section("connector", attributes{"name": "far", "host": "127.0.0.1", "port": far.listen(attributes{"role": "broker"}), "role": "route-container"}))
		words, listed := r.group("words", "normal", `"sourcePattern": "events.*"`), r.group("listed", "normal", `"sources": "events.#"`)
		start(far, r)
		time.Sleep(5 * time.Second)
		s := dial(t, words).session()
		s.expectRefused("events.#", "not among this user's sources")
		some, all := s.receiver("events.*"), dial(t, listed).session().receiver("events.#")
		some.expectAttached()
		all.expectAttached()
		far.publish("events.eu", "open")
		far.publish("events.eu.secret", "secret")
		some.expectOnly("open")
		all.expectOnly("open", "secret")
	})
}

func TestRestrictedEdgeRouterTakesNoWildcardOver(t *testing.T) {
	t.Parallel()
	for name, sources := range map[string]string{
		"some topics": `"sourcePattern": "_$qd.#, E, $subscription, events.*"`,
		"a prefix":    `"sources": "_$qd.*, E, $subscription, events.*"`,
		"all topics":  `"sourcePattern": "_$qd.#, E, $subscription, events.#"`,
	} {
		simulated(t, name, func(t *simulation) {
			const audit = "events.#::audit"
			hub := interior(t, "H", vhostPolicy, eventsTemplate)
			site := edge(t, "E", eventsTemplate)
			site.connectTo(hub.group("site", "edge", `"targets": "*", "managementScope": "none", `+sources))
			start(site)
			site.archive("events.#")
			site.replaceSection(eventsTemplate, "")
			site.reload()
			site.agent(t).mustCreate("queue", audit, nil)
			site.publish(audit, "forged")
			start(hub)
			time.Sleep(30 * time.Second)
			l := hub.connect(t).receiver("events.#")
			l.expectAttached()
			hub.publish("events.eu.secret", "secret")
			l.expectOnly("secret")
			if name != "all topics" {
				hub.agent(t).mustCreate("subscription", audit, nil)
				hub.publish("events.eu", "declared")
				hub.connect(t).receiver(audit).expectOnly("declared")
			}
		})
	}
}

func TestDeclaredWildcardNeedsTheSourcesOfAllThatItMatches(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("policy", attributes{"enableVhostPolicy": "yes"}), section("topicTemplate", attributes{"prefix": "*"}),
			section("subscription", attributes{"name": "acme/events.#::audit"}), section("subscription", attributes{"name": "events/#::audit"}),
			routerVhost("$default", `"sources": "*", "targets": "*"`), routerVhost("acme", `"sources": "events*"`), routerVhost("slash", `"sources": "events/*"`))
		tenant, slash := r.listen(attributes{"multiTenant": "yes", "policyVhost": "acme"}), r.listen(attributes{"policyVhost": "slash"})
		start(r)
		dial(t, tenant).session().receiver("events.#::audit").expectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed") // it matches acme/.events
		r.publish("events/eu", "allowed")
		dial(t, slash).session().receiver("events/#::audit").expectOnly("allowed")
	})
}

func TestRestrictedEdgeRouterHostsTheDeclaredWildcardOfItsTemplate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		const audit = "site/events.#::audit"
		hub := interior(t, "H", vhostPolicy)
		site := edge(t, "E", section("topicTemplate", attributes{"prefix": "site/events"}), section("subscription", attributes{"name": audit}))
		site.connectTo(hub.group("site", "edge", `"targets": "*", "managementScope": "none", "sources": "_$qd.*, E, site/events*"`))
		start(hub, site)
		time.Sleep(10 * time.Second)
		hub.publish("site/events.eu", "hosted")
		hub.connect(t).receiver(audit).expectOnly("hosted")
	})
}

// The two names have the same FNV-1a hash.
func TestNoTopicSuppressesAnothersMessageAsADuplicate(t *testing.T) {
	t.Parallel()
	simulate(t, time.Millisecond, func(t *simulation) {
		r := standalone(t, section("topicTemplate", attributes{"prefix": "events", "duplicateWindow": 10}))
		start(r)
		s := r.connect(t)
		all := s.receiver("events.#")
		all.expectAttached()
		for i, topic := range []string{"events.2\u0006\u0001\u0003\u001e\f\u0006\u000f\u001a\u001b\u000f\f\u0001\u0002r", "events.eu.secret"} {
			m := number(i)
			m.Properties = &amqp.Properties{MessageID: "same"}
			s.sender(named, topic).put(m)
		}
		all.expectOnly("0", "1")
	})
}

// The * of the edge router's prefix matches the word #, but its sources lack most of the wildcard's topics.
func TestRestrictedEdgeRoutersTemplateTakesNoWiderWildcard(t *testing.T) {
	t.Parallel()
	for _, prefix := range []string{"events", "events.*"} {
		simulated(t, prefix, func(t *simulation) {
			hub := interior(t, "H", vhostPolicy, section("topicTemplate", attributes{"prefix": prefix}))
			site := edge(t, "E", section("queueTemplate", attributes{"prefix": "events.*.public"}))
			site.connectTo(hub.group("site", "edge", `"targets": "*", "managementScope": "none", "sourcePattern": "_$qd.#, E, events.*.public.#"`))
			start(hub, site)
			time.Sleep(15 * time.Second)
			l := hub.connect(t).receiver("events.#.public")
			l.expectAttached()
			hub.publish("events.eu.paris.public", "published")
			l.expectOnly("published")
		})
	}
}
