//go:build interop

// Package interop tests Java clients and brokers, and Proton, through routers. "make interop" compiles the Java programs and runs
// the tests.
package interop

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

func TestMain(m *testing.M) { os.Exit(rig.Main(m)) }

// patience is the deadline of a wait for something that must happen.
const patience = time.Minute

// The brokers tell queues from topics by an address prefix. ActiveMQ advertises the prefixes when a client connects, and Qpid JMS
// then adds them itself. For a client of a router, the router has to advertise them.
const (
	queuePrefix, topicPrefix = "queue://", "topic://"

	openProperties = `    openProperties: {
        "queue-prefix": "queue://",
        "topic-prefix": "topic://"
    }`
)

// A site is a broker and two routers: A is connected to the broker, and B is one hop away. Links for the queues "orders", the
// topics "news", transactions and unsubscribing are routed to the broker. "kept" is a waypoint, whose messages pass through the
// broker's queue.
type site struct {
	broker *rig.JavaBroker
	a, b   *rig.Router
}

func newSite(t *testing.T, kind string) *site {
	t.Helper()
	s := &site{broker: rig.StartJavaBroker(t, kind)}
	router := func(id string) string {
		return fmt.Sprintf(`router {
    mode: interior
    id: %s
}
listener {
    name: clients
    host: 127.0.0.1
    port: 0
    authenticatePeer: no
    saslMechanisms: ANONYMOUS
%s
}
address {
    prefix: %skept
    waypoint: yes
}
`, id, openProperties, queuePrefix)
	}
	routes := func(connection string) string {
		var conf strings.Builder
		for _, prefix := range []string{queuePrefix + "orders", topicPrefix + "news"} {
			for _, direction := range []string{"in", "out"} {
				fmt.Fprintf(&conf, "linkRoute {\n    prefix: %s\n    direction: %s\n%s}\n", prefix, direction, connection)
			}
		}
		return conf.String()
	}
	s.a = rig.StartText(t, router("A")+routes("    connection: broker\n")+fmt.Sprintf(`listener {
    name: routers
    host: 127.0.0.1
    port: 0
    role: inter-router
    authenticatePeer: no
    saslMechanisms: ANONYMOUS
}
connector {
    name: broker
    host: 127.0.0.1
    port: %d
    role: route-container
    saslMechanisms: ANONYMOUS
}
linkRoute {
    prefix: $coordinator
    direction: in
    connection: broker
}
linkRoute {
    prefix: $subscription
    direction: out
    connection: broker
}
autoLink {
    address: %[2]skept
    direction: out
    connection: broker
}
autoLink {
    address: %[2]skept
    direction: in
    connection: broker
}
`, s.broker.Port(), queuePrefix))
	// Without its own link routes, B would treat the addresses as message-routed while the broker is down (RT L3).
	s.b = rig.StartText(t, router("B")+routes("")+fmt.Sprintf(`connector {
    name: A
    host: 127.0.0.1
    port: %d
    role: inter-router
}
`, s.a.Port(t, "routers")))
	s.waitRoutes(t)
	return s
}

// waitRoutes waits until both routers have a route to the broker.
func (s *site) waitRoutes(t *testing.T) {
	t.Helper()
	for _, r := range []*rig.Router{s.a, s.b} {
		var missing map[string]bool
		rig.Eventually(t, patience, func() bool {
			missing = map[string]bool{"C$coordinator": true, "D$subscription": true, "M0" + queuePrefix + "kept": true}
			for _, prefix := range []string{queuePrefix + "orders", topicPrefix + "news"} {
				missing["C"+prefix], missing["D"+prefix] = true, true
			}
			for _, row := range r.Query(t, "router.address", "key", "remoteCount", "containerCount", "subscriberCount") {
				if rig.Number(row["remoteCount"])+rig.Number(row["containerCount"])+rig.Number(row["subscriberCount"]) > 0 {
					delete(missing, fmt.Sprint(row["key"]))
				}
			}
			return len(missing) == 0
		}, func() string { return fmt.Sprintf("a router knows no destination of %v", missing) })
	}
}

// waitDepth waits until enough accepts the depth of a queue. The broker may update the depth after it has replied to a client.
func (s *site) waitDepth(t *testing.T, queue string, what string, enough func(int) bool) {
	t.Helper()
	var got int
	rig.Eventually(t, patience, func() bool {
		got = s.broker.Depth(t, queue)
		return enough(got)
	}, func() string { return fmt.Sprintf("the broker has %d messages in %s, want %s", got, queue, what) })
}
