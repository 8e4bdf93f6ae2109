package roster

import (
	"fmt"
	"strings"
	"testing"

	. "qdrouter/tests/internal/testbed"
)

// This file tests what an operator is told about a fleet, and that the advised remedies work.

func TestAutoLinksOfOneAddressAreSeparateSections(t *testing.T) {
	simulate(t, func(t *Simulation) {
		const link = "autoLink { name: from%s; address: orders; direction: in; containerId: broker%[1]s; routers: %s }"
		f := NewFleet(t, 1)
		hub := f.Hubs[0]
		f.Sections = append(f.Sections, "address { prefix: orders; waypoint: yes }", fmt.Sprintf(link, "A", "hubs"))
		f.StartWith()
		f.Sections = append(f.Sections, fmt.Sprintf(link, "B", "hub1"), fmt.Sprintf(link, "C", "hubs"))
		f.MustApply(hub, plainly, "adds     autoLink orders (in, fromB) at hub1")
		if links := fmt.Sprint(hub.Query(t, "router.config.autoLink", "name")); strings.Count(links, "from") != 3 {
			t.Errorf("the hub has the autolinks %s, want fromA, fromB and fromC", links)
		}
		f.Sections = append(f.Sections, "# a comment")
		f.MustApply(hub, dryRun, "changes nothing")
		f.Replace("autoLink { name: fromA", "# ")
		f.MustApply(hub, dryRun, "REMOVES  autoLink orders (in, fromA) at hub1")
	})
}

func TestHubWithoutItsDiskTakesTheSectionOfAnUnlistedRouter(t *testing.T) {
	simulate(t, func(t *Simulation) {
		f := NewFleet(t, 1)
		hub := f.Hubs[0]
		depot := Edge(t, "depot", StoreSection(t)).Join(hub).Follow(hub)
		f.StartWith()
		Start(depot)
		AwaitSerial(serialOf(hub), depot)
		f.Sections = append(f.Sections, "queue { name: loads; routers: depot }")
		f.MustApply(hub, plainly)
		KillAndWait(depot)
		hub.LoseDisk()
		Start(hub)
		f.MustApply(hub, plainly, "warning: network.conf:8: queue routers: 'depot' selects no router that hub1 knows")
	})
}
