package management

import (
	"testing"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// MG 9.2
func TestEachSiteHasItsOwnQueueWithLocalPlacement(t *testing.T) {
	t.Parallel()
	Simulated(t, "two sites", func(t *Simulation) {
		hub := Interior(t, "Hub", StoreSection(t), QueueSection("central"))
		sites := []*Router{Edge(t, "Site1").Join(hub), Edge(t, "Site2").Join(hub)}
		Start(hub)
		for _, site := range sites {
			site.Settings = Attributes{"queuePlacement": "local"}
			Start(site)
			site.AwaitOnline(hub)
			site.Agent(t).MustCreate("queue", "work", nil)
		}
		if _, err := sites[1].Agent(t).Update("queue", "work", Attributes{"maxCount": 7}); err != nil {
			t.Fatal(err)
		}
		hub.Process.Kill()
		for i, site := range sites {
			site.AwaitOffline(hub)
			site.Publish("work", site.ID)
			site.Agent(t).Await("queue", "work", Attributes{"msgDepth": 1, "maxCount": 7 * i})
			site.Agent(t).MustCreate("queue", "later", nil)
			site.Connect(t).Receiver("work").ExpectOnly(site.ID)
		}
	})
}
