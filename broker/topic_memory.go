package broker

import (
	"cmp"

	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
)

// mayPauseForMemory reports whether a memory limit of the subscription pauses its topic.
func (s *subscription) mayPauseForMemory() bool {
	t := s.topic.node
	return s.n.onDemand != nil && t != nil && !t.q.Definition.Topic.Drop && s.n.role == queue.Live && !s.isAbandoned()
}

// pausesForMemory reports whether s is a subscription that has paused its topic for lack of memory. s may be nil.
func (s *subscription) pausesForMemory() bool {
	return s != nil && s.mayPauseForMemory() && (s.short || (s.topic.node.parked.awaitedSubscription() == s.n && !s.n.q.Stopped()))
}

// isShortOfMemory reports whether the subscription would reach into the reserve with more usage. An empty
// one never does, so consuming always helps.
func (s *subscription) isShortOfMemory(k *core, more quota.Usage) bool {
	if !s.mayPauseForMemory() || s.n.q.Resident() == 0 {
		return false
	}
	return k.quotas.IsShort(&s.n.onDemand.QueueAccount, more, s.short) && !s.n.isEmpty()
}

func (n *node) isEmpty() bool { return n.q.Stats().Count == 0 }

// mayGetMemory reports whether a message should wait, although the subscription has no memory to spare for it. takers are all the
// subscriptions that want it.
func (s *subscription) mayGetMemory(k *core, in *incomingMessage, takers []*node) bool {
	p := quota.Publish{Publisher: in.l.ownAccount.User(), Copy: s.n.chargeFor(k, &in.m)}
	for _, taker := range takers {
		if taker.onDemand != nil && taker.onDemand.User() == s.n.onDemand.User() {
			p.Copies += taker.q.Footprint(&in.m)
			p.Backlog = p.Backlog || !taker.isEmpty()
		}
	}
	return k.quotas.MayWait(&s.n.onDemand.QueueAccount, p)
}

// chargeFor is footprint, without disk space if the broker has no store.
func (n *node) chargeFor(k *core, m *queue.Message) quota.Usage {
	if k.store == nil {
		return quota.Usage{Memory: n.q.Footprint(m)}
	}
	return n.footprint(m)
}

// lacksMemory reports whether a message must wait for the subscription. It updates the subscription's charge.
func (s *subscription) lacksMemory(k *core, in *incomingMessage) bool {
	if !s.mayPauseForMemory() {
		return false
	}
	s.n.updateCharge(k)
	more := s.n.chargeFor(k, &in.m)
	return s.isShortOfMemory(k, more) || !k.quotas.Fits(&s.n.onDemand.QueueAccount, more)
}

// logShortage names a subscription that has paused its topic for lack of memory or disk quota, once a minute for each topic.
func (s *subscription) logShortage(k *core) {
	if t := s.topic; k.elapsed >= t.nextShortageLog {
		t.nextShortageLog = k.elapsed + 60_000
		k.opts.Logf("the publishers of %q are paused: the subscription %q of %s is near %s; consume from it, delete it, or raise the limit",
			t.name, s.n.q.Definition.Name, cmp.Or(s.n.onDemand.User(), "a client"), k.quotas.NearestLimit(&s.n.onDemand.QueueAccount))
	}
}
