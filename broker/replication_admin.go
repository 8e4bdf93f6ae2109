package broker

import (
	"errors"
	"fmt"
	"slices"

	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
)

// BridgeInfo is the definition and status of a bridge, which applies another site's replication
// events to local replicas, for management.
type BridgeInfo struct {
	Definition queue.Definition
	BridgeStats
	Copies    int  // replicas that have not been promoted
	Promoting int  // replicas that wait for the source to hand over the live role
	Syncing   bool // the bridge is fetching the contents of queues, or is about to
}

// ReplicaState says whether a replica is up to date. It is empty for a queue that is not a replica.
type ReplicaState string

// The states of a replica.
const (
	ReplicaFollowing   ReplicaState = "following"
	ReplicaSyncing     ReplicaState = "syncing"     // the contents of its queue are still arriving
	ReplicaPromoting   ReplicaState = "promoting"   // it waits for the source to hand over the live role
	ReplicaInterrupted ReplicaState = "interrupted" // its bridge is not running
	ReplicaStale       ReplicaState = "stale"       // its queue is no longer replicated to it
	ReplicaOrphaned    ReplicaState = "orphaned"    // its queue was deleted, and it is empty
)

// bridgeOf returns the bridge that replicates, or has replicated, another site's queue into q, or
// nil.
func (k *core) bridgeOf(q *queue.Queue) *bridge {
	if n := k.nodes[q.Definition.Feed.Bridge]; n != nil {
		return n.bridge
	}
	return nil
}

func (k *core) replicaState(q *queue.Queue) ReplicaState {
	d := q.Definition
	if d.Role != queue.Copy {
		return ""
	}
	b, ended := k.bridgeOf(q), d.Feed.Origin != "" && d.Feed.Queue == 0
	switch {
	case ended && d.Events == queue.AllEvents && q.Stats().Count == 0:
		return ReplicaOrphaned
	case ended || b == nil || d.Feed.Origin != b.n.q.Definition.Feed.Origin:
		return ReplicaStale
	case d.Claims:
		return ReplicaPromoting
	case b.stats.State != BridgeRunning:
		return ReplicaInterrupted
	case d.Until != 0 || b.resyncing:
		return ReplicaSyncing
	}
	return ReplicaFollowing
}

// Bridges returns all bridges, sorted by name.
func (b *Broker) Bridges() (list []BridgeInfo) {
	k := b.lock()
	defer k.unlock()
	all, index := k.state.All(), map[string]int{}
	for _, q := range all {
		if g := k.registryOf(q)[q.Definition.Name].bridge; g != nil {
			i := BridgeInfo{Definition: *q.Definition, BridgeStats: g.stats, Syncing: g.resyncing || g.syncRequested()}
			i.Unknown = g.follower.Unknown
			index[q.Definition.Name], list = len(list), append(list, i)
		}
	}
	for _, q := range all {
		d := q.Definition
		at, fed := index[d.Feed.Bridge]
		if !fed {
			continue
		}
		i := &list[at]
		if d.Role == queue.Copy {
			i.Copies++
		}
		if k.replicaState(q) == ReplicaPromoting {
			i.Promoting++
		}
		if d.Until != 0 && d.Role != queue.Live && d.Feed.Origin == i.Definition.Feed.Origin {
			i.Syncing = true
		}
	}
	return list
}

// StaleReplicas counts the replicas in state [ReplicaStale], including those whose bridge was
// deleted.
func (b *Broker) StaleReplicas() (count int) {
	k := b.lock()
	defer k.unlock()
	for _, n := range k.nodes {
		if k.replicaState(n.q) == ReplicaStale {
			count++
		}
	}
	return count
}

// ResumeBridge restarts a replication bridge that has stopped because events from the other site
// are missing. Its replicas are resynced from the source. It does nothing to a bridge in any other
// state.
func (b *Broker) ResumeBridge(name string) error {
	return b.executeOnQueue(name, func(k *core, n *node) error {
		if n.bridge == nil {
			return fmt.Errorf("%q is not a bridge", name)
		}
		if n.bridge.stats.State == BridgeGap {
			n.bridge.resumeRequested = true
			n.bridge.resyncing = true
			n.bridge.retryAt = 0
			n.bridge.setState(k, BridgeConnecting, "")
			n.bridge.poll(k)
		}
		return nil
	})
}

