package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A message to a topic is parked while it waits for a turn or for memory. It is published like any other parked message, oldest first.

// A pendingPublish is the progress of a parked message to a topic.
type pendingPublish struct {
	awaits *node  // the subscription that has last had no memory for it; nil = none
	match  *match // nil unless a job has started to publish it
}

// The results of topic.publish for a message that must wait. They are never sent.
var (
	errAwaitsTurn   = &amqp.Error{Description: "the message waits for its turn"}
	errAwaitsMemory = &amqp.Error{Description: "the message waits for memory"}
)

// isWait reports whether the result of node.enqueue asks for the message to be parked.
func isWait(e *amqp.Error) bool { return e == errAwaitsTurn || e == errAwaitsMemory }

// isPaused reports whether unpark must leave the topic's messages alone: a job is at work, or there is no reason yet to expect memory.
func (t *topic) isPaused(k *core, n *node) bool {
	return t.hasJob || t.proposing || (n.parked.awaitedSubscription() != nil && k.ticks < t.retryAt)
}

// awaitMemory records that a message to the topic waits for memory or space in the subscription s. It is tried again when s changes, and at each tick.
func (t *topic) awaitMemory(k *core, n *node, in *incomingMessage, s *node) *amqp.Error {
	if in.awaits == nil {
		n.schedule(k) // to stop the publishers
	}
	in.awaits, t.retryAt = s, k.ticks+1
	return errAwaitsMemory
}

// awaitTurn has the topic's oldest parked message published by a job of the user who sent it.
func (t *topic) awaitTurn(k *core, n *node) {
	if t.hasJob || k.turns.stopped {
		return
	}
	t.hasJob = true
	k.turns.addJob(k, n.parked.messages[0].l.ownAccount.User(), func(k *core, y yielder) {
		t.publishOldest(k, y, n)
		t.hasJob = false
		n.parked.unpark(k, n) // the next job starts before this one ends
		n.schedule(k)
	})
}

// publishOldest is unparkOldest for a topic, whatever the message costs. It reports whether the message has left the parked ones.
func (t *topic) publishOldest(k *core, y yielder, n *node) bool {
	p := &n.parked
	t.awaitProposal(y)
	if len(p.messages) == 0 {
		return false
	}
	if done, wait := p.unparkOldest(k, n); wait != errAwaitsTurn {
		return done
	}
	a := &p.messages[0]
	if a.match == nil {
		a.match = t.newMatch(k, n, &a.m, a.l.container)
	}
	x := a.match
	if !x.run(k, y) {
		return false
	}
	if len(p.messages) == 0 || p.messages[0].match != x { // it was withdrawn, refused or published during a yield
		return true
	}
	accept := p.messages[0].accept(n)
	x.inJob = true
	done, _ := p.unparkOldest(k, n)
	x.inJob = false
	if x.admitted {
		t.proposeCopies(k, y, n, x, accept)
		k.turns.awaitStore(k, y)
	}
	return done
}

// awaitProposal yields until no other job proposes the copies of a message to the topic.
func (t *topic) awaitProposal(y yielder) {
	for t.proposing {
		y.unlocked(func() {})
	}
}

// hasEarlierMessages reports whether n is a topic with messages that a new one must not overtake. t may be nil.
func (t *topic) hasEarlierMessages(n *node) bool {
	return t != nil && (len(n.parked.messages) > 0 || t.proposing)
}

// neverParks reports whether the topic n publishes every message at once.
func (t *topic) neverParks(k *core, n *node) bool {
	return len(t.audiences(k, n)) == 1 && t.own.drops() && t.own.index.Selectors() == 0 && len(t.own.subscriptions) <= k.workQuantum
}

// A wildcard subscription does not know its topics, so those whose publishers it limits wait in a line. They are woken one after the other
// while it has room, so that a message's cost does not depend on their number.
//
// Two busy wildcards of one topic may never have room at the same moment. A topic that cannot use its turn at one because of the other
// therefore gets a pass: until it has published, the first one's flow threshold does not apply to it.

// awaitWildcard follows each service of the topic n. It has n serviced again when the wildcard subscriptions that limit its publishers change.
func (t *topic) awaitWildcard(k *core, n *node) {
	a, published := t.wokenBy, t.published != t.publishedBefore
	if a != nil && t.hasJob && !published { // its turn lasts until the job has tried
		return
	}
	t.wokenBy, t.publishedBefore = nil, t.published
	if published {
		t.endPasses(k, n)
	}
	if t.node == n { // otherwise n is deleted
		switch limiter := t.limitingWildcard(k, n); {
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
func (t *topic) limitingWildcard(k *core, n *node) *audience {
	if k.topics.wildcards.count == 0 || n.q.Gone() || !(n.flowStopped || n.atHardLimit || n.budget.Waits() || len(n.parked.messages) > 0) {
		return nil
	}
	if a := t.tightestAudience(k, n); a.wildcard != nil {
		return a
	}
	return nil
}

// joinLine moves the topic to the end of an audience's line or, with nil, out of its line.
func (t *topic) joinLine(a *audience) {
	if t.limiter != nil {
		t.limiter.wildcard.waiting.Remove(t.place)
	}
	t.limiter, t.place = a, nil
	if a != nil {
		t.place = a.wildcard.waiting.PushBack(t.node)
	}
}

// isStoppedBy reports whether the topic's publishers must wait for an audience.
func (t *topic) isStoppedBy(a *audience) bool {
	return a.stopped > 0 && (!slices.Contains(t.passes, a) || slices.ContainsFunc(a.subscriptions, func(s *node) bool { return s.subscription.refusesPasses() }))
}

// refusesPasses reports whether the subscription stops even the topics with a pass. They may use half of the space above its flow
// thresholds, because a commit cannot wait for space.
func (s *subscription) refusesPasses() bool {
	d, stats := s.n.q.Definition, s.n.q.Stats()
	pastHalf := func(value, stop, limit int64) bool { return limit > 0 && stop > 0 && value >= stop+(limit-stop)/2 }
	arriving := s.n.role == queue.Copy && s.stopped
	return arriving || s.short || s.n.atCommonLimit || pastHalf(stats.Count, d.FlowStopCount, d.MaxCount) || pastHalf(stats.Size, d.FlowStopSize, d.MaxSize)
}

// endPasses has the topic n stopped again by the wildcards for which it has a pass.
func (t *topic) endPasses(k *core, n *node) {
	if len(t.passes) > 0 {
		t.passes = nil
		n.schedule(k)
	}
}

// waitsForWildcard reports whether a copy of a message to the topic must wait for s, if that is a wildcard subscription. The idle
// publishers of its many topics keep their credit while it is stopped, and could together exceed its limit.
func (t *topic) waitsForWildcard(k *core, s *node, copies *publication) bool {
	switch a := s.subscription.audience; {
	case a.wildcard == nil:
		return false
	case k.replication.blocks(s):
		return true
	case !s.q.Stopped() || s.subscription.isAbandoned():
		return false
	case !slices.Contains(t.passes, a) || s.subscription.refusesPasses():
		return true
	}
	m := copies.copyFor(k, s)
	return s.subscription.errNoSpace(k, &m, 1, int64(m.Size), false) != nil
}

// tightestAudience returns an audience of the topic n that must change before its publishers can go faster.
func (t *topic) tightestAudience(k *core, n *node) *audience {
	if s := n.parked.awaitedSubscription(); s != nil {
		return s.subscription.audience
	}
	all := t.audiences(k, n)
	if i := slices.IndexFunc(all, t.isStoppedBy); i >= 0 {
		return all[i]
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
