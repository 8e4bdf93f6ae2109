package queues

import (
	"slices"
	"testing"
)

// TestHandWrittenRoutesStillWork runs features in configurations that earlier releases required.
func TestHandWrittenRoutesStillWork(t *testing.T) {
	t.Parallel()
	withCoordinator := func(prefix string, deploy func(*testing.T, []string) deployment) func(*testing.T, []string) deployment {
		return func(t *testing.T, queues []string) deployment {
			return deploy(t, append(queues, coordinatorRoute(prefix)))
		}
	}
	waypointAtSecondRouter := func(t *testing.T, queues []string) deployment {
		host := interior(t, "A", withStore(t, queues)...)
		access := interior(t, "B",
			section("address", attributes{"pattern": "*.*.main", "waypoint": "yes"}),
			section("address", attributes{"pattern": "*.*.side", "waypoint": "yes"})).join(host)
		start(host, access)
		return deployment{port: access.clients, host: host}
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
		{way{name: "tenant-coordinator-route", template: true, tenant: tenant, deploy: withCoordinator(tenant+"/", tenantAtSecondRouter)}, transactionFeatures},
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
	for name, newRouter := range map[string]func(testing.TB, string, ...string) *router{"interior": interior, "edge": edge} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := interior(t, "A", queueSection("q"))
			access := newRouter(t, "B", section("address", attributes{"prefix": "q", "waypoint": "yes"}))
			start(host, access)
			host.connect(t).sender(named, "q").put(numbered(20)...)
			browser := access.connect(t).receiver("q", browsing)
			browser.grant(100)
			access.join(host)
			host.reload()
			access.reload()
			accept(browser.receive(20)...)
			browser.expectOnly()
			host.agent(t).await("queue", "q", attributes{"msgDepth": 20, "acquires": 0})
		})
	}
}
