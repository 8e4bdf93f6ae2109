package broker

import (
	"fmt"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/queuelink"
)

// publish proposes a message to all the topic's matching subscriptions in one batch. If one of them has no space, the message is
// refused and none gets it, unless Topic.Drop is set: then only that subscription is skipped.
func (n *node) publish(k *core, in *incomingMessage) *amqp.Error {
	matched, e := n.match(k, &in.m, in.l.container)
	if e != nil {
		return e
	}
	defer clear(matched)
	takers := matched[:0]
	for _, s := range matched {
		e := s.errNoSpace(k, &in.m, 1, int64(in.m.Size))
		if e == nil {
			takers = append(takers, s)
			s.precharge(k, &in.m)
			continue
		}
		s.q.CountRefusal()
		if !s.mayMiss(k, n) {
			k.updateCharges(takers)
			return e
		}
	}
	if e := n.errFanOut(k, in, takers); e != nil {
		k.updateCharges(takers)
		return e
	}
	b := k.batchForAll(takers, in.m.Durable)
	k.markShared(&in.m, len(takers))
	stored := slices.ContainsFunc(takers, func(s *node) bool { return s.stores(&in.m) })
	if in.resent && !stored {
		in.m.Suspect = 1
	}
	for _, s := range takers {
		m := b.newMessage()
		*m = in.m
		b.ops, _ = s.q.Propose(b.ops, m) // errNoSpace leaves only OK and Duplicate
		s.schedule(k)
	}
	n.topic.published++
	n.schedule(k)
	in.noteEnqueued(k, b == k.storeBatch && stored)
	b.addAccept(in.accept(n))
	return nil
}

// errFanOut returns why the disk cannot take the copies of a message for the given subscriptions, or why there is no memory for
// their replication events, which repeat the payload for each copy. Otherwise it returns nil.
func (n *node) errFanOut(k *core, in *incomingMessage, subscriptions []*node) *amqp.Error {
	if len(subscriptions) < 2 {
		return nil
	}
	stored, events := 0, int64(0)
	for _, s := range subscriptions {
		if in.m.Durable && s.q.Definition.Durable {
			stored++
		}
		if k.replicates(s.q) {
			events += int64(in.m.Size)
		}
	}
	if events > 0 {
		if e := k.checkMemory(&account{user: in.l.ownAccount.user}, events); e != nil {
			return errLimit(n, "memory", "the message is replicated once for each subscription: "+e.Description)
		}
	}
	if stored == 0 {
		return nil
	}
	return k.errDisk(n, store.FanOutSize(len(in.m.Payload), stored)+events)
}

// precharge charges a subscription for a message that it is about to get, so that the memory checks for the message's other copies
// include this one. The next updateCharge replaces that amount by the real one.
func (n *node) precharge(k *core, m *queue.Message) {
	if n.onDemand != nil {
		n.onDemand.charge(k, n.q.Footprint(m))
	}
}

// updateCharges undoes precharge for a message that is refused after all.
func (k *core) updateCharges(subscriptions []*node) {
	for _, s := range subscriptions {
		s.updateCharge(k)
	}
}

// The selectors of a topic's subscriptions all run without a yield, so they share a budget for each message. Once it is spent, a
// topic with Topic.Drop gives each remaining selector only enough steps for a simple one.
const (
	topicSelectorSteps  = 1 << 25
	simpleSelectorSteps = 1 << 8
)

// match returns the subscriptions that want a message from the given container. The result is valid until the next call. It refuses
// the message if the selectors exceed topicSelectorSteps and the topic may not drop messages.
func (n *node) match(k *core, m *queue.Message, publisher string) ([]*node, *amqp.Error) {
	matched, left := k.topics.matched[:0], topicSelectorSteps
	for _, s := range n.topic.subscriptions {
		k.work++
		if d := &s.q.Definition.Subscription; s.role != queue.Live || (d.NoLocal && d.Client == publisher) {
			continue
		}
		if s.subscription.selector != nil {
			if left <= 0 && !n.q.Definition.Topic.Drop {
				clear(matched)
				return nil, errLimit(n, "selectors", fmt.Sprintf("the selectors of the topic %q need more than %d steps for this message; "+
					"simplify them, delete subscriptions, or send fewer and shorter properties", n.q.Definition.Name, topicSelectorSteps))
			}
			if !s.selects(k, m, &left) {
				continue
			}
		}
		matched = append(matched, s)
	}
	k.topics.matched = matched
	return matched, nil
}

