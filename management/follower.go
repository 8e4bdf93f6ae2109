package management

import (
	"maps"
	"slices"

	"qdrouter/address"
	"qdrouter/broker"
	"qdrouter/broker/cluster"
	"qdrouter/broker/queue"
	"qdrouter/config"
	"qdrouter/management/internal/sections"
)

// This file keeps the names and waypoints of a cluster's follower in step with its store, so that this router's clients can reach the queues.

// A followedStore is what the last pass over all of a follower's queues has found. With it, a change concerns only its own queue.
type followedStore struct {
	changes   cluster.ChangeCursor
	file      *config.Config    // the configuration of that pass; nil = there was none
	awaited   map[string]bool   // the file's queues that need their address although the store may lack them
	spellings map[string]string // the names of the queues that serve an address, by that address, where the two differ
}

// FollowStore updates the waypoints of a clustered broker whose queues are on another member, for the definitions that have changed in this
// member's store since the last call.
func (a *Agent) FollowStore(name string) {
	a.followBrokers(func() {
		if !a.isFollower(name) { // this member has become the leader in the meantime
			return
		}
		m, l := a.server.Cluster(name), a.listOf(name)
		changed, complete := m.ReadChanges(&l.followed.changes)
		if !complete || l.followed.file != a.currentConfig || slices.ContainsFunc(changed, broker.IsAppliedSections) {
			a.followCluster(name, m.Definitions())
			return
		}
		a.noteLostLeadership(name)
		a.describeBroker(name) // the cluster's id may be new
		for _, queue := range changed {
			a.followQueue(name, queue)
		}
	})
}

// BrokerFollows is [Agent.FollowStore] for a caller that has read all definitions.
func (a *Agent) BrokerFollows(name string, queues []queue.Definition) {
	a.followBrokers(func() {
		if a.server.Broker(name).Where() != nil { // otherwise this member has become the leader in the meantime
			a.followCluster(name, queues)
		}
	})
}

// followCluster makes all names and waypoints of a follower match its file and the stored queues.
func (a *Agent) followCluster(name string, queues []queue.Definition) {
	a.noteLostLeadership(name)
	a.describeBroker(name) // the cluster's id may be new
	f, applied := &a.listOf(name).followed, sections.Applied(broker.AppliedSectionsIn(queues))
	f.file, f.awaited, f.spellings = a.currentConfig, map[string]bool{}, map[string]string{}
	needed := map[string]bool{}
	for _, e := range a.queuesInFile(name) { // a durable queue that was applied and is not in the store was deleted by a request
		d, err := a.definitionOf(e)
		needed[e.Str("name")] = err == nil && d.Waypoint && !(d.Durable && applied(d))
		if needed[e.Str("name")] {
			f.awaited[e.Str("name")] = true
		}
	}
	for _, d := range queues {
		if needed[d.Name] = servesAddress(&d); needed[d.Name] {
			a.addFollowedQueue(name, &d)
		}
	}
	for queue, w := range a.waypoints {
		if w.autoLinks[name] != nil && !needed[queue] {
			a.deleteWaypoint(name, queue)
		}
	}
	keys := maps.Clone(a.listOf(name).fromTemplate)
	for queue, listed := range needed {
		keys[nameKey(queue)] = listed
	}
	a.directory.KeepNames(name, keys)
}

// followQueue is followCluster for one queue.
func (a *Agent) followQueue(broker, name string) {
	f, plain := &a.listOf(broker).followed, address.Plain(name)
	switch d, stored := a.server.Cluster(broker).Definition(name); {
	case stored && servesAddress(&d):
		a.addFollowedQueue(broker, &d)
	case !stored && f.awaited[name]:
	case a.followedQueueAt(broker, plain) != nil: // another spelling has the address
		a.deleteAutoLinks(broker, name)
	default:
		delete(f.spellings, plain)
		a.deleteWaypoint(broker, name)
	}
}

// addFollowedQueue lists a stored queue that serves its address.
func (a *Agent) addFollowedQueue(broker string, d *queue.Definition) {
	if plain := address.Plain(d.Name); plain != d.Name {
		a.listOf(broker).followed.spellings[plain] = d.Name
	}
	a.syncWaypoint(broker, d)
}

// followedQueueAt returns the queue in a follower's store that serves an address, or nil.
func (a *Agent) followedQueueAt(broker, text string) *queue.Definition {
	plain := address.Plain(text)
	for _, name := range []string{plain, a.listOf(broker).followed.spellings[plain]} {
		if d, ok := a.server.Cluster(broker).Definition(name); ok && servesAddress(&d) {
			return &d
		}
	}
	return nil
}
