package broker

import "slices"

// A wildcard subscription does not know its topics, so those whose publishers it limits wait in a line. They are woken one after the other
// while it has room, so that a message's cost does not depend on their number.

// awaitWildcard follows each service of the topic n. It has n serviced again when the wildcard subscriptions that limit its publishers change.
func (n *node) awaitWildcard(k *core) {
	t := n.topic
	if t.node == n { // otherwise n is deleted
		if limiter := n.limitingWildcard(k); limiter != t.limiter {
			t.leaveLine()
			if limiter != nil {
				t.limiter, t.place = limiter, limiter.wildcard.waiting.PushBack(n)
			}
		}
	}
	if a := t.wokenBy; a != nil {
		if t.wokenBy = nil; t.limiter == a && (a.hasRoom() || t.published != t.publishedAtWake) { // otherwise it has not had its turn
			a.wildcard.waiting.MoveToBack(t.place)
		}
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

func (t *topic) leaveLine() {
	if t.limiter != nil {
		t.limiter.wildcard.waiting.Remove(t.place)
		t.limiter, t.place = nil, nil
	}
}

// tightestAudience returns an audience of the topic n that must change before its publishers can go faster.
func (n *node) tightestAudience(k *core) *audience {
	if s := n.awaitedSubscription(); s != nil {
		return s.subscription.audience
	}
	all := n.audiences(k)
	if i := slices.IndexFunc(all, func(a *audience) bool { return a.stopped > 0 }); i >= 0 {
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
		t.wokenBy, t.publishedAtWake, t.retryAt = a, t.published, 0
		n.schedule(k)
	}
}
