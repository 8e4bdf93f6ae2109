package broker

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// By default, releases can take a message to its dead-letter address, but only real failures can drop it (QUEUE 3.11). So a message records
// how many of its failed deliveries were releases. The record is an added annotation, which every release of the broker stores and
// replicates with the delivery count. Consumers do not get it.
const releaseCountAnnotation = "x-opt-qd.releases"

var (
	errNoDeadLetterAddress = &amqp.Error{Description: "the queue has no dead-letter address"}

	// The causes for a message that has reached its delivery limit only because releases count, by its latest outcome.
	causeLastRelease, causeLastFailure = keeping(*causeDeliveryLimit), keeping(*causeDeliveryLimit)
)

func keeping(c cause) *cause {
	c.keeps = true
	return &c
}

func isReleaseCount(key []byte) bool { return string(key) == releaseCountAnnotation }

// releaseCount returns how many of a message's failed deliveries were releases.
func releaseCount(m *queue.Message) int64 {
	count, _ := queuelink.Lookup(m.Annotations, releaseCountAnnotation).Int()
	return count
}

// withRelease returns the added annotations that a message has after one more counted release.
func withRelease(m *queue.Message) []byte {
	count := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol(releaseCountAnnotation), Value: releaseCount(m) + 1}})
	return bytes.Clone(mergeAnnotations(m.Annotations, count))
}

// withoutReleaseCount returns the other added annotations, or nil if there are none.
func withoutReleaseCount(annotations []byte) []byte {
	if !bytes.Contains(annotations, []byte(releaseCountAnnotation)) {
		return annotations
	}
	return dropKeys(annotations, isReleaseCount)
}

// failsByRelease records the outcome released, and reports whether it counts as a failed delivery. The delivery must no longer count as
// unsettled, and its outcome is applied next.
func (d *delivery) failsByRelease(k *core, outcome amqp.Raw) bool {
	n, def := d.l.n, d.l.n.q.Definition
	switch d.repeatedReleases = d.noteRelease(k, outcome); {
	case d.repeatedReleases == 0:
		return false
	case def.CountReleases == queue.CountAlways:
		return true
	case def.DeadLetterAddress != "":
		return n.canRecordRelease(k, d.seq)
	case def.MaxDeliveryAttempts > 0 && uint32(d.repeatedReleases)+1 >= def.MaxDeliveryAttempts:
		n.logKept(k, errNoDeadLetterAddress)
	}
	return false
}

// canRecordRelease reports whether a message has space for its release count. At any limit some have, so that a backlog cannot keep the
// message that causes it out of the dead-letter queue.
func (n *node) canRecordRelease(k *core, seq queue.Seq) bool {
	m, _ := n.q.Get(seq)
	return m.Annotations != nil || n.q.AnnotationSize() < minAnnotationAllowance || n.annotationLimit(k, nil, withRelease(&m)) == ""
}

// recordsRelease reports whether the delivery's failure is a release that must not drop the message.
func (d *delivery) recordsRelease() bool {
	return d.repeatedReleases > 0 && d.l.n.q.Definition.CountReleases != queue.CountAlways
}

// causeOfLimit returns the cause for a delivery that has used its message's last attempt.
func (d *delivery) causeOfLimit() *cause {
	def := d.l.n.q.Definition
	m, _ := d.l.n.q.Get(d.seq)
	switch failures := int64(m.DeliveryCount) + 1 - releaseCount(&m); {
	case d.recordsRelease():
		return causeLastRelease
	case def.CountReleases != queue.CountAlways && failures < int64(def.MaxDeliveryAttempts):
		return causeLastFailure
	}
	return causeDeliveryLimit
}

// keepRefused returns a message to its queue because its dead-letter address has not taken it. Its next failure tries the move again.
func (n *node) keepRefused(k *core, seq queue.Seq, durable bool, c *cause, why *amqp.Error) {
	n.logKept(k, why)
	b := k.batchFor(n, durable)
	b.ops = n.q.Postpone(b.ops, seq, c == causeLastFailure, max(n.q.Definition.MaxDeliveryAttempts, 1), k.now)
	n.returnWith(k, b, returnedMessage{n: n, seq: seq})
	n.schedule(k)
}

// logKept logs, at most once a minute, that a released message stays in its queue beyond the delivery limit.
func (n *node) logKept(k *core, why *amqp.Error) {
	if k.keptLoggedAt == 0 || k.elapsed-k.keptLoggedAt >= 60_000 {
		k.keptLoggedAt = max(k.elapsed, 1)
		k.opts.Logf("queue %q: a released message stays in the queue despite maxDeliveryAttempts, and can block its consumer: %s. "+
			"Set a deadLetterAddress that can take it, or countReleases: always to drop it", n.q.Definition.Name, why.Description)
	}
}
