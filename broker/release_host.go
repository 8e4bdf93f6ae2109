package broker

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// A releaseHost gives package clientrule access to a link's memory quota and queue, which it needs
// to track repeated releases. It implements [clientrule.ReleaseHost]. The broker's lock must be
// held.
type releaseHost struct{ l *outLink }

func (h releaseHost) book() *quota.Book { return &h.l.s.c.b.core.quotas.Book }

func (h releaseHost) HasSpareMemory(bytes int64) bool {
	return h.book().HasSpareMemory(h.l.linkAccount, bytes)
}

func (h releaseHost) Charge(bytes int64) { h.book().Charge(&h.l.linkAccount, bytes) }

func (h releaseHost) IsDequeued(message uint64) bool { return h.l.n.q.Leaving(queue.Seq(message)) }

func releasePolicyOf(d *queue.Definition) clientrule.ReleasePolicy {
	return clientrule.ReleasePolicy{
		Never: d.CountReleases == queue.CountNever, Always: d.CountReleases == queue.CountAlways,
		MaxAttempts: d.MaxDeliveryAttempts, Delays: d.Backoff.Delay != 0, DeadLetters: d.DeadLetterAddress != "",
	}
}

// isClientRelease reports whether a release comes from an application that takes part in no
// transaction.
func (s *session) isClientRelease(state amqp.Raw) bool {
	if s.c.uplink {
		return bytes.Equal(state, queuelink.StateClientReleased)
	}
	return !s.transacted && !s.c.peerIsRouter
}

// failsByRelease records the outcome released, and reports whether it counts as a failed delivery.
// The delivery must no longer count as unsettled, and its outcome is applied next.
func (d *delivery) failsByRelease(k *core, outcome amqp.Raw) bool {
	l, policy := d.l, releasePolicyOf(d.l.n.q.Definition)
	d.repeatedReleases = l.releases.Note(releaseHost{l}, policy, clientrule.Released{
		Message: uint64(d.seq), Ordinal: l.outcomes, Stage: d.stage,
		ByApplication: !l.waypoint && !l.consumer.Browse && l.s.isClientRelease(outcome),
		Stopping:      l.detached || l.e.Drain,
		Empty:         l.unsettled == 0 && l.e.Credit() == 0,
	})
	switch policy.Judge(d.repeatedReleases) {
	case clientrule.Counted:
		return true
	case clientrule.CountedIfRecorded:
		return d.canRecordRelease(k)
	case clientrule.KeptBeyondLimit:
		k.discards.logKept(k, l.n, errNoDeadLetterAddress)
	}
	return false
}

// canRecordRelease reports whether the annotation limits allow adding a release count to the
// message. The queue's first minAnnotationAllowance bytes are always allowed, so that a backlog
// cannot prevent the dead-lettering of the message that causes it.
func (d *delivery) canRecordRelease(k *core) bool {
	n := d.l.n
	m, _ := n.q.Get(d.seq)
	return m.Annotations != nil || n.q.AnnotationSize() < minAnnotationAllowance || n.annotationLimit(k, nil, payload.WithRelease(&m)) == ""
}
