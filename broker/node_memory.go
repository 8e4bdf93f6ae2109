package broker

import (
	"math"

	"qdrouter/broker/queue"
)

// countDeclared brings the queue's share of the common memory up to date. A queue that cannot pause has none, or it would pause the others forever.
func (n *node) countDeclared(k *core) {
	var size int64
	if n.onDemand == nil && k.nodes[n.q.Definition.Name] == n && n.followsCommonLimit() {
		size = n.q.Resident()
	}
	if s := n.subscription; s != nil {
		size = k.quotas.ResizeBacklog(&s.backlog, n.q, size)
	}
	k.quotas.ResizeShare(&n.share, size)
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
	if !c.IsScarce() || !n.followsCommonLimit() || k.nodes[n.q.Definition.Name] != n {
		n.atCommonLimit = false
		return
	}
	s := n.q.Stats()
	inTransaction := len(n.uncommitted) > 0
	if inTransaction {
		c = c.WithoutClients()
	}
	midWork := inTransaction || s.Acquired > 0
	n.atCommonLimit = s.Count > 0 && c.Pauses(n.q.Resident(), n.atCommonLimit, midWork)
	if !n.atCommonLimit {
		return
	}
	if c.IsCritical() && !inTransaction && n.budget.HasIssued() && !n.q.Definition.ByOutcome {
		n.revokeFromRouters(k)
	}
	if k.elapsed >= k.quotas.nextPauseLog {
		k.quotas.nextPauseLog = k.elapsed + 60_000
		k.opts.Logf("the senders to %q are paused: broker %s uses %d bytes of memory (maxMemory: %d bytes); consume messages or raise the limit",
			n.q.Definition.Name, k.opts.Name, c.Used(), c.Limit())
	}
}

// roomInMemory limits the credit of a queue's senders while memory is scarce, to about a quarter of what is free.
func (n *node) roomInMemory(k *core) int64 {
	c := k.commonMemory()
	if !c.IsScarce() || !n.followsCommonLimit() {
		return math.MaxInt64
	}
	size := int64(assumedSize)
	if s := n.q.Stats(); s.Enqueued > 0 {
		size = int64(s.EnqueuedSize/s.Enqueued) + parkOverhead
	}
	return c.Room(size)
}
