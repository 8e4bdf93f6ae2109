package broker

import (
	"cmp"

	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
)

// mayPauseForMemory reports whether a memory limit of the subscription n pauses its topic.
func (n *node) mayPauseForMemory() bool {
	t := n.subscription.topic.node
	return n.onDemand != nil && t != nil && !t.q.Definition.Topic.Drop && n.role == queue.Live && !n.isAbandoned()
}

// pausesForMemory reports whether n is a subscription that has paused its topic for lack of memory.
func (n *node) pausesForMemory() bool {
	s := n.subscription
	return s != nil && n.mayPauseForMemory() && (s.short || (s.topic.node.awaitedSubscription() == n && !n.q.Stopped()))
}

// isShortOfMemory reports whether the subscription n would reach into the reserve with more usage. An empty
// one never does, so consuming always helps.
func (n *node) isShortOfMemory(k *core, more quota.Usage) bool {
	if !n.mayPauseForMemory() || n.q.Resident() == 0 {
		return false
	}
	return k.quotas.IsShort(&n.onDemand.QueueAccount, more, n.subscription.short) && !n.isEmpty()
}

func (n *node) isEmpty() bool { return n.q.Stats().Count == 0 }

// mayGetMemory reports whether a message should wait, although the subscription n has no memory to spare for it. takers are all the
// subscriptions that want it.
func (n *node) mayGetMemory(k *core, in *incomingMessage, takers []*node) bool {
	p := quota.Publish{Publisher: in.l.ownAccount.User(), Copy: n.chargeFor(k, &in.m)}
	for _, s := range takers {
		if s.onDemand != nil && s.onDemand.User() == n.onDemand.User() {
			p.Copies += s.q.Footprint(&in.m)
			p.Backlog = p.Backlog || !s.isEmpty()
		}
	}
	return k.quotas.MayWait(&n.onDemand.QueueAccount, p)
}

// chargeFor is footprint, without disk space if the broker has no store.
func (n *node) chargeFor(k *core, m *queue.Message) quota.Usage {
	if k.store == nil {
		return quota.Usage{Memory: n.q.Footprint(m)}
	}
	return n.footprint(m)
}

// lacksMemory reports whether a message must wait for the subscription n. It updates the subscription's charge.
func (n *node) lacksMemory(k *core, in *incomingMessage) bool {
	if !n.mayPauseForMemory() {
		return false
	}
	n.updateCharge(k)
	more := n.chargeFor(k, &in.m)
	return n.isShortOfMemory(k, more) || !k.quotas.Fits(&n.onDemand.QueueAccount, more)
}

// logShortage names a subscription that has paused its topic for lack of memory or disk quota, once a minute for each topic.
func (n *node) logShortage(k *core) {
	if t := n.subscription.topic; k.elapsed >= t.nextShortageLog {
		t.nextShortageLog = k.elapsed + 60_000
		k.opts.Logf("the publishers of %q are paused: the subscription %q of %s is near %s; consume from it, delete it, or raise the limit",
			t.name, n.q.Definition.Name, cmp.Or(n.onDemand.User(), "a client"), k.quotas.NearestLimit(&n.onDemand.QueueAccount))
	}
}
