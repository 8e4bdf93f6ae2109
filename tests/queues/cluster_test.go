package queues

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/internal/rig"
)

// A cluster is the running members of a Raft cluster.
type cluster struct {
	t       testing.TB
	members []*router
}

// newCluster configures three fully connected members that have the same queue sections.
func newCluster(t testing.TB, queues []string) *cluster {
	c := &cluster{t: t}
	for _, id := range []string{"A", "B", "C"} {
		c.members = append(c.members, interior(t, id, queues...).join(c.members...))
	}
	// The election timeout is long enough that a busy machine causes no second failover.
	formCluster(c.members, attributes{"electionTimeout": 2000})
	return c
}

// formCluster gives routers a broker that they replicate.
func formCluster(members []*router, settings attributes) {
	var addresses []string
	for _, r := range members {
		addresses = append(addresses, fmt.Sprintf("%s=127.0.0.1:%d", r.id, platformOf(r.t).freePort()))
	}
	all := attributes{"name": "cluster", "members": strings.Join(addresses, ",")}
	maps.Copy(all, settings)
	for _, r := range members {
		r.sections = append(r.sections, storeSection(r.t), section("brokerCluster", all))
	}
}

// awaitLeader waits until one member is the leader and all others follow, and returns the leader.
func (c *cluster) awaitLeader() (leader *router) {
	c.t.Helper()
	var states []any
	rig.Eventually(c.t, patience, func() bool {
		states, leader = nil, nil
		followers := 0
		for _, member := range c.members {
			for _, row := range member.query(c.t, "brokerCluster", "status") {
				states = append(states, row["status"])
				switch row["status"] {
				case "ACTIVE":
					leader = member
				case "READY":
					followers++
				}
			}
		}
		return leader != nil && followers == len(c.members)-1
	}, func() string {
		return fmt.Sprintf("the cluster members are %v, want one leader and its followers", states)
	})
	return leader
}

// followers returns the members other than the leader.
func (c *cluster) followers(leader *router) []*router {
	return slices.DeleteFunc(slices.Clone(c.members), func(r *router) bool { return r == leader })
}

// follower returns a follower that can pass requests on to the leader. Raft has its own connections, so a member follows a new leader
// before the network has told it of that leader's broker.
func (c *cluster) follower(leader *router) *router {
	c.t.Helper()
	r := c.followers(leader)[0]
	r.awaitOnline(leader)
	return r
}

// failOver kills the leader and returns its successor.
func (c *cluster) failOver() *router {
	c.t.Helper()
	leader := c.awaitLeader()
	leader.process.Kill()
	c.members = c.followers(leader)
	return c.awaitLeader()
}
