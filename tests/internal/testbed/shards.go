package testbed

import (
	"fmt"
	"time"

	"qdrouter/tests/internal/client"
)

// GroupShards is the queue q with shards at routers A and B. The group groups[i] belongs to shards[i].
type GroupShards struct {
	Hub, Edge *Router
	Shards    [2]*Router
	Groups    [2]string
}

// StartGroupShards starts that network, with the given settings at each shard.
func StartGroupShards(t *Simulation, settings client.Attributes) *GroupShards {
	n := &GroupShards{Hub: Interior(t, "H")}
	n.Edge = Edge(t, "E").Join(n.Hub)
	settings["name"] = "q"
	for i, id := range []string{"A", "B"} {
		n.Shards[i] = Interior(t, id, StoreSection(t), Section("queue", settings)).Join(n.Hub)
	}
	Start(n.Hub, n.Edge, n.Shards[0], n.Shards[1])
	time.Sleep(15 * time.Second)
	s := n.Hub.Connect(t)
	out, in := s.Sender(client.Named, "q"), s.Receiver("q")
	for i := range 20 {
		group := fmt.Sprint("group", i)
		out.Put(client.InGroup(group, "probe"))
		n.Groups[n.Depth(1)] = group
		client.Accept(in.Fetch("probe"))
		time.Sleep(time.Second)
	}
	s.Conn.Close()
	return n
}

// Depth returns the number of messages in a shard.
func (n *GroupShards) Depth(shard int) int {
	q, _ := n.Shards[shard].Process.(*SimProcess).Broker("broker").Queue("q")
	return int(q.Count)
}

// ExpectDepths checks the number of messages in each shard.
func (n *GroupShards) ExpectDepths(t *Simulation, a, b int) {
	t.Helper()
	time.Sleep(time.Second)
	if n.Depth(0) != a || n.Depth(1) != b {
		t.Fatalf("the shards have %d and %d messages, want %d and %d", n.Depth(0), n.Depth(1), a, b)
	}
}
