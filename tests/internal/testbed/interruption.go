package testbed

import (
	"slices"
	"testing"
	"time"

	"qdrouter/tests/internal/client"
)

// An Interruption is a running network with the queue "q", and an event that ends the broker links of the router access.
type Interruption struct {
	Host, Access *Router
	Begin, End   func()
}

// interruptions start such a network, whose brokers also have the given sections.
var interruptions = map[string]func(t *Simulation, sections []string) Interruption{
	"restart": func(t *Simulation, sections []string) Interruption {
		host, access := StartHostAndAccess(t, nil, sections...)
		return Interruption{host, access, func() { host.Process.Terminate(t) }, func() { Start(host) }}
	},
	"crash": func(t *Simulation, sections []string) Interruption {
		host, access := StartHostAndAccess(t, nil, sections...)
		return Interruption{host, access, host.Process.Kill, func() { Start(host) }}
	},
	"uplink-drain": func(t *Simulation, sections []string) Interruption {
		host := Interior(t, "A", append(sections, StoreSection(t), QueueSection("q"))...)
		access := Edge(t, "X").Join(host)
		Start(host, access)
		AwaitQueue(t, access.Clients, "q")
		return Interruption{host, access, host.Process.(*SimProcess).Drain, func() { Start(host) }}
	},
	"leader-kill": func(t *Simulation, sections []string) Interruption {
		leader, follower := StartLeaderAndFollower(t, sections...)
		return Interruption{leader, follower, leader.Process.Kill, Nothing}
	},
	"leader-stop": func(t *Simulation, sections []string) Interruption {
		leader, follower := StartLeaderAndFollower(t, sections...)
		return Interruption{leader, follower, func() { leader.Process.Terminate(t) }, Nothing}
	},
	"leader-drain": func(t *Simulation, sections []string) Interruption {
		leader, follower := StartLeaderAndFollower(t, sections...)
		return Interruption{leader, follower, leader.Process.(*SimProcess).Drain, Nothing}
	},
	"transit-drain": func(t *Simulation, sections []string) Interruption {
		host := Interior(t, "A", append(sections, StoreSection(t), QueueSection("q"))...)
		transit, spare := Interior(t, "B").Join(host), Interior(t, "C").Join(host)
		access := Interior(t, "X").Join(transit, spare)
		Start(host, transit, access)
		AwaitQueue(t, access.Clients, "q")
		return Interruption{host, access, func() {
			Start(spare) // only now, so that the broker links pass through transit
			spare.AwaitOnline(host)
			transit.Process.(*SimProcess).Drain()
		}, Nothing}
	},
}

// ForInterruptions runs a simulated subtest for each of the named interruptions.
func ForInterruptions(t *testing.T, names, sections []string, test func(*Simulation, Interruption)) {
	for _, name := range names {
		Simulated(t, name, func(t *Simulation) {
			t.DiskLatency = 5 * time.Millisecond
			test(t, interruptions[name](t, slices.Clone(sections)))
		})
	}
}

var EveryInterruption = []string{"restart", "crash", "uplink-drain", "leader-kill", "leader-stop", "leader-drain", "transit-drain"}

// StartHostAndAccess starts a single broker with the queue "q", and a neighbour with the given router settings.
func StartHostAndAccess(t *Simulation, settings client.Attributes, sections ...string) (host, access *Router) {
	host = Interior(t, "A", append(sections, StoreSection(t), QueueSection("q"))...)
	access = Interior(t, "X").Join(host)
	access.Settings = settings
	Start(host, access)
	AwaitQueue(t, access.Clients, "q")
	return host, access
}
