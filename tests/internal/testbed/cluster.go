package testbed

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/rig"
)

// A Cluster is the running members of a Raft cluster.
type Cluster struct {
	T       testing.TB
	Members []*Router
}

// NewCluster configures three fully connected members that have the same queue sections.
func NewCluster(t testing.TB, queues []string) *Cluster {
	c := &Cluster{T: t}
	for _, id := range []string{"A", "B", "C"} {
		c.Members = append(c.Members, Interior(t, id, queues...).Join(c.Members...))
	}
	// The election timeout is long enough that a busy machine causes no second failover.
	FormCluster(c.Members, client.Attributes{"electionTimeout": 2000})
	return c
}

// FormCluster gives routers a broker that they replicate.
func FormCluster(members []*Router, settings client.Attributes) {
	var addresses []string
	for _, r := range members {
		addresses = append(addresses, fmt.Sprintf("%s=127.0.0.1:%d", r.ID, PlatformOf(r.T).FreePort()))
	}
	all := client.Attributes{"name": "cluster", "members": strings.Join(addresses, ",")}
	maps.Copy(all, settings)
	for _, r := range members {
		r.Sections = append(r.Sections, StoreSection(r.T), Section("brokerCluster", all))
	}
}

// AwaitLeader waits until one member is the leader and all others follow, and returns the leader.
func (c *Cluster) AwaitLeader() (leader *Router) {
	c.T.Helper()
	var states []any
	rig.Eventually(c.T, client.Patience, func() bool {
		states, leader = nil, nil
		followers := 0
		for _, member := range c.Members {
			for _, row := range member.Query(c.T, "brokerCluster", "status") {
				states = append(states, row["status"])
				switch row["status"] {
				case "ACTIVE":
					leader = member
				case "READY":
					followers++
				}
			}
		}
		return leader != nil && followers == len(c.Members)-1
	}, func() string {
		return fmt.Sprintf("the cluster members are %v, want one leader and its followers", states)
	})
	return leader
}

// Followers returns the members other than the leader.
func (c *Cluster) Followers(leader *Router) []*Router {
	return slices.DeleteFunc(slices.Clone(c.Members), func(r *Router) bool { return r == leader })
}

// Follower returns a follower that can pass requests on to the leader. Raft has its own connections, so a member follows a new leader
// before the network has told it of that leader's broker.
func (c *Cluster) Follower(leader *Router) *Router {
	c.T.Helper()
	r := c.Followers(leader)[0]
	r.AwaitOnline(leader)
	return r
}

// FailOver kills the leader and returns its successor.
func (c *Cluster) FailOver() *Router {
	c.T.Helper()
	leader := c.AwaitLeader()
	leader.Process.Kill()
	c.Members = c.Followers(leader)
	return c.AwaitLeader()
}

// StartLeaderAndFollower starts a cluster with the queue "q".
func StartLeaderAndFollower(t *Simulation, sections ...string) (leader, follower *Router) {
	c := NewCluster(t, append(sections, QueueSection("q")))
	Start(c.Members...)
	leader = c.AwaitLeader()
	follower = c.Members[(slices.Index(c.Members, leader)+1)%len(c.Members)]
	AwaitQueue(t, follower.Clients, "q")
	AwaitMesh(c.Members...)
	return leader, follower
}

// StartClusterAndAccess starts a cluster with the default election timeout, and a router for its clients.
func StartClusterAndAccess(t *Simulation, sections ...string) (c *Cluster, access *Router) {
	c = &Cluster{T: t}
	for _, id := range []string{"A", "B", "C"} {
		c.Members = append(c.Members, Interior(t, id, sections...).Join(c.Members...))
	}
	FormCluster(c.Members, nil)
	access = Interior(t, "X").Join(c.Members...)
	Start(append(slices.Clone(c.Members), access)...)
	c.AwaitLeader()
	AwaitMesh(append(slices.Clone(c.Members), access)...)
	return c, access
}

// TransferFrom moves the leadership to another member.
func (c *Cluster) TransferFrom(leader *Router) {
	c.T.Helper()
	next := c.Members[(slices.Index(c.Members, leader)+1)%len(c.Members)]
	if err := leader.Process.(*SimProcess).Cluster("broker").Transfer(next.ID); err != nil {
		c.T.Fatal(err)
	}
}

// MakeLeader transfers the leadership to a member, and waits until it has applied its file.
func (c *Cluster) MakeLeader(r *Router) {
	c.T.Helper()
	rig.Eventually(c.T, client.Patience, func() bool {
		leader := c.AwaitLeader()
		if leader != r {
			_ = leader.Process.(*SimProcess).Cluster("broker").Transfer(r.ID) // The next attempt checks the result.
		}
		return leader == r
	}, func() string { return r.ID + " does not become the leader" })
	time.Sleep(5 * time.Second)
}

// ReloadLeaderLast edits and reloads the file of each member, a second apart. The reload may fail at the leader.
func (c *Cluster) ReloadLeaderLast(leader *Router, edit func(*Router)) {
	for _, r := range append(c.Followers(leader), leader) {
		time.Sleep(time.Second)
		edit(r)
		r.WriteConfig()
		_ = r.Process.Reload()
	}
}

// FormClusters gives routers several brokers, each with a cluster of its name.
func FormClusters(members []*Router, brokers []string, settings client.Attributes) {
	for _, name := range brokers {
		var addresses []string
		for _, r := range members {
			addresses = append(addresses, fmt.Sprintf("%s=127.0.0.1:%d", r.ID, PlatformOf(r.T).FreePort()))
		}
		all := client.Attributes{"name": "cluster-" + name, "broker": name, "members": strings.Join(addresses, ",")}
		maps.Copy(all, settings)
		for _, r := range members {
			r.Sections = append(r.Sections, Section("broker", client.Attributes{"name": name, "dataDir": r.T.TempDir()}), Section("brokerCluster", all))
		}
	}
}

var SharedBrokers = []string{"b1", "b2", "b3"}

// Separate makes the paths between all members silent until heal is called, so that none has a majority.
func (c *Cluster) Separate(t *Simulation) (heal func()) {
	isMember := func(id string) bool {
		return slices.ContainsFunc(c.Members, func(r *Router) bool { return r.ID == id })
	}
	return t.Network.Block(func(from, to string) bool { return isMember(from) && isMember(to) })
}
