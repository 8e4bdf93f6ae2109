package broker

import (
	"bytes"

	"qdrouter/amqp"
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

// tracksReleases reports whether a repeated release has an effect in the queue d.
func tracksReleases(d *queue.Definition) bool {
	return d.CountReleases != queue.CountNever && (d.MaxDeliveryAttempts > 0 || d.Backoff.Delay > 0)
}

// countsReleases reports whether a repeated release is a failed delivery. By default it is one only
// if the queue does not drop its failed messages (QUEUE 3.11).
func (n *node) countsReleases(k *core) bool {
	return n.q.Definition.CountReleases == queue.CountAlways || n.deadLetterAddress(k) != "" || n.keepsFailed(k)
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
	l := d.l
	if !tracksReleases(l.n.q.Definition) {
		return false
	}
	d.repeatedReleases = l.releases.Note(releaseHost{l}, clientrule.Released{
		Message: uint64(d.seq), Ordinal: l.outcomes, Stage: d.stage,
		ByApplication: !l.waypoint && !l.consumer.Browse && l.s.isClientRelease(outcome),
		Stopping:      l.detached || l.e.Drain,
		Empty:         l.unsettled == 0 && l.e.Credit() == 0,
	})
	return d.repeatedReleases > 0 && l.n.countsReleases(k)
}
