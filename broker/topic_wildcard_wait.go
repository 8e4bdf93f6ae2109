package broker

import (
	"slices"

	"qdrouter/broker/queue"
)

// A wildcard subscription does not know its topics, so those whose publishers it limits wait in a line. They are woken one after the other
// while it has room, so that a message's cost does not depend on their number.
//
// Two busy wildcards of one topic may never have room at the same moment. A topic that cannot use its turn at one because of the other
// therefore gets a pass: until it has published, the first one's flow threshold does not apply to it.

// awaitWildcard follows each service of the topic n. It has n serviced again when the wildcard subscriptions that limit its publishers change.
func (n *node) awaitWildcard(k *core) {
	t := n.topic
	a, published := t.wokenBy, t.published != t.publishedBefore
	if a != nil && t.hasJob && !published { // its turn lasts until the job has tried
		return
	}
	if t.wokenBy, t.publishedBefore = nil, t.published; published {
		n.endPasses(k)
	}
	if t.node == n { // otherwise n is deleted
		switch limiter := n.limitingWildcard(k); {
		case limiter != t.limiter:
			if a != nil && limiter != nil && !published && !slices.Contains(t.passes, a) {
				t.passes = append(t.passes, a)
			}
			t.joinLine(limiter)
		case a != nil && limiter == a && (published || a.hasRoom()): // otherwise it has not had its turn
			a.wildcard.waiting.MoveToBack(t.place)
		}
	}
	if a != nil {
		a.wakeNext(k)
	}
}

// limitingWildcard returns the audience of wildcard subscriptions for which the publishers of the topic n wait, or nil.
func (n *node) limitingWildcard(k *core) *audience {
	if k.topics.wildcards.count == 0 || n.q.Gone() || !(n.flowStopped || n.atHardLimit || n.budget.Waits() || len(n.parked.messages) > 0) {
		return nil
	}
	if a := n.tightestAudience(k); a.wildcard != nil {
		return a
	}
	return nil
}

// joinLine moves the topic to the end of an audience's line or, with nil, out of its line.
func (t *topic) joinLine(a *audience) {
	if t.limiter != nil {
		t.limiter.wildcard.waiting.Remove(t.place)
	}
	if t.limiter, t.place = a, nil; a != nil {
		t.place = a.wildcard.waiting.PushBack(t.node)
	}
}

// isStoppedBy reports whether the topic's publishers must wait for an audience.
func (t *topic) isStoppedBy(a *audience) bool {
	return a.stopped > 0 && (!slices.Contains(t.passes, a) || slices.ContainsFunc(a.subscriptions, (*node).refusesPasses))
}

// refusesPasses reports whether the subscription n stops even the topics with a pass. They may use half of the space above its flow
// thresholds, because a commit cannot wait for space.
func (n *node) refusesPasses() bool {
	d, s := n.q.Definition, n.q.Stats()
	pastHalf := func(value, stop, limit int64) bool { return limit > 0 && stop > 0 && value >= stop+(limit-stop)/2 }
	arriving := n.role == queue.Copy && n.subscription.stopped
	return arriving || n.subscription.short || n.atCommonLimit || pastHalf(s.Count, d.FlowStopCount, d.MaxCount) || pastHalf(s.Size, d.FlowStopSize, d.MaxSize)
}

// endPasses has the topic n stopped again by the wildcards for which it has a pass.
func (n *node) endPasses(k *core) {
	if len(n.topic.passes) > 0 {
		n.topic.passes = nil
		n.schedule(k)
	}
}

// waitsForWildcard reports whether a copy of a message to the topic n must wait for s, if that is a wildcard subscription. The idle
// publishers of its many topics keep their credit while it is stopped, and could together exceed its limit.
func (n *node) waitsForWildcard(k *core, s *node, copies *publication) bool {
	switch a := s.subscription.audience; {
	case a.wildcard == nil:
		return false
	case k.blockedByReplication(s):
		return true
	case !s.q.Stopped() || s.isAbandoned():
		return false
	case !slices.Contains(n.topic.passes, a) || s.refusesPasses():
		return true
	}
	m := copies.copyFor(k, s)
	return s.errNoSpace(k, &m, 1, int64(m.Size)) != nil
}

// tightestAudience returns an audience of the topic n that must change before its publishers can go faster.
func (n *node) tightestAudience(k *core) *audience {
	if s := n.awaitedSubscription(); s != nil {
		return s.subscription.audience
	}
	all := n.audiences(k)
	if i := slices.IndexFunc(all, n.topic.isStoppedBy); i >= 0 {
		return all[i]
	}
	if len(n.parked.messages) > 0 {
		if a := n.audienceAwaitingSubscriber(k, &n.parked.messages[0].m); a != nil {
			return a
		}
	}
	tightest := all[0]
	for _, a := range all[1:] {
		if a.room() < tightest.room() {
			tightest = a
		}
	}
	return tightest
}

// wakeTopics starts to wake the topics that wait for a wildcard's subscriptions.
func (a *audience) wakeTopics(k *core) {
	if w := a.wildcard; w != nil {
		w.due = w.waiting.Len()
		a.wakeNext(k)
	}
}

// hasRoom reports whether no subscription stops publishers or is full.
func (a *audience) hasRoom() bool {
	return a.stopped == 0 && (len(a.subscriptions) == 0 || a.room() > 0)
}

// wakeNext schedules the first topic in the line, if there is room. Its service wakes the next one.
func (a *audience) wakeNext(k *core) {
	w := a.wildcard
	if w.due == 0 || w.waiting.Len() == 0 || !a.hasRoom() {
		return
	}
	n, _ := w.waiting.Front().Value.(*node)
	if t := n.topic; t.wokenBy == nil {
		w.due--
		t.wokenBy, t.retryAt = a, 0
		n.schedule(k)
	}
}
