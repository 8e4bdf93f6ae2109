package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// A message to a topic is parked while it waits for a background job to publish it, or for memory.
// Like other parked messages, such messages are handled oldest first.

// A pendingPublish is the state of a message that waits to be published to a topic, either for
// space in a subscription or for a background job to do costly matching.
type pendingPublish struct {
	awaits *node  // the subscription that lacked memory or space at the latest attempt; nil = none
	match  *match // the search for subscriptions; nil until a background job starts to publish the message
}

// The results of topic.publish for a message that must wait. They are never sent.
var (
	errAwaitsTurn   = &amqp.Error{Description: "the message waits for its turn"}
	errAwaitsMemory = &amqp.Error{Description: "the message waits for memory"}
)

// isWait reports whether the result of node.enqueue asks for the message to wait and be tried
// again.
func isWait(e *amqp.Error) bool { return e == errAwaitsTurn || e == errAwaitsMemory }

// isPaused reports whether the topic's waiting messages must not be tried now: a background job is
// publishing one, or the oldest waits for memory and its retry is not due.
func (t *topic) isPaused(k *core, n *node) bool {
	return t.hasJob || t.proposing || (n.parked.awaitedSubscription() != nil && k.ticks < t.retryAt)
}

// awaitMemory records that a message to the topic waits for memory or space in the subscription s.
// It is tried again when s changes, and at each tick.
func (t *topic) awaitMemory(k *core, n *node, in *incomingMessage, s *node) *amqp.Error {
	if in.awaits == nil {
		n.schedule(k) // to stop the publishers
	}
	in.awaits = s
	t.retryAt = k.ticks + 1
	return errAwaitsMemory
}

// awaitTurn schedules a background job, for the sending user, that publishes the topic's oldest
// waiting message, which is too costly to publish on the connection's reader.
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
		t.continueBurst(k)
	})
}

// publishOldest publishes the topic's oldest waiting message however costly that is, and yields the
// lock at intervals. It reports whether the message no longer waits.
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
	if a.match == nil || (t.retained.values != nil && a.match.isOutdated(k)) { // a new subscription may have read the retained values, which lack this message
		a.match = t.newMatch(k, n, &a.m, a.l.container)
	}
	x := a.match
	done := t.publishMatch(k, y, n, x)
	if x.admitted {
		k.turns.awaitStore(k, y)
	}
	return done
}

// publishMatch completes the match x of the topic's oldest waiting message, and enqueues its copies.
// It reports whether the message no longer waits.
func (t *topic) publishMatch(k *core, y yielder, n *node, x *match) bool {
	defer t.holdReaders(k)()
	p := &n.parked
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
		t.holdForBurst(k, n, x.matched)
		t.proposeCopies(k, y, n, x, accept)
	}
	return done
}

// awaitProposal releases the lock repeatedly until no other background job is in the middle of
// enqueuing a message in the topic's subscriptions.
func (t *topic) awaitProposal(y yielder) {
	for t.proposing {
		y.unlocked(func() {})
	}
}

// hasEarlierMessages reports whether n is a topic with messages that a new one must not overtake. t
// may be nil.
func (t *topic) hasEarlierMessages(n *node) bool {
	return t != nil && (len(n.parked.messages) > 0 || t.proposing)
}

// neverParks reports whether no message to the topic n ever has to wait: the topic skips full
// subscriptions, has few of them and no selectors, and matches no wildcard.
func (t *topic) neverParks(k *core, n *node) bool {
	return len(t.audiences(k, n)) == 1 && t.own.drops() && t.own.index.Selectors() == 0 && len(t.own.subscriptions) <= k.workQuantum
}

// A wildcard subscription does not know which topics it matches. The topics whose publishers it
// stops therefore wait in a FIFO list, called its line. They are woken one at a time while the
// subscription has space, so that the cost of a message does not depend on the number of topics.
//
// Two busy wildcards that match one topic may never have space at the same moment. A topic that one
// wildcard wakes, but the other still stops, therefore gets a "pass": until the topic has
// published, the flow threshold of the first wildcard does not apply to it.

