package access

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// This file has the scenarios in which the text of a wildcard is among a peer's sources, but some of its topics are not (QUEUE 7.11).

func TestLinkRoutedWildcardObeysPolicy(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		far := NewRouter(t, "Far", "standalone", []string{EventsTemplate})
		r := Standalone(t, VhostPolicy, Section("linkRoute", Attributes{"prefix": "events", "direction": "out", "connection": "far"}),
			Section("connector", Attributes{"name": "far", "host": "127.0.0.1", "port": far.Listen(Attributes{"role": "broker"}), "role": "route-container"}))
		words, listed := r.Group("words", "normal", `"sourcePattern": "events.*"`), r.Group("listed", "normal", `"sources": "events.#"`)
		Start(far, r)
		time.Sleep(5 * time.Second)
		s := Dial(t, words).Session()
		s.ExpectRefused("events.#", "not among this user's sources")
		some, all := s.Receiver("events.*"), Dial(t, listed).Session().Receiver("events.#")
		some.ExpectAttached()
		all.ExpectAttached()
		far.Publish("events.eu", "open")
		far.Publish("events.eu.secret", "secret")
		some.ExpectOnly("open")
		all.ExpectOnly("open", "secret")
	})
}

func TestRestrictedEdgeRouterTakesNoWildcardOver(t *testing.T) {
	t.Parallel()
	for name, sources := range map[string]string{
		"some topics": `"sourcePattern": "_$qd.#, E, $subscription, events.*"`,
		"a prefix":    `"sources": "_$qd.*, E, $subscription, events.*"`,
		"all topics":  `"sourcePattern": "_$qd.#, E, $subscription, events.#"`,
	} {
		Simulated(t, name, func(t *Simulation) {
			const audit = "events.#::audit"
			hub := Interior(t, "H", VhostPolicy, EventsTemplate)
			site := Edge(t, "E", EventsTemplate)
			site.ConnectTo(hub.Group("site", "edge", `"targets": "*", "managementScope": "none", `+sources))
			Start(site)
			site.Archive("events.#")
			site.ReplaceSection(EventsTemplate, "")
			site.Reload()
			site.Agent(t).MustCreate("queue", audit, nil)
			site.Publish(audit, "forged")
			Start(hub)
			time.Sleep(30 * time.Second)
			l := hub.Connect(t).Receiver("events.#")
			l.ExpectAttached()
			hub.Publish("events.eu.secret", "secret")
			l.ExpectOnly("secret")
			if name != "all topics" {
				hub.Agent(t).MustCreate("subscription", audit, nil)
				hub.Publish("events.eu", "declared")
				hub.Connect(t).Receiver(audit).ExpectOnly("declared")
			}
		})
	}
}

func TestDeclaredWildcardNeedsTheSourcesOfAllThatItMatches(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("policy", Attributes{"enableVhostPolicy": "yes"}), Section("topicTemplate", Attributes{"prefix": "*"}),
			Section("subscription", Attributes{"name": "acme/events.#::audit"}), Section("subscription", Attributes{"name": "events/#::audit"}),
			RouterVhost("$default", `"sources": "*", "targets": "*"`), RouterVhost("acme", `"sources": "events*, events.#::*"`), RouterVhost("slash", `"sources": "events/*, events/#::*"`))
		tenant, slash := r.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme"}), r.Listen(Attributes{"policyVhost": "slash"})
		Start(r)
		Dial(t, tenant).Session().Receiver("events.#::audit").ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed") // it matches acme/.events
		r.Publish("events/eu", "allowed")
		Dial(t, slash).Session().Receiver("events/#::audit").ExpectOnly("allowed")
	})
}

func TestRestrictedEdgeRouterHostsTheDeclaredWildcardOfItsTemplate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const audit = "site/events.#::audit"
		hub := Interior(t, "H", VhostPolicy)
		site := Edge(t, "E", Section("topicTemplate", Attributes{"prefix": "site/events"}), Section("subscription", Attributes{"name": audit}))
		site.ConnectTo(hub.Group("site", "edge", `"targets": "*", "managementScope": "none", "sources": "_$qd.*, E, site/events*"`))
		Start(hub, site)
		time.Sleep(10 * time.Second)
		hub.Publish("site/events.eu", "hosted")
		hub.Connect(t).Receiver(audit).ExpectOnly("hosted")
	})
}

// The two names have the same FNV-1a hash.
func TestNoTopicSuppressesAnothersMessageAsADuplicate(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		r := Standalone(t, Section("topicTemplate", Attributes{"prefix": "events", "duplicateWindow": 10}))
		Start(r)
		s := r.Connect(t)
		all := s.Receiver("events.#")
		all.ExpectAttached()
		for i, topic := range []string{"events.2\u0006\u0001\u0003\u001e\f\u0006\u000f\u001a\u001b\u000f\f\u0001\u0002r", "events.eu.secret"} {
			m := Number(i)
			m.Properties = &amqp.Properties{MessageID: "same"}
			s.Sender(Named, topic).Put(m)
		}
		all.ExpectOnly("0", "1")
	})
}

// The * of the edge router's prefix matches the word #, but its sources lack most of the wildcard's topics.
func TestRestrictedEdgeRoutersTemplateTakesNoWiderWildcard(t *testing.T) {
	t.Parallel()
	for _, prefix := range []string{"events", "events.*"} {
		Simulated(t, prefix, func(t *Simulation) {
			hub := Interior(t, "H", VhostPolicy, Section("topicTemplate", Attributes{"prefix": prefix}))
			site := Edge(t, "E", Section("queueTemplate", Attributes{"prefix": "events.*.public"}))
			site.ConnectTo(hub.Group("site", "edge", `"targets": "*", "managementScope": "none", "sourcePattern": "_$qd.#, E, events.*.public.#"`))
			Start(hub, site)
			time.Sleep(15 * time.Second)
			l := hub.Connect(t).Receiver("events.#.public")
			l.ExpectAttached()
			hub.Publish("events.eu.paris.public", "published")
			l.ExpectOnly("published")
		})
	}
}
