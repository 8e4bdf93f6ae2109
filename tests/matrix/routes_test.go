package matrix

import (
	"slices"
	"testing"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// TestHandWrittenRoutesStillWork runs features in configurations that earlier releases required.
func TestHandWrittenRoutesStillWork(t *testing.T) {
	t.Parallel()
	withCoordinator := func(prefix string, deploy func(*testing.T, []string) deployment) func(*testing.T, []string) deployment {
		return func(t *testing.T, queues []string) deployment {
			return deploy(t, append(queues, CoordinatorRoute(prefix)))
		}
	}
	waypointAtSecondRouter := func(t *testing.T, queues []string) deployment {
		host := Interior(t, "A", WithStore(t, queues)...)
		access := Interior(t, "B",
			Section("address", Attributes{"pattern": "*.*.main", "waypoint": "yes"}),
			Section("address", Attributes{"pattern": "*.*.side", "waypoint": "yes"})).Join(host)
		Start(host, access)
		return deployment{port: access.Clients, host: host}
	}
	basics := slices.DeleteFunc(slices.Clone(features), func(f feature) bool {
		return !slices.Contains([]string{"order", "selector", "browse", "drain"}, f.name)
	})
	for _, tc := range []struct {
		way
		features []feature
	}{
		{way{name: "waypoint-address", deploy: waypointAtSecondRouter}, basics},
		{way{name: "coordinator-route", deploy: withCoordinator("", sameRouter)}, transactionFeatures},
		{way{name: "template-coordinator-route", template: true, deploy: withCoordinator("", sameRouter)}, transactionFeatures},
		{way{name: "tenant-coordinator-route", template: true, tenant: Tenant, deploy: withCoordinator(Tenant+"/", tenantAtSecondRouter)}, transactionFeatures},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			runFeatures(t, tc.way, tc.features)
		})
	}
}

// TestBrowserOnJoiningRouterConsumesNothing covers a router with a waypoint address whose browser attaches before the
// router has joined the network, and so before it knows that the address is an embedded queue.
func TestBrowserOnJoiningRouterConsumesNothing(t *testing.T) {
	t.Parallel()
	for name, newRouter := range map[string]func(testing.TB, string, ...string) *Router{"interior": Interior, "edge": Edge} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := Interior(t, "A", QueueSection("q"))
			access := newRouter(t, "B", Section("address", Attributes{"prefix": "q", "waypoint": "yes"}))
			Start(host, access)
			host.Connect(t).Sender(Named, "q").Put(Numbered(20)...)
			browser := access.Connect(t).Receiver("q", Browsing)
			browser.Grant(100)
			access.Join(host)
			host.Reload()
			access.Reload()
			Accept(browser.Receive(20)...)
			browser.ExpectOnly()
			host.Agent(t).Await("queue", "q", Attributes{"msgDepth": 20, "acquires": 0})
		})
	}
}