// Promote makes a replica live, or all replicas of the bridge called name. A topic is promoted with
// its subscriptions, and a template with its queues and topics; such a group is a family. While the
// bridge is running, the source hands the queues over first, and begun counts the replicas that
// wait for the handover. Otherwise, and with force, they are live when Promote returns. Without
// force, a family with an incomplete or stale replica is not promoted, and the error names that
// replica.
func (b *Broker) Promote(name string, force bool) (begun int, err error) {
	err = b.executeOnQueue(name, func(k *core, n *node) error {
		copies, err := n.toPromote(k, force)
		if err != nil {
			return err
		}
		for _, b := range k.replication.bridges {
			defer b.sendRequest(k) // one request covers all the replicas
		}
		held := map[*node]bool{}
		for _, c := range copies {
			if why := c.checkPromotion(k); why != nil && !force {
				err, held[c.root(k)] = errors.Join(err, why), true
			}
		}
		for _, c := range slices.DeleteFunc(copies, func(c *node) bool { return held[c.root(k)] }) {
			waits := k.replicaState(c.q) != ReplicaOrphaned || c.root(k) != c // the source may just have recreated an orphaned member of a family
			if feed := k.bridgeOf(c.q); !force && waits && feed != nil && feed.stats.State == BridgeRunning {
				begun++
				c.claim(k, feed)
			} else {
				c.promote(k, false)
			}
		}
		return err
	})
	return begun, err
}

// toPromote returns the nodes to promote: n and the queues that move between sites with it if n is
// a replica, or all its replicas if n is a bridge.
func (n *node) toPromote(k *core, force bool) (copies []*node, err error) {
	name := n.q.Definition.Name
	switch root := n.root(k); {
	case n.bridge != nil:
	case n.role == queue.Former && !force:
		return nil, fmt.Errorf("the queue %q has moved to another site: if that site is lost permanently, --force makes the queue live here with its old contents", name)
	case !n.role.Elsewhere():
		return nil, fmt.Errorf("the queue %q is not a replica: there is nothing to promote", name)
	case root != n:
		return nil, fmt.Errorf("the queue %q moves only with its topic or template: promote %q", name, root.q.Definition.Name)
	default:
		return n.family(k), nil
	}
	for _, q := range k.state.All() {
		if d := q.Definition; d.Role == queue.Copy && d.Feed.Bridge == name {
			copies = append(copies, k.nodes[d.Name])
		}
	}
	return copies, nil
}

// checkPromotion returns an error if a replica is stale or incomplete, so that it can be promoted
// only by force.
func (n *node) checkPromotion(k *core) error {
	switch d, state := n.q.Definition, k.replicaState(n.q); {
	case state == ReplicaStale:
		return fmt.Errorf("the replica %q is stale, because its queue is no longer replicated to it: --force promotes it as it is", d.Name)
	case d.Until != 0:
		return fmt.Errorf("the replica %q is incomplete: --force promotes it as it is", d.Name)
	}
	return nil
}

// claim starts an orderly promotion of the replica n. It marks n as waiting for the other site to
// hand the live queue over, and adds that handover to the next request of its bridge, feed.
func (n *node) claim(k *core, feed *bridge) {
	k.proposeOps(n, true, func(ops []queue.Op) []queue.Op { return n.q.Claim(ops, true) })
	feed.nextRequest.addHandover(n.q.Definition.Name, n.q.Next())
}

