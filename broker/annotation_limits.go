package broker

import (
	"bytes"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// The annotations that consumers add with the outcome modified stay in memory. They have an
// allowance of their own, apart from the space for messages, so that a consumer cannot make a queue
// refuse its senders. Beyond it, the rest of the outcome still applies.

const (
	maxAddedAnnotations = 64 << 10 // bytes of annotations that consumers may add to one message
	// The bounds of a queue's memory allowance for the annotations that consumers add, which is a
	// quarter of its maxSize, in bytes.
	minAnnotationAllowance, maxAnnotationAllowance = 4 << 10, 32 << 20
	// maxDeadLetterAnnotations bounds the total annotations of a dead letter that includes
	// annotations from consumers, in bytes. These become part of the payload, which could otherwise
	// grow with each replay.
	maxDeadLetterAnnotations = 2 * maxAddedAnnotations
)

// annotationAllowance returns how many bytes the annotations that consumers add may take in the
// whole queue.
func (n *node) annotationAllowance() int64 {
	if size := n.q.Definition.MaxSize; size > 0 {
		return min(max(size/4, minAnnotationAllowance), maxAnnotationAllowance)
	}
	return maxAnnotationAllowance
}

// annotationLimit describes the limit that would be exceeded if the annotations that consumers have
// added to a message changed from old to next. It returns "" if the change is allowed.
func (n *node) annotationLimit(k *core, old, next []byte) string {
	growth := queue.AnnotationFootprint(next) - queue.AnnotationFootprint(old)
	switch {
	case growth <= 0:
	case len(next) > maxAddedAnnotations:
		return fmt.Sprintf("consumers may add at most %d bytes of annotations to a message", maxAddedAnnotations)
	case n.q.AnnotationSize()+growth > n.annotationAllowance():
		return n.allowanceUsedUp()
	case !n.hasSpareMemory(k, growth):
		return "half of a memory limit is in use (maxMemoryPerUser, maxMemoryPerTenant or maxMemory)"
	}
	return ""
}

func (n *node) allowanceUsedUp() string {
	return fmt.Sprintf("the annotations that consumers have added to the messages of %q may take at most %d bytes, which depends on its maxSize",
		n.q.Definition.Name, n.annotationAllowance())
}

// addAnnotations merges given, the annotations of an outcome modified, with those that consumers
// have already added to the message seq. merged is nil if nothing changes, and dropped reports that
// a limit is the reason. The payload's own annotations are merged at delivery, because the payload
// may be only on disk.
func (n *node) addAnnotations(k *core, seq queue.Seq, given amqp.Raw) (merged []byte, dropped bool) {
	if given.IsNull() {
		return nil, false
	}
	m, ok := n.q.Get(seq)
	if !ok {
		return nil, false
	}
	k.work += (len(m.Annotations) + len(given)) >> 10
	limit := n.annotationLimit(k, m.Annotations, given) // a refusal need not copy anything
	if limit == "" {
		added := payload.ConsumerAnnotations(given)
		if added == nil {
			return nil, false
		}
		merged = payload.MergeAnnotations(m.Annotations, added)
		limit = n.annotationLimit(k, m.Annotations, merged)
	}
	if limit != "" {
		n.countDroppedAnnotations(k, limit)
		return nil, true
	}
	return bytes.Clone(merged), false // the copy drops the spare capacity left by replaced values
}

// deadLetterLimit describes the limit that the dead letter m would exceed in the queue of n, or
// returns "". m includes added bytes of annotations from consumers. If added exceeds
// maxDescription, the dead letter must fit within half of the queue's maxSize and quotas.
func (n *node) deadLetterLimit(k *core, m *queue.Message, added int) string {
	d, size := n.q.Definition, int64(m.Size)
	switch {
	case len(payload.Annotations(m.Payload)) > maxDeadLetterAnnotations:
		return fmt.Sprintf("a dead letter would have more than %d bytes of annotations", maxDeadLetterAnnotations)
	case n.q.Fits(1, size, m.Size) == queue.FullSize:
		return fmt.Sprintf("a dead letter would not fit in %q (maxSize)", d.Name)
	case added <= maxDescription:
	case d.MaxSize > 0 && n.q.Stats().Size+size > d.MaxSize/2:
		return fmt.Sprintf("a dead letter would take %q beyond half of its maxSize", d.Name)
	case !n.hasSpareMemory(k, n.q.Footprint(m)) || !n.hasSpareDisk(k, n.q.StoredFootprint(m)):
		return fmt.Sprintf("a dead letter would take %q beyond half of a memory or disk quota", d.Name)
	}
	return ""
}

// errMovedAnnotations returns why the queue has no space for the added annotations of a message
// that is moved to it, or nil.
func (n *node) errMovedAnnotations(m *queue.Message) *amqp.Error {
	_, added := queue.SplitDelay(m.Annotations)
	if used := n.q.AnnotationSize(); payload.WithoutReleaseCount(added) == nil || used == 0 || used+queue.AnnotationFootprint(added) <= n.annotationAllowance() {
		return nil
	}
	return errLimit(n, "maxsize", n.allowanceUsedUp())
}

// countDroppedAnnotations counts a message that loses a consumer's annotations because of a limit.
func (n *node) countDroppedAnnotations(k *core, limit string) {
	n.countDropped(k, "a message is kept without a consumer's annotations", limit)
}

// countUnannotated counts a dead letter that is enqueued without the annotations for its origin and
// reason.
func (n *node) countUnannotated(k *core, why *amqp.Error) {
	n.countDropped(k, "a dead letter is kept without its origin and reason, so it can be moved but not replayed", why.Description)
}

// countDropped counts a message whose annotations were dropped. It logs at most one message a
// minute for the whole broker.
func (n *node) countDropped(k *core, what, limit string) {
	count := n.q.CountDroppedAnnotations()
	if q := &k.quotas; k.elapsed >= q.nextAnnotationLog {
		q.nextAnnotationLog = k.elapsed + 60_000
		k.opts.Logf("queue %q: %s: %s (%d so far)", n.q.Definition.Name, what, limit, count)
	}
}
