package access

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// routesTo returns the sections that link-route the senders to each pattern to a broker.
func routesTo(broker *Router, patterns ...string) []string {
	sections := []string{Section("connector", Attributes{"name": "external", "role": "route-container", "host": "127.0.0.1", "port": broker.Clients})}
	for _, pattern := range patterns {
		sections = append(sections, Section("linkRoute", Attributes{"pattern": pattern, "direction": "in", "connection": "external"}))
	}
	return sections
}

func expectRefusedRoute(t *Simulation, site *Router, pattern, needed string) {
	t.Helper()
	want := fmt.Sprintf("the link route '%s' needs '%s'", pattern, needed)
	if got := fmt.Sprint(site.Problems()); !strings.Contains(got, want) {
		t.Errorf("the site's problems lack %q: %s", want, got)
	}
}

// EDGE 4.7: a restricted site's link routes take its own addresses at every router, and no other address at any.
func TestLinkRoutesOfARestrictedSite(t *testing.T) {
	t.Parallel()
	for multiTenant, sources := range map[string]string{"yes": "*, acme.ext*", "no": "acme/*, acme.ext*"} {
		Simulated(t, "multiTenant "+multiTenant, func(t *Simulation) {
			broker := Interior(t, "X", StoreSection(t), QueueSection("acme/ext/q"))
			hub := Interior(t, "H", VhostPolicy, RouterVhost("acme", BothLists("s", sources)), StoreSection(t), QueueSection("payroll"), QueueSection("acme.eu/orders"))
			interior, edge := Interior(t, "B").Join(hub), Edge(t, "F").Join(hub)
			site := Edge(t, "E", routesTo(broker, "#", "acme/#", "acme/eu/#", "acme/ext/#")...)
			site.ConnectTo(hub.Listen(Attributes{"role": "edge", "multiTenant": multiTenant, "policyVhost": "acme"}))
			Start(broker)
			Start(hub, interior, edge, site)
			time.Sleep(20 * time.Second)

			for name, host := range map[string]*Router{"payroll": hub, "acme.eu/orders": hub, "acme/ext/q": broker} {
				for _, from := range []*Router{hub, interior, edge} {
					from.Connect(t).Sender(Named, name).Put(Text(from.ID))
				}
				host.ExpectQueued(name, "H", "B", "F")
			}
			expectRefusedRoute(t, site, "#", "*")
			expectRefusedRoute(t, site, "acme/#", "acme, acme.*")
			expectRefusedRoute(t, site, "acme/eu/#", "acme.eu, acme.eu.*, acme.eu/*")
		})
	}
}

// SEC 13.3: a site of a roster may link-route the addresses whose first word is its name.
func TestLinkRoutesOfARostersSite(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		broker, f := Interior(t, "X", StoreSection(t), QueueSection("shop1.orders")), NewFleet(t, 2)
		site := f.Join("shop1")
		site.Sections = append(site.Sections, routesTo(broker, "#", "shop1/#")...)
		Start(broker)
		Start(site.Router)
		f.StartWith()
		time.Sleep(time.Minute)

		for name, host := range map[string]*Router{"sales": f.Hubs[0], "shop1.orders": broker} {
			for _, from := range f.Hubs {
				from.Connect(t).Sender(Named, name).Put(Text(from.ID))
			}
			host.ExpectQueued(name, "hub1", "hub2")
		}
		expectRefusedRoute(t, site.Router, "#", "*")
	})
}
