package broker

import (
	"bytes"
	"maps"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// A release is how some clients report a failure, but also how all of them return messages that the application has not seen. It reports
// a failure only if the same link has released the message before, and has not stopped in between (QUEUE 3.11). Where the two
// cannot be told apart, it does not. release_count.go decides what follows from such a repeated release.

// releases are the messages that a link's client has released since it last stopped.
type releases struct {
	seqs         map[queue.Seq]uint16 // how often the release was repeated
	capacity     int                  // the most entries that seqs has had, for which the link is charged
	untilPruning int                  // first releases until dequeued messages are removed from seqs
	latest       uint32               // outLink.outcomes at the latest release
	flowed       bool                 // a flow has arrived since then
}

// isClientRelease reports whether a release comes from an application that takes part in no transaction.
func (s *session) isClientRelease(state amqp.Raw) bool {
	if s.c.uplink {
		return bytes.Equal(state, queuelink.StateClientReleased)
	}
	return !s.transacted && !s.c.peerIsRouter
}

// noteRelease records the outcome released, and returns how often the link has now repeated it for this message.
func (d *delivery) noteRelease(k *core, outcome amqp.Raw) uint16 {
	l := d.l
	if def := l.n.q.Definition; def.CountReleases == queue.CountNever || (def.MaxDeliveryAttempts == 0 && def.Backoff.Delay == 0) {
		return 0
	}
	if l.detached || l.e.Drain || l.waypoint || l.consumer.Browse || d.stage != clientrule.Held || !l.s.isClientRelease(outcome) {
		return 0
	}
	if l.releases == nil {
		l.releases = &releases{seqs: map[queue.Seq]uint16{}, flowed: true}
	}
	r := l.releases
	if inSeries := r.latest == l.outcomes && !r.flowed; inSeries && l.unsettled == 0 && l.e.Credit() == 0 {
		l.forgetReleases(k) // it has returned a full prefetch, for which it needs no drain
		return 0
	}
	r.latest, r.flowed = l.outcomes+1, false
	if repeated, known := r.seqs[d.seq]; known {
		r.seqs[d.seq] = min(repeated, math.MaxUint16-1) + 1
		return r.seqs[d.seq]
	}
	l.recordRelease(k, d.seq)
	return 0
}

const (
	releaseOverhead = 32 // the memory that one entry of releases takes, in bytes
	minReleases     = 64 // entries that a link may have although half of its user's memory is in use
)

// recordRelease adds a message to the link's releases. Without memory for more entries, the messages take turns: those whose release was
// repeated give up theirs at the next pruning.
func (l *outLink) recordRelease(k *core, seq queue.Seq) {
	r, q := l.releases, &k.quotas
	full := len(r.seqs) == r.capacity
	if full && (r.capacity < minReleases || q.HasSpareMemory(l.linkAccount, releaseOverhead)) {
		r.capacity++
		k.quotas.Charge(&l.linkAccount, releaseOverhead)
		full = false
	}
	if r.untilPruning--; r.untilPruning < 0 {
		maps.DeleteFunc(r.seqs, func(old queue.Seq, repeated uint16) bool { return (full && repeated > 0) || l.n.q.Leaving(old) })
		for old := range r.seqs { // other consumers may hold all the rest
			if len(r.seqs) == r.capacity {
				delete(r.seqs, old)
			}
		}
		r.untilPruning = len(r.seqs) + minReleases
	}
	if len(r.seqs) < r.capacity {
		r.seqs[seq] = 0
	}
}

func (l *outLink) forgetReleases(k *core) {
	k.quotas.Charge(&l.linkAccount, -int64(l.releases.capacity)*releaseOverhead)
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