// selects applies a subscription's selector, and subtracts its steps from left. A message on which the selector exceeds its step
// budget counts as refused.
func (n *node) selects(k *core, m *queue.Message, left *int) bool {
	s, limit := n.subscription.selector, math.MaxInt
	if *left <= 0 {
		limit = simpleSelectorSteps
	}
	matches := s.MatchQueuedWithin(m.Payload, m.DeliveryCount, m.Expires, limit)
	steps, budget := s.Cost()
	k.work += steps / stepsPerMessage
	*left -= steps
	if steps > budget {
		n.q.CountRefusal()
		return false
	}
	return matches
}

// errNoSpace returns why a subscription cannot take count messages of size bytes in all, of which m is the last, or nil.
func (n *node) errNoSpace(k *core, m *queue.Message, count, size int64) *amqp.Error {
	if m.Duplicate != 0 && n.q.Remembers(m.Duplicate) {
		return nil
	}
	if v := n.q.Fits(count, size, m.Size); v != queue.OK {
		return errFull(n, v)
	}
	return n.admitMessage(k, m)
}

// batchForAll is batchFor for an atomic change to several queues.
func (k *core) batchForAll(nodes []*node, durable bool) *batch {
	for _, n := range nodes {
		if k.batchFor(n, durable) == k.storeBatch {
			for _, n := range nodes {
				k.joinStoreBatch(n)
			}
			return k.storeBatch
		}
	}
	return k.memoryBatch
}

// markShared lets the store keep the payload of a message once for all its copies.
func (k *core) markShared(m *queue.Message, copies int) {
	if copies > 1 {
		k.topics.lastShared++
		m.Shared = k.topics.lastShared
	}
}

// copyOverhead is the memory that one subscription's copy of a message takes during a commit, in bytes.
const copyOverhead = 256

// fanOut replaces each of the transaction's messages to a topic by its copies, so the subscriptions that exist at the commit get
// them. After an error the transaction must roll back.
func (t *txn) fanOut(k *core, y yielder) *amqp.Error {
	publishes := false
	for n, s := range t.queues {
		if n.topic != nil && s.count > 0 {
			publishes, s.count, s.size = true, 0, 0
		}
	}
	if !publishes {
		return nil
	}
	sent, charged := t.messages, int64(0)
	t.messages = make([]*txnMessage, 0, len(sent))
	precharged := map[string]int64{} // bytes by user; a yield would undo precharge
	defer func() {
		t.payer.charge(k, -charged)
		for user, size := range precharged {
			k.quotas.add(user, -size, 0)
		}
	}()
	for _, p := range sent {
		if p.n.topic == nil {
			t.messages = append(t.messages, p)
			continue
		}
		y.yieldIfDue()
		before := len(t.messages)
		e := t.addCopies(k, p, precharged)
		var size int64
		for _, added := range t.messages[before:] {
			size += copyOverhead
			if k.replicates(added.n.q) { // its event repeats the payload
				size += int64(p.m.Size)
			}
		}
		if e == nil {
			e = k.checkMemory(t.payer, size)
		}
		if e != nil {
			return &amqp.Error{Condition: queuelink.Rollback, Description: e.Description, Info: e.Info}
		}
		t.payer.charge(k, size)
		charged += size
	}
	t.published = sent
	return nil
}

// addCopies adds one copy of a published message to the transaction for each matching subscription. It fails if the topic was
// deleted, or if a subscription has no space and Topic.Drop is not set. It charges each copy to the subscription's user, and adds
// that amount to precharged.
func (t *txn) addCopies(k *core, p *txnMessage, precharged map[string]int64) *amqp.Error {
	if p.n.q.Gone() {
		return &amqp.Error{Description: fmt.Sprintf("the topic %q was deleted", p.n.q.Definition.Name)}
	}
	matched, e := p.n.match(k, &p.m, p.publisher)
	if e != nil {
		return e
	}
	defer clear(matched)
	k.markShared(&p.m, len(matched))
	for _, n := range matched {
		count, size := int64(1), int64(p.m.Size)
		if s := t.queues[n]; s != nil {
			count, size = count+s.count, size+s.size
		}
		if e := n.errNoSpace(k, &p.m, count, size); e != nil {
			n.q.CountRefusal()
			if n.mayMiss(k, p.n) {
				continue
			}
			return e
		}
		if d := n.onDemand; d != nil {
			footprint := n.q.Footprint(&p.m)
			k.quotas.add(d.user, footprint, 0)
			precharged[d.user] += footprint
		}
		s := t.useQueue(n, p.m.Durable)
		s.count, s.size, s.longest = count, size, max(s.longest, p.m.Size)
		t.messages = append(t.messages, &txnMessage{n: n, m: p.m})
	}
	return nil
}

// countPublished counts the messages of a committed transaction in their topics.
func (t *txn) countPublished() {
	for _, p := range t.published {
		if p.n.topic != nil {
			p.n.topic.published++
		}
	}
}
