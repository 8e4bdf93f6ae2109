package access

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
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

func awaitRefusedRoute(t *Simulation, site *Router, pattern, needed string) {
	t.Helper()
	want := fmt.Sprintf("the link route '%s' needs '%s'", pattern, needed)
	rig.Eventually(t, 2*time.Minute, func() bool { return strings.Contains(fmt.Sprint(site.Problems()), want) },
		func() string { return fmt.Sprintf("the site's problems lack %q: %v", want, site.Problems()) })
}

// awaitRoute waits until each router has a link route whose address matches a regular expression.
func awaitRoute(t *Simulation, address string, routers ...*Router) {
	t.Helper()
	key := regexp.MustCompile("name:[CE]" + address)
	for _, r := range routers {
		names := func() string { return fmt.Sprint(r.Query(t, "router.address", "name")) }
		rig.Eventually(t, 2*time.Minute, func() bool { return key.MatchString(names()) },
			func() string { return fmt.Sprintf("router %s has no link route for %s: %s", r.ID, address, names()) })
	}
}

// EDGE 4.7: a restricted site's link routes take its own addresses at every router, and no other.
func TestLinkRoutesOfARestrictedSite(t *testing.T) {
	t.Parallel()
	for multiTenant, sources := range map[string]string{"yes": "*", "no": "acme/*"} {
		Simulated(t, "multiTenant "+multiTenant, func(t *Simulation) {
			broker := Interior(t, "X", StoreSection(t), QueueSection("acme/ext/q"))
			hub := Interior(t, "H", VhostPolicy, RouterVhost("acme", BothLists("s", sources)), StoreSection(t), QueueSection("payroll"), QueueSection("acme.eu/orders"), QueueSection("acme.ext/q"))
			interior, edge := Interior(t, "B").Join(hub), Edge(t, "F").Join(hub)
			site := Edge(t, "E", routesTo(broker, "#", "acme/#", "acme/ext/#")...)
			site.ConnectTo(hub.Listen(Attributes{"role": "edge", "multiTenant": multiTenant, "policyVhost": "acme"}))
			Start(broker)
			Start(hub, interior, edge, site)
			awaitRefusedRoute(t, site, "#", "*")
			awaitRefusedRoute(t, site, "acme/#", "acme, acme.*")
			awaitRoute(t, "acme/ext", hub, interior)
			interior.AwaitOnline(hub)
			edge.AwaitOnline(hub)

			for name, host := range map[string]*Router{"payroll": hub, "acme.eu/orders": hub, "acme/ext/q": broker} {
				for _, from := range []*Router{hub, interior, edge} {
					from.Connect(t).Sender(Named, name).Put(Text(from.ID))
				}
				host.ExpectQueued(name, "H", "B", "F")
			}
			hub.Publish("acme.ext/q", "another spelling")
			hub.ExpectQueued("acme.ext/q", "another spelling")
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
		awaitRefusedRoute(t, site.Router, "#", "*")
		awaitRoute(t, "shop1", f.Hubs...)

		for name, host := range map[string]*Router{"sales": f.Hubs[0], "shop1.orders": broker} {
			for _, from := range f.Hubs {
				from.Connect(t).Sender(Named, name).Put(Text(from.ID))
			}
			host.ExpectQueued(name, "hub1", "hub2")
		}
	})
}

// EDGE 4.7: the link routes of a template are accepted with the template.
func TestTemplateOfARestrictedSiteHasItsRoutes(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H", VhostPolicy)
		site := Edge(t, "E", StoreSection(t), Section("queueTemplate", Attributes{"prefix": "site/jobs"}), Section("queueTemplate", Attributes{"prefix": "site/*/logs"}))
		site.ConnectTo(hub.Group("sites", "edge", BothLists("s", "site/*")))
		Start(hub, site)
		awaitRoute(t, "site/jobs", hub)
		awaitRoute(t, `site/\*/logs`, hub)
	})
}

// EDGE 4.7: the pattern acme/# also matches the names of the tenant acme.eu.
func TestTenantsLinkRouteTakesNoOtherTenant(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"normal", "route-container"} {
		Simulated(t, role, func(t *Simulation) {
			hub := Interior(t, "H", VhostPolicy, RouterVhost("acme", AnyAddress), RouterVhost("acme.eu", AnyAddress), StoreSection(t), QueueSection("acme.eu/orders"))
			own := hub.Listen(Attributes{"role": role, "multiTenant": "yes", "policyVhost": "acme"})
			other := hub.Listen(Attributes{"multiTenant": "yes", "policyVhost": "acme.eu"})
			Start(hub)
			c := DialAs(t, own, "app")
			c.AnswersBegin = true
			if _, err := TenantsAgent(t, c.Session()).Create("router.connection.linkRoute", "r", Attributes{"pattern": "acme/#", "direction": "in"}); err != nil {
				t.Fatal(err)
			}
			s := DialAs(t, other, "producer").Session()
			txn := s.Controller().Declare()
			txn.Post(s.Sender(Named, "orders"), Text("m"))
			txn.Commit()
			hub.ExpectQueued("acme.eu/orders", "m")
		})
	}
}
