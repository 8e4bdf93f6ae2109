package broker

import (
	"bytes"
	"maps"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A release is how some clients report a failure, but also how all of them return messages that the application has not seen. It counts as
// a failed delivery only if the same link has released the message before, and has not stopped in between (QUEUE 3.11). Where the two
// cannot be told apart, it does not count.

// releases are the messages that a link's client has released since it last stopped.
type releases struct {
	seqs         map[queue.Seq]bool // true = a release has counted
	capacity     int                // the most entries that seqs has had, for which the link is charged
	untilPruning int                // first releases until dequeued messages are removed from seqs
	latest       uint32             // outLink.outcomes at the latest release
	flowed       bool               // a flow has arrived since then
}

// isClientRelease reports whether a release comes from an application that takes part in no transaction.
func (s *session) isClientRelease(state amqp.Raw) bool {
	if s.c.uplink {
		return bytes.Equal(state, queuelink.StateClientReleased)
	}
	return !s.transacted && !s.c.peerIsRouter
}

// failsByRelease records the outcome released, and reports whether it counts as a failed delivery. The delivery must no longer count as
// unsettled, and its outcome is applied next.
func (d *delivery) failsByRelease(k *core, outcome amqp.Raw) bool {
	l := d.l
	if def := l.n.q.Definition; def.MaxDeliveryAttempts == 0 && def.Backoff.Delay == 0 {
		return false
	}
	if l.detached || l.e.Drain || l.waypoint || l.consumer.Browse || d.rolledBack || !l.s.isClientRelease(outcome) {
		return false
	}
	if l.releases == nil {
		l.releases = &releases{seqs: map[queue.Seq]bool{}, flowed: true}
	}
	r := l.releases
	if inSeries := r.latest == l.outcomes && !r.flowed; inSeries && l.unsettled == 0 && l.e.Credit() == 0 {
		l.forgetReleases(k) // it has returned a full prefetch, for which it needs no drain
		return false
	}
	r.latest, r.flowed = l.outcomes+1, false
	if _, repeated := r.seqs[d.seq]; repeated {
		r.seqs[d.seq] = true
		return true
	}
	l.recordRelease(k, d.seq)
	return false
}

const (
	releaseOverhead = 32 // the memory that one entry of releases takes, in bytes
	minReleases     = 64 // entries that a link may have although half of its user's memory is in use
)

// recordRelease adds a message to the link's releases. Without memory for more entries, the messages take turns: those whose release has
// counted give up theirs at the next pruning.
func (l *outLink) recordRelease(k *core, seq queue.Seq) {
	r, q := l.releases, &k.quotas
	full := len(r.seqs) == r.capacity
	if full && (r.capacity < minReleases || q.exceeded(noHeadroom, &l.linkAccount, releaseOverhead, q.usable(l.linkAccount.user)/2) == withinLimits) {
		r.capacity++
		l.linkAccount.charge(k, releaseOverhead)
		full = false
	}
	if r.untilPruning--; r.untilPruning < 0 {
		maps.DeleteFunc(r.seqs, func(old queue.Seq, counted bool) bool { return (full && counted) || l.n.q.Leaving(old) })
		for old := range r.seqs { // other consumers may hold all the rest
			if len(r.seqs) == r.capacity {
				delete(r.seqs, old)
			}
		}
		r.untilPruning = len(r.seqs) + minReleases
	}
	if len(r.seqs) < r.capacity {
		r.seqs[seq] = false
	}
}

func (l *outLink) forgetReleases(k *core) {
	l.linkAccount.charge(k, -int64(l.releases.capacity)*releaseOverhead)
	l.releases = nil
}

// noteFlowForReleases forgets the link's releases if its latest flow stops it.
func (l *outLink) noteFlowForReleases(k *core) {
	switch {
	case l.releases == nil:
	case l.e.Drain || l.e.Credit() == 0:
		l.forgetReleases(k)
	default:
		l.releases.flowed = true
	}
}
