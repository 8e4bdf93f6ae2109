package access

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

const billing = "events.eu::billing"

var billingSection = Section("subscription", Attributes{"name": billing})

// QUEUE 7.13.
func TestWildcardForTopicsOpensNoDeclaredSubscription(t *testing.T) {
	t.Parallel()
	for sources, opens := range map[string]bool{
		`"sourcePattern": "events.*"`:                     false,
		`"sourcePattern": "events.#, events.eu::audit"`:   false,
		`"sources": "events.*"`:                           false,
		`"sourcePattern": "events.*, events.eu::billing"`: true,
		`"sources": "events.eu::*"`:                       true,
		`"sourcePattern": "#"`:                            true,
		`"sources": "*"`:                                  true,
	} {
		ForBothRoles(t, sources, func(t *Simulation, role string) {
			r := Standalone(t, VhostPolicy, EventsTemplate, billingSection)
			port := r.Group("readers", role, sources)
			Start(r)
			r.Publish("events.eu", "invoice")
			s := Dial(t, port).Session()
			s.Receiver("events.eu::Created").ExpectAttached() // a topic
			if opens {
				s.Receiver(billing).ExpectOnly("invoice")
			} else {
				s.Receiver(billing).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed")
			}
		})
	}
}

func TestReceiverThatPrecedesADeclaredSubscriptionIsDetached(t *testing.T) {
	t.Parallel()
	for _, capability := range []amqp.Symbol{"none", "qd.waypoint.2"} {
		Simulated(t, string(capability), func(t *Simulation) {
			access := Interior(t, "A", VhostPolicy)
			port := access.Group("readers", "normal", `"sourcePattern": "events.*"`)
			home := Interior(t, "B", EventsTemplate, billingSection).Join(access)
			Start(access)
			l := Dial(t, port).Session().Receiver(billing, func(a *amqp.Attach) { a.Source.Capabilities = amqp.AppendValue(nil, capability) })
			l.ExpectAttached()
			Start(home)
			l.ExpectDetach(amqp.ErrCondUnauthorizedAccess)
		})
	}
}

func TestRestrictedEdgeRouterConsumesOnlyItsOwnDeclaredSubscriptions(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const own = "site/news::audit"
		hub := Interior(t, "H", VhostPolicy, EventsTemplate, billingSection)
		site := Edge(t, "E", TopicSection("site/news"), Section("subscription", Attributes{"name": own}))
		site.ConnectTo(hub.Group("site", "edge", `"targets": "_$qd.*, site/*", "managementScope": "none", "sources": "_$qd.*, E, site/*, events*"`))
		Start(hub, site)
		site.AwaitOnline(hub)
		hub.AwaitOnline(site)
		site.Connect(t).Receiver(billing).ExpectRefusalWith(amqp.ErrCondUnauthorizedAccess, "disallowed")
		hub.Publish("site/news", "hosted")
		site.ExpectQueued(own, "hosted")
	})
}
