package broker

import (
	"cmp"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
)

// A message to a topic is parked while it waits for a turn or for memory. It is published like any other parked message, oldest first.

// The results of node.publish for a message that must wait. They are never sent.
var (
	errAwaitsTurn   = &amqp.Error{Description: "the message waits for its turn"}
	errAwaitsMemory = &amqp.Error{Description: "the message waits for memory"}
)

// isWait reports whether the result of node.enqueue asks for the message to be parked.
func isWait(e *amqp.Error) bool { return e == errAwaitsTurn || e == errAwaitsMemory }

// isPaused reports whether unpark must leave the topic's messages alone: a job is at work, or there is no reason yet to expect memory.
func (n *node) isPaused(k *core) bool {
	return n.topic.hasJob || n.topic.proposing || (n.awaitedSubscription() != nil && k.ticks < n.topic.retryAt)
}

// awaitedSubscription returns the subscription for whose memory the topic's oldest parked message waits, or nil.
func (n *node) awaitedSubscription() *node {
	if len(n.parked.messages) == 0 {
		return nil
	}
	return n.parked.messages[0].awaits
}

// awaitMemory records that a message to the topic waits for memory or space in the subscription s. It is tried again when s changes, and at each tick.
func (n *node) awaitMemory(k *core, in *incomingMessage, s *node) *amqp.Error {
	if in.awaits == nil {
		n.schedule(k) // to stop the publishers
	}
	in.awaits, n.topic.retryAt = s, k.ticks+1
	return errAwaitsMemory
}

// awaitTurn has the topic's oldest parked message published by a job of the user who sent it.
func (n *node) awaitTurn(k *core) {
	if n.topic.hasJob || k.turns.stopped {
		return
	}
	n.topic.hasJob = true
	k.addJob(n.parked.messages[0].l.ownAccount.User(), func(k *core, y yielder) {
		n.publishOldest(k, y)
		n.topic.hasJob = false
		n.unpark(k) // the next job starts before this one ends
		n.schedule(k)
	})
}

// publishOldest is unparkOldest for a topic, whatever the message costs. It reports whether the message has left the parked ones.
func (n *node) publishOldest(k *core, y yielder) bool {
	p := &n.parked
	n.awaitProposal(y)
	if len(p.messages) == 0 {
		return false
	}
	if done, wait := n.unparkOldest(k); wait != errAwaitsTurn {
		return done
	}
	a := &p.messages[0]
	if a.match == nil {
		a.match = n.newMatch(k, &a.m, a.l.container)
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
	done, _ := n.unparkOldest(k)
	x.inJob = false
	if x.admitted {
		n.proposeCopies(k, y, x, accept)
		k.awaitStore(y)
	}
	return done
}

// awaitProposal yields until no other job proposes the copies of a message to the topic.
func (n *node) awaitProposal(y yielder) {
	for n.topic.proposing {
		y.unlocked(func() {})
	}
}

// hasEarlierMessages reports whether n is a topic with messages that a new one must not overtake.
func (n *node) hasEarlierMessages() bool {
	return n.topic != nil && (len(n.parked.messages) > 0 || n.topic.proposing)
}

// assumedSize stands for the size of a topic's messages until one has arrived, in bytes.
const assumedSize = 256 << 10

// noteSize records the size of a message that has arrived for the topic.
func (t *topic) noteSize(size uint32) {
	t.recentSize = max(int64(size)+parkOverhead, t.recentSize-t.recentSize/16)
}

// roomToWait limits the credit of a topic's publishers, if their messages wait or may have to wait. The waiting messages then have a
// sixteenth of the smallest quota. A message within credit should not be refused for lack of memory to wait in.
func (n *node) roomToWait(k *core) int64 {
	t, waiting := n.topic, int64(len(n.parked.messages))
	if waiting == 0 && len(n.audiences(k)) == 1 && t.own.drops() && t.own.index.Selectors() == 0 && len(t.own.subscriptions) <= k.workQuantum {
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
func (n *node) leaveRestToRouters(k *core, publisher quota.Account) {
	q := &k.quotas
	nearLimit := n.awaitedSubscription() != nil && q.IsNearLimit(publisher)
	if !n.budget.HasIssued() || (n.parked.size <= q.Smallest()/10 && !nearLimit) {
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
