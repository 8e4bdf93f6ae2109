package testnet

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// BrokerWithRoutes starts a broker for the queues under prefix, and returns the configuration that connects a router to it.
func BrokerWithRoutes(t testing.TB, prefix string, routes ...string) (b *Broker, conf string) {
	t.Helper()
	b = StartBroker(t, prefix)
	return b, BrokerConnector("broker", b.Port) + LinkRouteSections(routes...)
}

// LinkRouteSections returns the configuration of routes, each given as "prefix direction connection".
func LinkRouteSections(routes ...string) (conf string) {
	for _, route := range routes {
		f := strings.Fields(route)
		conf += fmt.Sprintf("linkRoute {\n    prefix: %s\n    direction: %s\n    connection: %s\n}\n", f[0], f[1], f[2])
	}
	return conf
}

// WaitRoute waits until a router has a destination for each of the link route keys.
func (n *Network) WaitRoute(id string, keys ...string) {
	n.T.Helper()
	WaitUntil(n.T, fmt.Sprintf("destinations of %q at %s", keys, id), func() bool { return n.KnowsRoutes(id, keys...) })
}

// KnowsRoutes reports whether a router has a destination for each of the link route addresses.
func (n *Network) KnowsRoutes(id string, keys ...string) bool {
	known := map[string]bool{}
	for _, a := range n.Query(id, "router.address", "key", "remoteCount", "containerCount") {
		known[fmt.Sprint(a["key"])] = rig.Number(a["remoteCount"])+rig.Number(a["containerCount"]) > 0
	}
	return !slices.ContainsFunc(keys, func(key string) bool { return !known[key] })
}
