package queues

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"qdrouter/tests/internal/rig"
)

// An interruption is a running network with the queue "q", and an event that ends the broker links of the router access.
type interruption struct {
	host, access *router
	begin, end   func()
}

// interruptions start such a network, whose brokers also have the given sections.
var interruptions = map[string]func(t *simulation, sections []string) interruption{
	"restart": func(t *simulation, sections []string) interruption {
		host, access := startHostAndAccess(t, nil, sections...)
		return interruption{host, access, func() { host.process.Terminate(t) }, func() { start(host) }}
	},
	"crash": func(t *simulation, sections []string) interruption {
		host, access := startHostAndAccess(t, nil, sections...)
		return interruption{host, access, host.process.Kill, func() { start(host) }}
	},
	"uplink-drain": func(t *simulation, sections []string) interruption {
		host := interior(t, "A", append(sections, storeSection(t), queueSection("q"))...)
		access := edge(t, "X").join(host)
		start(host, access)
		awaitQueue(t, access.clients, "q")
		return interruption{host, access, host.process.(*simProcess).drain, func() { start(host) }}
	},
	"leader-kill": func(t *simulation, sections []string) interruption {
		leader, follower := startLeaderAndFollower(t, sections...)
		return interruption{leader, follower, leader.process.Kill, nothing}
	},
	"leader-stop": func(t *simulation, sections []string) interruption {
		leader, follower := startLeaderAndFollower(t, sections...)
		return interruption{leader, follower, func() { leader.process.Terminate(t) }, nothing}
	},
	"leader-drain": func(t *simulation, sections []string) interruption {
		leader, follower := startLeaderAndFollower(t, sections...)
		return interruption{leader, follower, leader.process.(*simProcess).drain, nothing}
	},
	"transit-drain": func(t *simulation, sections []string) interruption {
		host := interior(t, "A", append(sections, storeSection(t), queueSection("q"))...)
		transit, spare := interior(t, "B").join(host), interior(t, "C").join(host)
		access := interior(t, "X").join(transit, spare)
		start(host, transit, access)
		awaitQueue(t, access.clients, "q")
		return interruption{host, access, func() {
			start(spare) // only now, so that the broker links pass through transit
			spare.awaitOnline(host)
			transit.process.(*simProcess).drain()
		}, nothing}
	},
}

// forInterruptions runs a simulated subtest for each of the named interruptions.
func forInterruptions(t *testing.T, names, sections []string, test func(*simulation, interruption)) {
	for _, name := range names {
		simulated(t, name, func(t *simulation) {
			t.diskLatency = 5 * time.Millisecond
			test(t, interruptions[name](t, slices.Clone(sections)))
		})
	}
}

var everyInterruption = []string{"restart", "crash", "uplink-drain", "leader-kill", "leader-stop", "leader-drain", "transit-drain"}

// startHostAndAccess starts a single broker with the queue "q", and a neighbour with the given router settings.
func startHostAndAccess(t *simulation, settings attributes, sections ...string) (host, access *router) {
	host = interior(t, "A", append(sections, storeSection(t), queueSection("q"))...)
	access = interior(t, "X").join(host)
	access.settings = settings
	start(host, access)
	awaitQueue(t, access.clients, "q")
	return host, access
}

// startLeaderAndFollower starts a cluster with the queue "q".
func startLeaderAndFollower(t *simulation, sections ...string) (leader, follower *router) {
	c := newCluster(t, append(sections, queueSection("q")))
	start(c.members...)
	leader = c.awaitLeader()
	follower = c.members[(slices.Index(c.members, leader)+1)%len(c.members)]
	awaitQueue(t, follower.clients, "q")
	awaitMesh(c.members...)
	return leader, follower
}

// startClusterAndAccess starts a cluster with the default election timeout, and a router for its clients.
func startClusterAndAccess(t *simulation, sections ...string) (c *cluster, access *router) {
	c = &cluster{t: t}
	for _, id := range []string{"A", "B", "C"} {
		c.members = append(c.members, interior(t, id, sections...).join(c.members...))
	}
	formCluster(c.members, nil)
	access = interior(t, "X").join(c.members...)
	start(append(slices.Clone(c.members), access)...)
	c.awaitLeader()
	awaitMesh(append(slices.Clone(c.members), access)...)
	return c, access
}

// transferFrom moves the leadership to another member.
func (c *cluster) transferFrom(leader *router) {
	c.t.Helper()
	next := c.members[(slices.Index(c.members, leader)+1)%len(c.members)]
	if err := leader.process.(*simProcess).Cluster("broker").Transfer(next.id); err != nil {
		c.t.Fatal(err)
	}
}

// watchFor returns a function that waits until the text has been written to a connection. It must precede the first start.
func (t *simulation) watchFor(text string) (await func()) {
	seen := make(chan struct{})
	note := sync.OnceFunc(func() { close(seen) })
	t.network.Observe(func(written []byte) {
		if bytes.Contains(written, []byte(text)) {
			note()
		}
	})
	return func() {
		select {
		case <-seen:
		case <-time.After(time.Minute):
			t.Fatalf("no router has sent %q", text)
		}
	}
}

// expectEvent checks that a router has recorded an event whose reason contains the text.
func expectEvent(t *simulation, at *router, what, text string) {
	t.Helper()
	events := at.query(t, "event", "what", "reason")
	if !slices.ContainsFunc(events, func(e attributes) bool { return e["what"] == what && strings.Contains(fmt.Sprint(e["reason"]), text) }) {
		t.Errorf("the events are %v, want %q with %q", events, what, text)
	}
}

// awaitCost waits until the route to another interior router has the given cost.
func (r *router) awaitCost(to *router, cost int) {
	r.t.Helper()
	r.agent(r.t).await("router.node", "router.node/"+to.id, attributes{"cost": cost})
}

// awaitNeighbours waits until an interior router has a direct route to each interior peer, and a connection from each edge router.
func (r *router) awaitNeighbours(peers ...*router) {
	for _, peer := range peers {
		if peer.mode != "edge" {
			awaitMesh(r, peer)
			continue
		}
		rig.Eventually(r.t, patience, func() bool {
			return slices.ContainsFunc(peer.query(r.t, "connection", "container"), func(c attributes) bool { return c["container"] == r.id })
		}, func() string { return peer.id + " has no connection to " + r.id })
	}
}

// awaitMesh waits until each of the routers has a direct route to all others.
func awaitMesh(routers ...*router) {
	for i, r := range routers {
		for _, other := range routers[:i] {
			r.awaitCost(other, 1)
			other.awaitCost(r, 1)
		}
	}
}
