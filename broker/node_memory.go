package broker

import (
	"math"

	"qdrouter/broker/queue"
)

// This file keeps all queues together within maxMemory by pausing senders (QUEUE 11). The memory of declared queues is in no account, so
// it never makes the broker refuse a consumer, a commit or a dead letter.

// commonMemory is the broker's use of maxMemory, in bytes.
type commonMemory struct {
	limit    int64
	used     int64 // includes declared
	declared int64
	queues   int
}

func (k *core) commonMemory() commonMemory {
	q := &k.quotas
	return commonMemory{limit: q.usage.MemoryLimit, used: q.usage.Memory + q.declared, declared: q.declared, queues: len(k.nodes)}
}

// isScarce reports whether the common limit applies. Declared queues always have an eighth, whatever clients do, and the quotas bound the rest.
func (c commonMemory) isScarce() bool { return c.declared > c.limit/8 && c.used > c.limit/2 }

// isCritical reports whether only the queues' allowances are left.
func (c commonMemory) isCritical() bool { return c.used > c.limit/8*7 }

// allowance returns what each queue may always hold, so that messages keep flowing to consumers that keep up.
func (c commonMemory) allowance() int64 { return c.limit / 8 / int64(max(c.queues, 32)) }

// pauses reports whether a queue that holds size bytes must pause its senders. paused is its current state. midWork says that a client may
// have to send in order to finish a transaction, or its work on a message.
func (c commonMemory) pauses(size int64, paused, midWork bool) bool {
	if !c.isScarce() || size <= c.allowance() {
		return false
	}
	if paused {
		c.used += c.limit / 32
	}
	return c.isCritical() || (c.used > c.limit/4*3 && size > c.limit/32 && !midWork)
}

// countDeclared brings the queue's part of quotas.declared up to date. A queue that cannot pause has none, or it would pause the others forever.
func (n *node) countDeclared(k *core) {
	var size int64
	if n.onDemand == nil && k.nodes[n.q.Definition.Name] == n && n.followsCommonLimit() {
		size = n.q.Resident()
	}
	if s := n.subscription; s != nil && (size > minSharedBacklog || s.backlog.size > 0) {
		d := &n.q.Definition.Subscription
		own := min(size, minSharedBacklog+n.q.Stats().Count*unsharedSize)
		k.quotas.declared += k.quotas.backlogs.replace(&s.backlog, backlogGroup{d.Topic, d.Selector}, size-own)
		size = own
	}
	k.quotas.declared += size - n.declaredSize
	n.declaredSize = size
}

// followsCommonLimit reports whether n may pause senders for memory. A queue that drops or replaces messages instead may never shrink.
func (n *node) followsCommonLimit() bool {
	if s := n.subscription; s != nil && (s.topic.node == nil || s.topic.node.q.Definition.Topic.Drop) {
		return false
	}
	return n.role == queue.Live && n.topic == nil && n.holdsClientMessages() && !n.q.Definition.Ring && !n.q.KeepsLastValues() && !n.q.Gone()
}

// applyCommonLimit updates n.atCommonLimit. Credit does not bound bytes, so near the limit it also leaves the messages in flight to the routers.
func (n *node) applyCommonLimit(k *core) {
	n.countDeclared(k)
	c := k.commonMemory()
	if !c.isScarce() || !n.followsCommonLimit() || k.nodes[n.q.Definition.Name] != n {
		n.atCommonLimit = false
		return
	}
	s := n.q.Stats()
	inTransaction := len(n.uncommitted) > 0
	if inTransaction { // its own bytes must not keep it from ending
		c.used = c.declared
	}
	midWork := inTransaction || s.Acquired > 0
	n.atCommonLimit = s.Count > 0 && c.pauses(n.q.Resident(), n.atCommonLimit, midWork)
	if !n.atCommonLimit {
		return
	}
	if c.isCritical() && !inTransaction && n.budget.HasIssued() && !n.q.Definition.ByOutcome {
		n.revokeFromRouters(k)
	}
	if k.elapsed >= k.quotas.nextPauseLog {
		k.quotas.nextPauseLog = k.elapsed + 60_000
		k.opts.Logf("the senders to %q are paused: broker %s uses %d bytes of memory (maxMemory: %d bytes); consume messages or raise the limit",
			n.q.Definition.Name, k.opts.Name, c.used, c.limit)
	}
}

// roomInMemory limits the credit of a queue's senders while memory is scarce, to about a quarter of what is free.
func (n *node) roomInMemory(k *core) int64 {
	c := k.commonMemory()
	if !c.isScarce() || !n.followsCommonLimit() {
		return math.MaxInt64
	}
	size := int64(assumedSize)
	if s := n.q.Stats(); s.Enqueued > 0 {
		size = int64(s.EnqueuedSize/s.Enqueued) + parkOverhead
	}
	return max(1, max((c.limit-c.used)/4, c.allowance())/size)
}