// promote makes a replica live at once. The source is notified when it can be reached. hasAll means
// that the source has handed the queue over. An incomplete replica continues its sync, but skips
// the messages that it has now, because they may have been consumed when they arrive again.
func (n *node) promote(k *core, hasAll bool) {
	d := *n.q.Definition
	if d.Role == queue.Copy && d.Until != 0 {
		k.logIncident(n, problem.Irregular, problem.Info,
			"queue %q is promoted while it is incomplete: it gets the rest of its sync if the other site can still send it", d.Name)
		came := n.q.Ranges(d.Missing, d.Until, queue.MaxRanges)
		d.Came = &came
	} else if d.Missing, d.Until, d.Came = 0, 0, nil; d.Role == queue.Copy && !hasAll {
		d.Missing = n.q.Next()
	}
	d.Claims = hasAll && d.Until == 0
	feed := k.bridgeOf(n.q)
	if feed != nil && d.Role == queue.Copy && !hasAll {
		feed.follower.Remember(n.q)
	}
	k.proposeOps(n, true, func(ops []queue.Op) []queue.Op {
		if d != *n.q.Definition {
			ops, _ = n.q.Set(ops, &d)
		}
		return n.q.SetRole(ops, queue.Live)
	})
	if feed != nil {
		feed.nextRequest.addHandover(n.q.Definition.Name, n.q.Next())
	}
}

// forgetReceived makes the bridge that has fed a promoted queue forget which messages the queue has
// had. [replica.Follower.Forget] says when that is necessary.
func (n *node) forgetReceived(k *core) {
	if feed := k.bridgeOf(n.q); feed != nil {
		feed.follower.Forget(n.q)
	}
}

// BridgeState says whether a replication bridge is applying the other site's events, or why not.
// Its values are stable, so programs may compare them.
type BridgeState string

// The states of a bridge.
const (
	BridgeConnecting BridgeState = "connecting" // no link to the source, or no answer from it
	BridgeRunning    BridgeState = "running"
	BridgeWaiting    BridgeState = "waiting" // an event cannot be applied yet
	BridgeGap        BridgeState = "gap"     // events are missing, and an operator must resume the bridge
)

// BridgeStats is the status of a bridge, which applies another site's replication events to local
// replicas. Its counters start at 0 when the process starts.
type BridgeStats struct {
	State      BridgeState
	Why        string // why the bridge is not running
	Applied    uint64 // events that were applied
	Duplicates uint64 // redelivered events that were dropped
	Gaps       uint64
	Unknown    uint64    // dequeues of messages that were not in the replica, and records for unknown queues
	Last       queue.Seq // the source's sequence number of the last applied event
	Lag        int64     // milliseconds from the creation of the event Last until it was applied here
}

// checkSyncUpdate returns an error if the definition d would change the replication of a queue
// whose promoted replica may still lack messages. That is so during the handover, and during a sync
// that continues after the handover.
func (n *node) checkSyncUpdate(k *core, d *queue.Definition) error {
	was := n.q.Definition
	syncing := was.Role == queue.Former && slices.ContainsFunc(k.replication.logs, func(l *node) bool { return l.log.hasScans() })
	if d.Events != was.Events && (n.handoverDeadline != 0 || syncing) {
		return fmt.Errorf("cannot change generateQueueEvents of %q until its messages have been sent to the site where it was promoted", d.Name)
	}
	return nil
}

// announceEvents tells the other sites that an update has turned a queue's replication on or off.
// was is the previous setting. Turning it on also starts a sync of the queue's messages. The
// queue's default dead-letter queue follows.
func (n *node) announceEvents(k *core, was queue.Events) {
	defer n.passEventsOn(k, was)
	if n.q.Definition.Events != was && (n.q.Definition.Waypoint || n.isListedByName(k)) {
		k.opts.Moved(n.q.Definition.Name) // the queue's lineage in the directory, which tells a replica from a shard, has changed
	}
	switch d := n.q.Definition; {
	case len(k.replication.logs) == 0 || d.Events == was:
	case d.Events == queue.AllEvents:
		if first := k.replication.logs[0]; k.replication.covers(n.q) { // all logs get these events
			k.replication.recorder.Introduce(n.q)
			k.replication.writeEvents(k, k.replicationBatch())
			first.log.scans = append(first.log.scans, syncScan{name: d.Name})
			first.log.recordScans(k)
		}
	case d.Events == queue.NoEvents && was == queue.AllEvents && d.Role == queue.Live:
		k.opts.Logf("queue %q is no longer replicated: its replicas become stale", d.Name)
		k.replication.recorder.Define(n.q, false)
		k.replication.writeEvents(k, k.replicationBatch())
	}
}
