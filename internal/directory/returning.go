package directory

import (
	"cmp"
	"slices"

	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
)

// This file decides whether a broker that starts may have been replaced while it was offline
// (QUEUE 2.7).

// listDelay is how long, in milliseconds, a starting broker keeps waiting after it has made contact
// with a replica's broker. When the route to a router returns, that router's old records become
// valid again before its new list arrives.
const listDelay = 1000

// A ReplicaWait keeps a starting broker from serving queues whose replicas were promoted while it
// was offline. It tracks the replicas' brokers whose current lists are still awaited.
type ReplicaWait struct {
	d        *Directory
	own      ID
	replicas []awaitedReplica // the brokers that are still awaited, sorted by host
}

type awaitedReplica struct {
	*list
	until int64 // when to check the contact with the broker again; 0 = no contact
}

// AwaitReplicas starts the wait of the broker of list id for the brokers that have a replica of one
// of its live queues. It omits brokers that have just gone offline. It waits for no broker if list
// id is online or has just gone offline, as before a cluster's election.
func (d *Directory) AwaitReplicas(id ID) *ReplicaWait {
	w, l := &ReplicaWait{d: d, own: id}, d.lists[id]
	if l == nil || len(l.Logs) == 0 || d.isOnline(id) || d.wasJustOnline(l) {
		return w
	}
	for _, o := range d.lists {
		if !d.wasJustOnline(o) && d.hasReplicaOf(o, l) {
			w.replicas = append(w.replicas, awaitedReplica{list: o})
		}
	}
	slices.SortFunc(w.replicas, func(a, b awaitedReplica) int { return cmp.Compare(a.Host, b.Host) })
	return w
}

// Awaited returns a broker that is still waited for, or "" if the wait is over. It must be called
// after each [Directory.Update], and before [Directory.Due].
func (w *ReplicaWait) Awaited() queuelink.Host {
	d, now := w.d, w.d.Now()
	w.replicas = slices.DeleteFunc(w.replicas, func(o awaitedReplica) bool {
		return o.forgotten || (o.until != 0 && o.until <= now && d.hearsFrom(o.list)) || d.isOnline(w.own)
	})
	for i := range w.replicas {
		o := &w.replicas[i]
		switch {
		case o.until > now:
		case d.hearsFrom(o.list):
			o.until = now + listDelay
		default:
			o.until = 0
		}
		d.wakeAt(o.until)
	}
	if len(w.replicas) == 0 {
		return ""
	}
	return w.replicas[0].Host
}

// SetStarting records whether a host's broker is starting and waits for its replicas' sites (see
// [ReplicaWait]) while its router is reachable.
func (d *Directory) SetStarting(name queuelink.Host, starting bool) {
	d.touchHost(name).starting = starting
}

// IsStarting reports whether a broker is offline only because it waits for its replicas' sites; see
// [ReplicaWait].
func (d *Directory) IsStarting(h *Holder) bool { return d.isStarting(h.list) }

func (d *Directory) isStarting(l *list) bool {
	h := d.hosts[l.Host]
	return h != nil && h.starting && h.announcement.ID == l.ID && !d.isOnline(l.ID)
}

func (d *Directory) wasJustOnline(l *list) bool {
	return l.wasOnline && d.Now()-l.offlineSince < timing.ReplicaPatience.Milliseconds()
}

// hearsFrom reports whether this router has contact with the broker of l, and either has the
// announced version, which would show a promotion, or has stopped expecting it. Being online is not
// enough, because the list may arrive later.
func (d *Directory) hearsFrom(l *list) bool {
	return (d.isStarting(l) && d.hosts[l.Host].current) || slices.ContainsFunc(d.serving[l.ID], func(name queuelink.Host) bool {
		return d.hosts[name].current || d.hosts[name].stale
	})
}

// hasReplicaOf reports whether o has a replica of a queue that l serves, and that no promotion has
// replaced.
func (d *Directory) hasReplicaOf(o, l *list) bool {
	for key, replica := range o.entries {
		if e, listed := l.entries[key]; replica.Role != Standby || !listed || !e.serves() {
			continue
		}
		if copies := d.copiesOf(l, key); slices.Contains(copies, o) && !slices.ContainsFunc(copies, func(c *list) bool { return d.fences(c, l, key) }) {
			return true
		}
	}
	return false
}
