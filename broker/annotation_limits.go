package broker

import (
	"bytes"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
)

// The annotations that consumers add with the outcome modified stay in memory. They have an allowance of their own, apart from the space
// for messages, so that a consumer cannot make a queue refuse its senders. Beyond it, the rest of the outcome still applies.

const (
	maxAddedAnnotations = 64 << 10 // bytes, for one message
	// The bounds of a queue's allowance, which is a quarter of its maxSize, in bytes.
	minAnnotationAllowance, maxAnnotationAllowance = 4 << 10, 32 << 20
	// maxDeadLetterAnnotations bounds all the annotations of a dead letter that keeps the added ones, in bytes. They become part of its
	// payload, so it could otherwise grow with each replay.
	maxDeadLetterAnnotations = 2 * maxAddedAnnotations
)

// annotationAllowance returns the limit for the queue's AnnotationSize.
func (n *node) annotationAllowance() int64 {
	if size := n.q.Definition.MaxSize; size > 0 {
		return min(max(size/4, minAnnotationAllowance), maxAnnotationAllowance)
	}
	return maxAnnotationAllowance
}

// annotationLimit returns the limit that keeps the added annotations of a message from changing from old to next, or "".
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

// addAnnotations returns the annotations that a message has after an outcome with the given ones, or nil if they do not change. dropped
// reports that a limit is the reason. The payload's own annotations are merged at delivery, because it may be only on disk.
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
	return bytes.Clone(merged), false // without the capacity that replaced values have taken
}

// deadLetterLimit returns the limit that keeps the dead letter m, which includes added bytes of annotations from consumers, out of
// the queue of n, or "". Annotations longer than a consumer's error may only take the first half of the queue.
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

// errMovedAnnotations returns why the queue has no space for the added annotations of a message that is moved to it, or nil.
func (n *node) errMovedAnnotations(m *queue.Message) *amqp.Error {
	_, added := queue.SplitDelay(m.Annotations)
	if used := n.q.AnnotationSize(); payload.WithoutReleaseCount(added) == nil || used == 0 || used+queue.AnnotationFootprint(added) <= n.annotationAllowance() {
		return nil
	}
	return errLimit(n, "maxsize", n.allowanceUsedUp())
}

// countDroppedAnnotations counts a message that goes on without a consumer's annotations.
func (n *node) countDroppedAnnotations(k *core, limit string) {
	n.countDropped(k, "a message is kept without a consumer's annotations", limit)
}

// countUnannotated counts a dead letter that goes on without the annotations that describe it.
func (n *node) countUnannotated(k *core, why *amqp.Error) {
	n.countDropped(k, "a dead letter is kept without its origin and reason, so it can be moved but not replayed", why.Description)
}

// countDropped counts dropped annotations. The log gets one case a minute.
func (n *node) countDropped(k *core, what, limit string) {
	count := n.q.CountDroppedAnnotations()
	if q := &k.quotas; k.elapsed >= q.nextAnnotationLog {
		q.nextAnnotationLog = k.elapsed + 60_000
		k.opts.Logf("queue %q: %s: %s (%d so far)", n.q.Definition.Name, what, limit, count)
	}
}
