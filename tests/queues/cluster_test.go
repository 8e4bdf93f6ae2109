package queues

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"qdrouter/tests/freeport"
	"qdrouter/tests/internal/rig"
)

// A cluster is the running members of a Raft cluster.
type cluster struct {
	t       testing.TB
	members []*router
}

// newCluster configures three fully connected members that have the same queue sections.
func newCluster(t testing.TB, queues []string) *cluster {
	ids := []string{"A", "B", "C"}
	var addresses []string
	for _, id := range ids {
		addresses = append(addresses, fmt.Sprintf("%s=127.0.0.1:%d", id, freeport.Get(t)))
	}
	// The election timeout is long enough that a busy machine causes no second failover.
	membership := section("brokerCluster", attributes{"name": "cluster", "members": strings.Join(addresses, ","), "electionTimeout": 2000})
	c := &cluster{t: t}
	for _, id := range ids {
		member := interior(t, id, append([]string{storeSection(t), membership}, queues...)...)
		c.members = append(c.members, member.join(c.members...))
	}
	return c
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

// failOver kills the leader and returns its successor.
func (c *cluster) failOver() *router {
	c.t.Helper()
	leader := c.awaitLeader()
	leader.process.Kill()
	c.members = slices.DeleteFunc(c.members, func(r *router) bool { return r == leader })
	return c.awaitLeader()
}
