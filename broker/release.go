package broker

import (
	"bytes"
	"maps"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A release is how some clients report a failure, but also how all of them return messages that the application has not seen. It reports
// a failure only if the same link has released the message before, and has not stopped in between (QUEUE 3.11). Where the two
// cannot be told apart, it does not. The queue's CountReleases decides what follows from such a repeated release.

// releases are the messages that a link's client has released since it last stopped.
type releases struct {
	seqs         map[queue.Seq]releaseCounts
	capacity     int    // the most entries that seqs has had, for which the link is charged
	untilPruning int    // first releases until dequeued messages are removed from seqs
	latest       uint32 // outLink.outcomes at the latest release
	flowed       bool   // a flow has arrived since then
}

// releaseCounts say how often a link has repeated the release of a message, and how many attempts that has used.
type releaseCounts struct{ repeated, counted uint16 }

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
	if d.repeatedReleases = d.noteRelease(k, outcome); d.repeatedReleases == 0 {
		return false
	}
	n := d.l.n
	d.countedReleases = d.l.releases.seqs[d.seq].counted
	counts, whyNot := n.countsReleases(k, d.seq)
	if counts {
		d.setCounted(min(d.countedReleases, math.MaxUint16-1) + 1)
		return true
	}
	d.setCounted(0) // requeue restores those attempts
	if most := n.q.Definition.MaxDeliveryAttempts; whyNot != nil && most > 0 && uint32(d.repeatedReleases)+1 >= most {
		n.logKept(k, whyNot)
	}
	return false
}

// setCounted records how many attempts the link's releases of the message have used.
func (d *delivery) setCounted(attempts uint16) {
	if r := d.l.releases; r != nil && r.seqs[d.seq].repeated > 0 {
		r.seqs[d.seq] = releaseCounts{d.repeatedReleases, attempts}
	}
}

// countsReleases reports whether a repeated release of a message is a failed delivery. By default, it is only if the dead-letter address
// would take the message now: without attempts left, one real failure would drop it. whyNot is the refusal of that address, if any.
func (n *node) countsReleases(k *core, seq queue.Seq) (counts bool, whyNot *amqp.Error) {
	m, exists := n.q.Get(seq)
	if rule := n.q.Definition.CountReleases; rule != queue.CountIfDeadLettered || !exists {
		return rule == queue.CountAlways, nil
	}
	whyNot = n.predictRefusal(k, &m)
	return whyNot == nil, whyNot
}

// causeOfLimit returns the cause for a delivery that has used its message's last attempt. The link's counted releases pass to that cause.
func (d *delivery) causeOfLimit() *cause {
	if d.repeatedReleases == 0 || d.l.n.q.Definition.CountReleases == queue.CountAlways {
		return causeDeliveryLimit
	}
	c := *causeDeliveryLimit
	c.released, c.countedReleases = true, d.countedReleases
	d.setCounted(0)
	return &c
}

// logKept logs, at most once a minute, that a released message stays in its queue beyond the delivery limit.
func (n *node) logKept(k *core, why *amqp.Error) {
	if k.keptLoggedAt == 0 || k.elapsed-k.keptLoggedAt >= 60_000 {
		k.keptLoggedAt = max(k.elapsed, 1)
		k.opts.Logf("queue %q: a released message stays in the queue despite maxDeliveryAttempts, and can block its consumer: %s. "+
			"Set a deadLetterAddress that can take it, or countReleases: always to drop it", n.q.Definition.Name, why.Description)
	}
}

// keepReleased returns a message to its queue because its dead-letter address has not taken it. It gets back the attempts that releases used.
func (n *node) keepReleased(k *core, seq queue.Seq, durable bool, c *cause, why *amqp.Error) {
	n.logKept(k, why)
	b := k.batchFor(n, durable)
	b.ops = n.q.Postpone(b.ops, seq, max(n.q.Definition.MaxDeliveryAttempts, 1), uint32(c.countedReleases), k.now)
	n.returnWith(k, b, returnedMessage{n: n, seq: seq})
	n.schedule(k)
}

// noteRelease records the outcome released, and returns how often the link has now repeated it for this message.
func (d *delivery) noteRelease(k *core, outcome amqp.Raw) uint16 {
	l := d.l
	if def := l.n.q.Definition; def.CountReleases == queue.CountNever || (def.MaxDeliveryAttempts == 0 && def.Backoff.Delay == 0) {
		return 0
	}
	if l.detached || l.e.Drain || l.waypoint || l.consumer.Browse || d.rolledBack || !l.s.isClientRelease(outcome) {
		return 0
	}
	if l.releases == nil {
		l.releases = &releases{seqs: map[queue.Seq]releaseCounts{}, flowed: true}
	}
	r := l.releases
	if inSeries := r.latest == l.outcomes && !r.flowed; inSeries && l.unsettled == 0 && l.e.Credit() == 0 {
		l.forgetReleases(k) // it has returned a full prefetch, for which it needs no drain
		return 0
	}
	r.latest, r.flowed = l.outcomes+1, false
	if c, known := r.seqs[d.seq]; known {
		c.repeated = min(c.repeated, math.MaxUint16-1) + 1
		r.seqs[d.seq] = c
		return c.repeated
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
	if full && (r.capacity < minReleases || q.exceeded(noHeadroom, &l.linkAccount, releaseOverhead, q.usable(l.linkAccount.user)/2) == withinLimits) {
		r.capacity++
		l.linkAccount.charge(k, releaseOverhead)
		full = false
	}
	if r.untilPruning--; r.untilPruning < 0 {
		maps.DeleteFunc(r.seqs, func(old queue.Seq, c releaseCounts) bool { return (full && c.repeated > 0) || l.n.q.Leaving(old) })
		for old := range r.seqs { // other consumers may hold all the rest
			if len(r.seqs) == r.capacity {
				delete(r.seqs, old)
			}
		}
		r.untilPruning = len(r.seqs) + minReleases
	}
	if len(r.seqs) < r.capacity {
		r.seqs[seq] = releaseCounts{}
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
