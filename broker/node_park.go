package broker

import (
	"cmp"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/intake"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
)

// A queue's senders may together hold more credit than the queue or the disk has space for, so that
// idle senders block no other. A message that arrives within its sender's credit while a resource
// is short is parked: it stays in memory, without an outcome, until package intake admits it. No
// credit is issued meanwhile. The credit of an anonymous sender does not follow any queue, but its
// parked messages are unsettled and so use it up. A topic has further reasons to park a message;
// see topic_wait.go.

// An incomingMessage has arrived from a sender and is not in its queue yet.
type incomingMessage struct {
	l            *inLink
	id           amqp.Serial
	settled      bool
	verdict      intake.Verdict // the latest decision on whether the message waits
	rank         rank           // which waiting messages the message passes
	wantsOutcome bool           // see node.wantsOutcome; false once the message is parked
	inCredit     bool           // the message is covered by credit, forwarded, or parked already
	mayWait      bool           // the message may wait for space at a full queue; see inLink.mayWait
	overfills    bool           // the message may exceed the queue's limits; see node_overfill.go
	resent       bool           // an earlier process or leader may have delivered it from memory
	number       uint64         // the number that the sending router or forwarder gave the message; 0 = none
	m            queue.Message
	pendingPublish
}

// parkedMessages holds the messages that have arrived but must wait to enter a queue, usually for
// space. They are in the order in which they may enter, which is that of their arrival unless the
// disk is full. They outlive their links, as enqueued messages do.
type parkedMessages struct {
	size     int64 // the messages' memory in bytes; each message is charged to the user who sent it
	messages []incomingMessage
}

// parkOverhead is the memory that a message that waits for queue space takes besides its payload,
// in bytes.
const parkOverhead = 256

// oldestVerdict returns why the oldest message waits, or intake.Offer if there is none.
func (p *parkedMessages) oldestVerdict() intake.Verdict {
	if len(p.messages) == 0 {
		return intake.Offer
	}
	return p.messages[0].verdict
}

// awaitsBytes reports whether the oldest message that waits to enter the queue n does not fit
// within its maxSize. That can happen to a large message below the flow threshold.
func (p *parkedMessages) awaitsBytes(n *node) bool {
	return len(p.messages) > 0 && n.parksForSize(&p.messages[0].m)
}

// assumedSize stands for the size of a node's messages until one has arrived, in bytes.
const assumedSize = 256 << 10

// parkedSize estimates the bytes of memory that the queue's next message would take while it waits
// for space, from the size of recent messages.
func (n *node) parkedSize() int64 {
	return cmp.Or(n.budget.RecentSize(), assumedSize-parkOverhead) + parkOverhead
}

// roomToWait returns a limit for the senders' credit, so that the messages that may have to wait in
// memory for space in the queue use about a sixteenth of the smallest memory quota at most.
func (p *parkedMessages) roomToWait(k *core, n *node) int64 {
	free, size := int64(0), n.parkedSize()
	switch {
	case len(p.messages) > 0:
		return (k.quotas.Smallest()/16 - p.size) / size
	case n.topic == nil:
		free = n.q.FreeBytes()
		if free == math.MaxInt64 || n.q.Definition.FlowStopSize == 0 || n.budget.RecentSize() == 0 {
			return math.MaxInt64
		}
	case n.topic.neverParks(k, n):
		return math.MaxInt64
	}
	return max(free/size+k.quotas.Smallest()/16/size, 1)
}

// charge adds size bytes to the memory of the messages that wait to enter the queue, and to the
// quota usage of the user who sent a. A negative size refunds them.
func (p *parkedMessages) charge(k *core, a *incomingMessage, size int64) {
	p.size += size
	k.quotas.Add(a.l.ownAccount.User(), quota.Usage{Memory: size})
}

// presettled returns the number of messages whose senders expect no outcome.
func (p *parkedMessages) presettled() (count int) {
	for i := range p.messages {
		if p.messages[i].settled {
			count++
		}
	}
	return count
}

// refuse gives some of the messages that wait at a full queue the outcome of its limit policy.
func (p *parkedMessages) refuse(k *core, n *node, selects func(*incomingMessage) bool) {
	p.messages = slices.DeleteFunc(p.messages, func(a incomingMessage) bool {
		if !selects(&a) {
			return false
		}
		p.charge(k, &a, -int64(a.m.Size)-parkOverhead)
		a.l.refuseByPolicy(k, n, a.id, a.settled, errFull(n, queue.FullCount))
		return true
	})
}

// add keeps a copy of a until the queue has space, charges its memory to the sender's user, and
// schedules the node. It returns an error, and parks nothing, if a memory limit would be exceeded.
func (p *parkedMessages) add(k *core, n *node, a *incomingMessage) *amqp.Error {
	size := int64(a.m.Size) + parkOverhead
	own := k.quotas.PartOf(a.l.ownAccount.User(), p.size)
	h := quota.QueueHeadroom
	if n.q.Definition.Topic.Drop { // the user's subscriptions may have used up QueueHeadroom, and must not block this topic
		h = quota.ClientHeadroom
	}
	if e := k.checkMemoryWith(h, own, size); e != nil {
		return e
	}
	p.charge(k, a, size)
	a.overfills = a.overfills || (k.stopping && a.settled)
	if a.overfills {
		p.overfill()
	}
	a.inCredit, a.wantsOutcome = true, false
	place := len(p.messages)
	for place > 0 && p.messages[place-1].rank < a.rank {
		place--
	}
	if place < len(p.messages) {
		p.messages[place].pendingPublish = pendingPublish{} // only the oldest message may be in the middle of a publish
	}
	p.messages = slices.Insert(p.messages, place, *a)
	p.leaveRestToRouters(k, n, own)
	n.schedule(k)
	return nil
}

