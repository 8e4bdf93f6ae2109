package broker

import (
	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

var errNoDeadLetterAddress = &amqp.Error{Description: "the queue has no dead-letter address"}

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
	return m.Annotations != nil || n.q.AnnotationSize() < minAnnotationAllowance || n.annotationLimit(k, nil, payload.WithRelease(&m)) == ""
}

// causeOfLimit returns the cause for a delivery that has used its message's last attempt. back is how the outcome would return it.
func (d *delivery) causeOfLimit(back returnedMessage) *cause {
	def := d.l.n.q.Definition
	m, _ := d.l.n.q.Get(d.seq)
	failures := int64(m.DeliveryCount) + 1 - payload.ReleaseCount(&m)
	if def.CountReleases == queue.CountAlways || (d.repeatedReleases == 0 && failures >= int64(def.MaxDeliveryAttempts)) {
		return causeDeliveryLimit
	}
	c := *causeDeliveryLimit
	c.ifRefused = &postponement{back, d.durable, d.repeatedReleases == 0, max(def.MaxDeliveryAttempts, uint32(d.repeatedReleases))}
	return &c
}

// A postponement returns a message to its queue after its redelivery delay, whatever the delivery limit.
type postponement struct {
	returnedMessage
	durable  bool
	failed   bool   // its delivery count grows
	failures uint32 // selects the delay
}

// apply returns the batch that returns the message.
func (p *postponement) apply(k *core) *batch {
	n, b := p.n, k.memoryBatch
	if p.failed || n.q.Definition.Backoff.Delay > 0 || n.q.Offers() {
		b = k.batchFor(n, p.durable)
		b.ops = n.q.Postpone(b.ops, p.seq, p.failed, p.failures, k.now)
	}
	n.returnWith(k, b, p.returnedMessage)
	return b
}

// keepRefused returns a message to its queue because its dead-letter address has not taken it. Its next failure tries the move again.
func (n *node) keepRefused(k *core, c *cause, why *amqp.Error) {
	n.logKept(k, why)
	c.ifRefused.apply(k)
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
