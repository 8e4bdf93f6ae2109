package broker

import (
	"cmp"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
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

// awaitedSubscription returns the subscription for whose memory the topic's oldest parked message waits, or nil.
func (p *parkedMessages) awaitedSubscription() *node {
	if len(p.messages) == 0 {
		return nil
	}
	return p.messages[0].awaits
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

// assumedSize stands for the size of a topic's messages until one has arrived, in bytes.
const assumedSize = 256 << 10

// noteSize records the size of a message that has arrived for the topic.
func (t *topic) noteSize(size uint32) {
	t.recentSize = max(int64(size)+parkOverhead, t.recentSize-t.recentSize/16)
}

// roomToWait limits the credit of a topic's publishers, if their messages wait or may have to wait. The waiting messages then have a
// sixteenth of the smallest quota. A message within credit should not be refused for lack of memory to wait in.
func (t *topic) roomToWait(k *core, n *node) int64 {
	waiting := int64(len(n.parked.messages))
	if waiting == 0 && len(t.audiences(k, n)) == 1 && t.own.drops() && t.own.index.Selectors() == 0 && len(t.own.subscriptions) <= k.workQuantum {
		return math.MaxInt64
	}
	room := (k.quotas.Smallest()/16 - n.parked.size) / cmp.Or(t.recentSize, assumedSize)
	if waiting == 0 {
		return max(room, 1)
	}
	return room
}

// leaveRestToRouters revokes the credit of the publishers' broker links once the topic's waiting messages have more than roomToWait has
// planned, because they are larger than the earlier ones. It also does so once a paused topic's publisher is near a limit, as when many
// topics are paused. The routers then keep the messages that are in flight. A client could not do that.
func (p *parkedMessages) leaveRestToRouters(k *core, n *node, publisher quota.Account) {
	q := &k.quotas
	nearLimit := p.awaitedSubscription() != nil && q.IsNearLimit(publisher)
	if !n.budget.HasIssued() || (p.size <= q.Smallest()/10 && !nearLimit) {
		return
	}
	n.revokeFromRouters(k)
}

// revokeFromRouters revokes the credit of the senders' broker links, although messages may be in flight.
func (n *node) revokeFromRouters(k *core) {
	k.work += len(n.senders) / 64
	for _, l := range n.senders {
		if l.s.c.uplink && n.budget.Revoke(&l.sender, k.elapsed) {
			l.sendCredit(k, true)
			l.sendWithheld(k)
		}
	}
}