// A rank orders the messages that wait for a queue. A message passes those of a lower rank, so that
// a full disk blocks only the messages that need disk space.
type rank uint8

const (
	rankOrdinary rank = iota
	rankMove          // a move within the store, which may lead to the consumers that free disk space
)

// rankOf returns the rank of a message that has just arrived. A message never passes one of its
// own link.
func (n *node) rankOf(k *core, a *incomingMessage) rank {
	if !k.diskFull || !a.l.isMoving(k) {
		return rankOrdinary
	}
	for i := range n.parked.messages {
		if earlier := &n.parked.messages[i]; earlier.l == a.l && earlier.rank == rankOrdinary {
			return rankOrdinary
		}
	}
	return rankMove
}

// unpark enqueues, or for a topic publishes, the messages that wait in memory, in order and as
// far as no resource is short. It refuses all of them when the queue no longer takes messages.
func (p *parkedMessages) unpark(k *core, n *node) {
	if len(p.messages) == 0 {
		return
	}
	if e := n.closedToSenders(k); e != nil && p.presettled() > 0 {
		k.logIncident(n, problem.MessagesLost, problem.Warning, "%q drops the presettled messages that wait for space or for their turn (count: %d): %s",
			n.q.Definition.Name, p.presettled(), e.Description)
	}
	for done := true; done && len(p.messages) > 0; {
		if n.topic != nil && n.topic.isPaused(k, n) && n.closedToSenders(k) == nil {
			return
		}
		var wait *amqp.Error
		done, wait = p.unparkOldest(k, n)
		if wait == errAwaitsTurn {
			n.topic.awaitTurn(k, n)
		}
	}
}

// unparkOldest enqueues, refuses or drops the oldest message that waits to enter the queue. If that
// must wait, done is false, and wait is the result of topic.publish, if any.
func (p *parkedMessages) unparkOldest(k *core, n *node) (done bool, wait *amqp.Error) {
	a := &p.messages[0]
	refusal := n.closedToSenders(k)
	enqueues := refusal == nil && !a.isWithdrawn()
	size := int64(a.m.Size) + parkOverhead
	p.charge(k, a, -size) // the message may reuse the memory in which it has waited
	if enqueues {
		a.verdict = n.verdictOn(k, a, false)
		if !a.verdict.Waits() {
			refusal = n.enqueue(k, a)
		}
		if a.verdict.Waits() || isWait(refusal) {
			p.charge(k, a, int64(a.m.Size)+parkOverhead) // a topic with retained values may have shortened the message
			return false, refusal
		}
	}
	k.work++
	if refusal != nil {
		a.l.refuseByPolicy(k, n, a.id, a.settled, refusal)
	} else if !enqueues {
		n.history().resent++
	}
	*a = incomingMessage{}
	p.messages = p.messages[1:]
	if len(p.messages) == 0 {
		p.messages = nil
	}
	return true, nil
}

// dropWithdrawn frees the waiting messages of lost links, which their routers will send again.
func (p *parkedMessages) dropWithdrawn(k *core, n *node) {
	p.messages = slices.DeleteFunc(p.messages, func(a incomingMessage) bool {
		if a.isWithdrawn() {
			n.history().resent++
			p.charge(k, &a, -int64(a.m.Size)-parkOverhead)
		}
		return a.isWithdrawn()
	})
}

// awaitedSubscription returns the subscription whose lack of memory or space keeps a topic's oldest
// waiting message from being published, or nil.
func (p *parkedMessages) awaitedSubscription() *node {
	if len(p.messages) == 0 {
		return nil
	}
	return p.messages[0].awaits
}

// leaveRestToRouters revokes the credit of the routers' links to the queue once the messages that
// wait for space use more memory than roomToWait has estimated, because they are larger than
// earlier messages. It also does so once a paused sender is near a memory limit, as when many nodes
// are paused. The routers then buffer the messages that are in flight, which a direct client could
// not do.
func (p *parkedMessages) leaveRestToRouters(k *core, n *node, sender quota.Account) {
	q := &k.quotas
	nearLimit := (n.topic == nil || p.awaitedSubscription() != nil) && q.IsNearLimit(sender)
	if !n.budget.HasIssued() || (p.size <= q.Smallest()/10 && !nearLimit) {
		return
	}
	n.revokeFromRouters(k)
}

// canWaitInRouter reports whether the link's latest message was refused only for lack of memory to
// let it wait at a queue that gives no credit, and its router has a copy. If the broker ends the
// link, the router resends the message when the next link gets credit (QUEUE 9.3).
func (l *inLink) canWaitInRouter(k *core, refusal *amqp.Error) bool {
	n := l.n
	lacksMemory := refusal.Condition == amqp.ErrCondResourceLimitExceeded && refusal.Info == nil // the other limits set Info; see errLimit and quota.MarkTooLarge
	return lacksMemory && n != nil && l.number != 0 && l.mayWait(n) && (n.room(k) == 0 || n.stopsCredit(k) || (n.q.Stopped() && !n.q.Definition.ByOutcome))
}