// awaitWildcard lets topics take turns at wildcard subscriptions that lack space. It is called
// after each service of the topic n. It adds n to the FIFO list of the wildcard subscriptions that
// limit its publishers, so that n is retried when they have space. If such subscriptions have just
// woken n, it wakes the next topic in their list.
func (t *topic) awaitWildcard(k *core, n *node) {
	a, published := t.wokenBy, t.published != t.publishedBefore
	if a != nil && t.hasJob && !published { // do not wake the next topic until the job has tried to publish
		return
	}
	t.wokenBy = nil
	t.publishedBefore = t.published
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
		case a != nil && limiter == a && (published || a.hasRoom()): // otherwise the topic had no chance to publish, and stays first
			a.wildcard.waiting.MoveToBack(t.place)
		}
	}
	if a != nil {
		a.wakeNext(k)
	}
}

// limitingWildcard returns the group of wildcard subscriptions for which the publishers of the
// topic n wait, or nil.
func (t *topic) limitingWildcard(k *core, n *node) *audience {
	if k.topics.wildcards.count == 0 || n.q.Gone() || !(n.flowStopped || n.atHardLimit || n.budget.Waits() || len(n.parked.messages) > 0) {
		return nil
	}
	if a := t.tightestAudience(k, n); a.wildcard != nil {
		return a
	}
	return nil
}

// joinLine moves the topic to the end of the list of topics that wait for the wildcard
// subscriptions in a. If a is nil, the topic only leaves its current list.
func (t *topic) joinLine(a *audience) {
	if t.limiter != nil {
		t.limiter.wildcard.waiting.Remove(t.place)
	}
	t.limiter = a
	t.place = nil
	if a != nil {
		t.place = a.wildcard.waiting.PushBack(t.node)
	}
}

// isStoppedBy reports whether the topic's publishers must wait for a group of subscriptions.
func (t *topic) isStoppedBy(a *audience) bool {
	return a.stopped > 0 && (!slices.Contains(t.passes, a) || slices.ContainsFunc(a.subscriptions, func(s *node) bool { return s.subscription.refusesPasses() }))
}

// refusesPasses reports whether the subscription stops even the topics that topic.passes exempts
// from its flow thresholds. These topics may use only half of the space above the thresholds,
// because a transaction's commit cannot wait for space.
func (s *subscription) refusesPasses() bool {
	d, stats := s.n.q.Definition, s.n.q.Stats()
	pastHalf := func(value, stop, limit int64) bool { return limit > 0 && stop > 0 && value >= stop+(limit-stop)/2 }
	arriving := s.n.role == queue.Copy && s.stopped
	return arriving || s.short || s.n.atCommonLimit || pastHalf(stats.Count, d.FlowStopCount, d.MaxCount) || pastHalf(stats.Size, d.FlowStopSize, d.MaxSize)
}

// endPasses clears t.passes, so that the flow thresholds of all wildcard subscriptions apply to the
// topic n again.
func (t *topic) endPasses(k *core, n *node) {
	if len(t.passes) > 0 {
		t.passes = nil
		n.schedule(k)
	}
}

// waitsForWildcard reports whether a copy of a message to the topic must wait for s, if that is a
// wildcard subscription. The idle publishers of its many topics keep their credit while it is
// stopped, and could together exceed its limit.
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

// tightestAudience returns the group of subscriptions that limits the publishers of the topic n:
// the one that its oldest unpublished message waits for, one that stops them, or else the one with
// the least space.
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

// wakeNext schedules the first topic that waits for these wildcard subscriptions, if they have
// space. After that topic is serviced, awaitWildcard wakes the next.
func (a *audience) wakeNext(k *core) {
	w := a.wildcard
	if w.due == 0 || w.waiting.Len() == 0 || !a.hasRoom() {
		return
	}
	n, _ := w.waiting.Front().Value.(*node)
	if t := n.topic; t.wokenBy == nil {
		w.due--
		t.wokenBy = a
		t.retryAt = 0
		n.schedule(k)
	}
}
