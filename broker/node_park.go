package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
)

// A queue's senders may together hold more credit than the queue has space for, so that idle senders block no other. A
// message that arrives within its sender's credit at a queue that is at maxCount is parked: it stays in memory, without
// an outcome, until there is space. No credit is issued meanwhile. The credit of an anonymous sender does not follow any
// queue, but its parked messages are unsettled and so use it up. A queue with a hard limit parks the messages of an anonymous sender
// only while another shard has space. A topic has further reasons to park a message; see topic_wait.go.

// An incomingMessage has arrived from a sender and is not in its queue yet.
type incomingMessage struct {
	l       *inLink
	id      amqp.Serial
	settled bool
	mayWait bool   // see inLink.mayWait
	resent  bool   // an earlier process or leader may have delivered it from memory
	number  uint64 // given by the client's router; 0 = none
	m       queue.Message
	pendingPublish
}

// parkedMessages holds the parked messages of a queue, oldest first. They outlive their links, as enqueued messages do.
type parkedMessages struct {
	size     int64 // bytes; each message is charged to the user who sent it
	messages []incomingMessage
}

// parkOverhead is the memory that a parked message takes besides its payload, in bytes.
const parkOverhead = 256

// charge adds size bytes to the parked total and to the quota usage of the user who sent a. A negative size refunds them.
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

// refuse gives some of the parked messages of a full queue the outcome of its limit policy.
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

// add keeps a copy of a until the queue has space, charges its memory to the sender's user, and schedules the node. It returns an
// error, and parks nothing, if a memory limit would be exceeded.
func (p *parkedMessages) add(k *core, n *node, a *incomingMessage) *amqp.Error {
	size := int64(a.m.Size) + parkOverhead
	own := k.quotas.PartOf(a.l.ownAccount.User(), p.size)
	h := quota.QueueHeadroom
	if n.q.Definition.Topic.Drop { // the user's own subscriptions may have used that up, and the message waits for none of them
		h = quota.ClientHeadroom
	}
	if e := k.checkMemoryWith(h, own, size); e != nil {
		return e
	}
	p.charge(k, a, size)
	p.messages = append(p.messages, *a)
	if n.topic != nil {
		p.leaveRestToRouters(k, n, own)
	}
	n.schedule(k)
	return nil
}

// unpark enqueues, or for a topic publishes, as many parked messages as there is space for. A full disk or a replication backlog
// also stops it. It refuses all of them when the queue no longer takes messages.
func (p *parkedMessages) unpark(k *core, n *node) {
	if len(p.messages) == 0 {
		return
	}
	if e := n.closedToSenders(k); e != nil && p.presettled() > 0 {
		k.opts.Logf("%q drops the presettled messages that wait for space or for their turn (count: %d): %s",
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

// unparkOldest enqueues, refuses or drops the oldest parked message. If that must wait, done is false, and wait is the result of
// topic.publish, if any.
func (p *parkedMessages) unparkOldest(k *core, n *node) (done bool, wait *amqp.Error) {
	a := &p.messages[0]
	refusal := n.closedToSenders(k)
	enqueues := refusal == nil && !a.isWithdrawn()
	if enqueues && ((k.diskFull && n.q.Definition.Durable) || k.replication.blocks(n)) {
		return false, nil
	}
	if enqueues && a.mayWait && (n.room(k) == 0 || n.topic.audienceAwaitingSubscriber(k, n, &a.m) != nil) {
		return false, nil
	}
	size := int64(a.m.Size) + parkOverhead
	p.charge(k, a, -size)
	k.work++
	if enqueues {
		if refusal = n.enqueue(k, a); isWait(refusal) {
			p.charge(k, a, size)
			return false, refusal
		}
	}
	if refusal != nil {
		a.l.refuseByPolicy(k, n, a.id, a.settled, refusal)
	}
	*a = incomingMessage{}
	p.messages = p.messages[1:]
	if len(p.messages) == 0 {
		p.messages = nil
	}
	return true, nil
}

// dropWithdrawn frees the messages that their routers will send again.
func (p *parkedMessages) dropWithdrawn(k *core) {
	p.messages = slices.DeleteFunc(p.messages, func(a incomingMessage) bool {
		if a.isWithdrawn() {
			p.charge(k, &a, -int64(a.m.Size)-parkOverhead)
		}
		return a.isWithdrawn()
	})
}

// awaitedSubscription returns the subscription for whose memory the topic's oldest parked message waits, or nil.
func (p *parkedMessages) awaitedSubscription() *node {
	if len(p.messages) == 0 {
		return nil
	}
	return p.messages[0].awaits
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
