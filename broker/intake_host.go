package broker

import (
	"qdrouter/broker/internal/intake"
	"qdrouter/broker/queue"
)

// This file gathers the facts from which package intake decides whether a message waits.

// verdictOn returns whether the message a enters the queue now, waits in memory or is refused.
// behind says that it would have to wait behind earlier messages.
func (n *node) verdictOn(k *core, a *incomingMessage, behind bool) intake.Verdict {
	d := n.q.Definition
	m := intake.Message{
		InCredit: a.inCredit, Refusable: !a.mayWait, WantsOutcome: a.wantsOutcome, Behind: behind,
		Oversized: n.topic == nil && d.MaxSize > 0 && int64(a.m.Size) > d.MaxSize,
		Disk:      n.diskFor(k, a, int64(a.m.Size)),
		LogFull:   k.replication.errBacklog(n) != nil,
	}
	if m.Refusable || !behind { // finding the space of a topic can be costly
		m.QueueFull = (n.room(k) == 0 || n.parksForSize(&a.m)) && !n.takesBeyondLimits(k, a)
		// A forwarded message is safe in its source. After a refusal, the source sends one message
		// at a time, and each may reuse the memory that it frees there (QUEUE 14.12).
		m.MemoryShort = a.l.forward == nil && n.lacksMemoryFor(k, &a.m)
	}
	return intake.Decide(m)
}

// wantsOutcome reports whether the queue is set to answer a client's message that the broker has no
// resources for, instead of letting it wait: by its limit policy, or by a hard limit. Ring and
// last-value queues make space themselves, so their maxCount asks for no refusal.
func (n *node) wantsOutcome() bool {
	d := n.q.Definition
	return d.Refusal != queue.Reject || (n.hasHardLimit() && !d.Ring && d.LastValueKey == "")
}

// parksForSize reports whether a message waits at the queue's maxSize. Without flow control it is
// refused instead, unless the queue is a non-durable subscription whose consumer may never return.
func (n *node) parksForSize(m *queue.Message) bool {
	d, size := n.q.Definition, int64(m.Size)
	pauses := d.FlowStopSize > 0 || (n.awaited > 0 && n.subscription != nil && n.isVolatile())
	return pauses && size <= d.MaxSize && n.q.Fits(1, size, m.Size) == queue.FullSize
}

// lacksMemoryFor reports whether maxMemory keeps m out of an on-demand queue that consumers can
// shrink. A declared queue takes any message within credit; see applyCommonLimit.
func (n *node) lacksMemoryFor(k *core, m *queue.Message) bool {
	if n.onDemand == nil || !n.followsCommonLimit() {
		return false
	}
	n.updateCharge(k)
	moved := n.asMoved(k, m)
	return k.quotas.LacksOnlyBrokerMemory(&n.onDemand.QueueAccount, n.q.Footprint(&moved)) && !n.isEmpty()
}

// A disk that is not full always has space for a message of up to 1/smallMessageShare of its
// reserve, once the writes in progress have finished. Such a message can therefore wait for them.
// The store guarantees 1/16 of the reserve, and in a cluster a message needs 1.5 times its size.
const smallMessageShare = 24

// diskFor returns whether the disk can take the size bytes that the message a needs in n.
func (n *node) diskFor(k *core, a *incomingMessage, size int64) intake.Disk {
	stored := k.store != nil && n.q.Definition.Durable
	switch {
	case !stored, !k.diskFull && k.fitsDisk(size), a.l.isMoving(k):
		return intake.DiskFits
	case k.diskFull && k.stopping && (k.cluster == nil || !k.cluster.HasOtherMembers()):
		return intake.DiskRefuses
	case k.diskFull, k.store.Full(), size <= k.diskReserve()/smallMessageShare:
		return intake.DiskShort
	}
	return intake.DiskRefuses
}

// diskReserve returns the free bytes below which the disk is full, or 0 if the store does not say.
func (k *core) diskReserve() int64 {
	if s, ok := k.store.(interface{ Reserve() int64 }); ok {
		return s.Reserve()
	}
	return 0
}

// copiesAwaitDisk reports whether a published message waits because the disk cannot take its copies
// of size bytes for the subscription s.
func (a *incomingMessage) copiesAwaitDisk(k *core, s *node, size int64) bool {
	return intake.Decide(intake.Message{InCredit: a.inCredit, WantsOutcome: a.wantsOutcome, Disk: s.diskFor(k, a, size)}).Waits()
}

// stopsCredit reports whether the queue's senders get no credit, however much space it has.
func (n *node) stopsCredit(k *core) bool {
	d := n.q.Definition
	return intake.Queue{
		Paused:   n.flowStopped && !d.ByOutcome && n.log == nil, // requests to a replication log take no space
		DiskFull: k.diskFull && d.Durable,
		Oldest:   n.parked.oldestVerdict(),
	}.StopsCredit()
}
