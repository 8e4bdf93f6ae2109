package testbed

import (
	"time"

	"qdrouter/tests/internal/client"
)

// A SitePair is two sites that replicate to each other through a hub. The first has the live queue "orders" and topic "news".
type SitePair struct {
	T                  *Simulation
	Hub, First, Second *Router
}

// ReplicatedSection returns the section of a queue, topic or template that is replicated to the other site.
func ReplicatedSection(kind, name string) string {
	key := map[bool]string{true: "name", false: "prefix"}[kind == "queue" || kind == "topic"]
	return Section(kind, client.Attributes{key: name, "generateQueueEvents": 2})
}

// StartSitePair starts the sites with further sections, and waits for the first replicas.
func StartSitePair(t *Simulation, atFirst, atSecond []string) SitePair {
	hub := Interior(t, "H")
	p := SitePair{
		t, hub, Interior(t, "A", append(atFirst, ReplicatedSection("queue", "orders"), ReplicatedSection("topic", "news"))...).Join(hub),
		Interior(t, "B", atSecond...).Join(hub),
	}
	FormSites(p.First, p.Second)
	Start(hub, p.First)
	time.Sleep(100 * time.Millisecond) // Of two templates, the older one is live.
	Start(p.Second)
	hub.AwaitOnline(p.First, p.Second)
	hub.Archive("news")
	p.Second.AwaitReplica("orders", 0)
	p.Second.AwaitReplica(ArchiveOf("news"), 0)
	return p
}

// ArchiveOf returns the queue of the subscription that [Router.Archive] creates.
func ArchiveOf(topic string) string { return topic + "/$sub/archive/" + topic }

// AwaitReplica waits until a queue follows the other site, and has a number of messages.
func (r *Router) AwaitReplica(queue string, depth int) {
	r.T.Helper()
	a := r.Agent(r.T)
	defer a.Requests.Conn.Cut()
	a.Await("queue", queue, client.Attributes{"replicaState": "following", "msgDepth": depth})
}

// PromoteAll promotes all replicas of a site, and leaves the network time to learn of it.
func (r *Router) PromoteAll(force bool) {
	r.T.Helper()
	a := r.Agent(r.T)
	defer a.Requests.Conn.Cut()
	a.Must("PROMOTE", "replicationBridge", "bridge", client.Attributes{"force": force})
	time.Sleep(3 * time.Second)
}

// FailOver kills the first site and promotes the second.
func (p SitePair) FailOver() {
	p.T.Helper()
	p.First.Process.Kill()
	time.Sleep(time.Second)
	p.Second.PromoteAll(true)
}

// ExpectReplication checks that new messages for the queue and the topic reach a standby site, and the hub's clients exactly once.
func (p SitePair) ExpectReplication(standby *Router) {
	p.T.Helper()
	standby.AwaitReplica("orders", 0)
	p.Hub.Publish("orders", "probe")
	p.Hub.Publish("news", "probe")
	standby.AwaitReplica("orders", 1)
	standby.AwaitReplica(ArchiveOf("news"), 1)
	p.Hub.ExpectQueued("orders", "probe")
	p.Hub.ExpectArchived("news", "probe")
}

// FormSites gives two routers a broker each, with a bridge that follows the other.
func FormSites(a, b *Router) {
	for _, site := range [][2]*Router{{a, b}, {b, a}} {
		r, other := site[0], site[1]
		r.Sections = append(r.Sections, StoreSection(r.T),
			Section("replicationSource", client.Attributes{"name": "events-of-" + r.ID}),
			Section("replicationBridge", client.Attributes{"name": "bridge", "source": "events-of-" + other.ID}))
	}
}
