package directory

import (
	"slices"

	"qdrouter/internal/queuelink"
)

// This file decides whether a broker that starts may have been replaced while it was offline (QUEUE 2.7).

// ReplicaPatience is how many milliseconds such a broker waits for its replicas. It outlasts the longest delay of a connector and the
// convergence of the routes.
const ReplicaPatience = 15_000

// AwaitedReplica returns a broker that may have been promoted in place of the broker of a list, or "". That broker has a replica of
// one of the list's live queues, and this router has not heard from it lately. There is none if the list itself has been online lately,
// as before an election.
func (d *Directory) AwaitedReplica(id ID) (awaited queuelink.Host) {
	l := d.lists[id]
	if l == nil || len(l.Logs) == 0 || d.isOnline(id) || d.wasJustOnline(l) {
		return ""
	}
	for _, o := range d.lists {
		if (awaited == "" || o.Host < awaited) && !d.hasHeardFrom(o) && d.hasReplicaOf(o, l) {
			awaited = o.Host
		}
	}
	return awaited
}

func (d *Directory) wasJustOnline(l *list) bool {
	return l.wasOnline && d.Now()-l.offlineSince < ReplicaPatience
}

// hasHeardFrom reports whether a list would show a recent promotion, as far as waiting can tell. A host may be online before its list
// has arrived.
func (d *Directory) hasHeardFrom(l *list) bool {
	return d.wasJustOnline(l) || slices.ContainsFunc(d.serving[l.ID], func(name queuelink.Host) bool {
		return d.hosts[name].current || d.hosts[name].stale
	})
}

// hasReplicaOf reports whether o has a replica of a queue that l serves, and that is not fenced.
func (d *Directory) hasReplicaOf(o, l *list) bool {
	for key, replica := range o.entries {
		if replica.Role != Standby {
			continue
		}
		if e, listed := l.entries[key]; listed && e.serves() && slices.Contains(d.copiesOf(l, key), o) && !d.StandingOf(l.ID, key).Replaced {
			return true
		}
	}
	return false
}
