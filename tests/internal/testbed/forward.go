package testbed

import (
	"maps"
	"strings"
	"time"

	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
)

// ForwardingQueue returns the section of a queue with forwardTo. settings may be nil.
func ForwardingQueue(name, to string, settings client.Attributes) string {
	all := client.Attributes{"name": name, "forwardTo": to}
	maps.Copy(all, settings)
	return Section("queue", all)
}

// Forwarding returns the section of a queue or subscription whose only setting is forwardTo.
func Forwarding(kind, name, to string) string {
	return Section(kind, client.Attributes{"name": name, "forwardTo": to})
}

// A Spoke is the routers of one broker, which reach the rest of the network through a hub.
type Spoke struct {
	Cluster
	Uplink, Downlink simnet.Paths
}

// SpokeKinds are the kinds for [NewSpoke].
var SpokeKinds = []string{"interior", "edge", "cluster"}

// NewSpoke configures a spoke whose routers' ids start with id.
func NewSpoke(hub *Router, id, kind string, sections ...string) *Spoke {
	t := hub.T
	s := &Spoke{Cluster: Cluster{T: t}}
	s.Uplink = func(from, to string) bool { return strings.HasPrefix(from, id) && to == hub.ID }
	s.Downlink = func(from, to string) bool { return s.Uplink(to, from) }
	if kind != "cluster" {
		s.Members = []*Router{NewRouter(t, id, kind, append([]string{StoreSection(t)}, sections...)).Join(hub)}
		return s
	}
	for _, suffix := range []string{"1", "2", "3"} {
		s.Members = append(s.Members, Interior(t, id+suffix, sections...).Join(s.Members...).Join(hub))
	}
	FormCluster(s.Members, client.Attributes{"name": "cluster-" + id})
	return s
}

// Link selects both directions between the spoke and its hub.
func (s *Spoke) Link(from, to string) bool { return s.Uplink(from, to) || s.Downlink(from, to) }

// Host returns the router that runs the broker now.
func (s *Spoke) Host() *Router {
	s.T.Helper()
	if len(s.Members) == 1 {
		return s.Members[0]
	}
	return s.AwaitLeader()
}

// Kill kills all its routers.
func (s *Spoke) Kill() {
	for _, r := range s.Members {
		r.Process.Kill()
	}
}

// ReplaceStore restarts all its simulated routers with empty data directories.
func (s *Spoke) ReplaceStore() {
	s.Kill()
	time.Sleep(time.Second)
	for _, r := range s.Members {
		r.Process.(*SimProcess).Data += ".new"
	}
	Start(s.Members...)
}
