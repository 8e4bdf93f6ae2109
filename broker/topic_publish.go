package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/queuelink"
)

// publish proposes a message to all the topic's matching subscriptions in one batch. If one of them has no space, the message is
// refused and none gets it, unless Topic.Drop is set: then only that subscription is skipped. If the message is costly, or a
// subscription is short of memory, it changes nothing and returns a result for which isWait is true. For a message with a
// match, it leaves the copies to proposeCopies.
func (t *topic) publish(k *core, n *node, in *incomingMessage) *amqp.Error {
	matched, ok := t.takersOf(k, n, in)
	if !ok {
		return errAwaitsTurn
	}
	defer clear(matched)
	copies := newPublication(k, n, &in.m, matched)
	takers, mayWait := matched[:0], in.mayWait
	for i, s := range matched {
		if in.mayWait && t.waitsForWildcard(k, s, &copies) {
			k.updateCharges(takers)
			return t.awaitMemory(k, n, in, s)
		}
		if mayWait && s.subscription.lacksMemory(k, in) {
			if mayWait = s.subscription.mayGetMemory(k, in, slices.Concat(takers, matched[i:])); mayWait {
				k.updateCharges(takers)
				s.subscription.logShortage(k)
				return t.awaitMemory(k, n, in, s)
			}
		}
		m := copies.copyFor(k, s)
		e := s.subscription.errNoSpace(k, &m, 1, int64(m.Size))
		if e == nil {
			takers = append(takers, s)
			s.precharge(k, &m)
			continue
		}
		s.q.CountRefusal()
		if !s.subscription.mayMiss(k) {
			k.updateCharges(takers)
			return e
		}
	}
	if e := errFanOut(k, n, in, takers); e != nil {
		k.updateCharges(takers)
		return e
	}
	b := k.batchForAll(takers, in.m.Durable)
	stored := slices.ContainsFunc(takers, func(s *node) bool { return s.stores(&in.m) })
	if in.resent && !stored {
		copies.m.Suspect = 1
	}
	t.countPublish()
	in.noteEnqueued(k, b == k.storeBatch && stored)
	if x := in.match; x != nil {
		x.m, x.copies, x.matched, x.admitted = in.m, copies, slices.Clone(takers), true
		return nil
	}
	for _, s := range takers {
		s.subscription.proposeCopy(k, b, copies.copyFor(k, s))
	}
	n.schedule(k)
	b.addAccept(in.accept(n))
	return nil
}

func (t *topic) countPublish() { t.published++ }

// takersOf returns the subscriptions that want a message, or false if it must wait for a turn. The result is valid until the next call.
func (t *topic) takersOf(k *core, n *node, in *incomingMessage) (_ []*node, ok bool) {
	x := in.match
	if x == nil {
		return t.matchQuickly(k, n, &in.m, in.l.container)
	}
	if !x.inJob {
		return nil, false
	}
	x.matched = slices.DeleteFunc(x.matched, func(s *node) bool { return !s.subscription.isOffered(x.publisher) })
	k.work += len(x.matched)
	k.topics.matched = append(k.topics.matched[:0], x.matched...)
	return k.topics.matched, true
}

// proposeCopy proposes a copy of a message that the subscription has admitted.
func (s *subscription) proposeCopy(k *core, b *batch, message queue.Message) {
	m := b.newMessage()
	*m = message
	var v queue.Verdict
	if b.ops, v = s.n.q.Propose(b.ops, m); v == queue.FullCount || v == queue.FullSize { // it has lost the space during a yield
		b.ops = s.n.q.Place(b.ops, s.n.q.Next(), m)
	}
	s.updateRoom()
	s.n.schedule(k)
}

// proposeCopies completes the publish of a message that a job has had admitted. It yields as commitLarge does: the store batch is not
// submitted until it has all the copies.
func (t *topic) proposeCopies(k *core, y yielder, n *node, x *match, accept pendingAccept) {
	t.proposing = true
	defer func() { t.proposing = false }()
	if len(k.replication.logs) > 0 { // see discharge
		y = neverYield
	}
	if k.batchForAll(x.matched, x.m.Durable) == k.storeBatch {
		k.turns.stored += len(x.matched)
		k.committingTxns++
		defer func() { k.committingTxns-- }()
	}
	for _, s := range x.matched {
		k.work++
		y.yieldIfDue()
		if !s.q.Gone() {
			s.subscription.proposeCopy(k, k.batchFor(s, x.m.Durable), x.copies.copyFor(k, s))
		}
	}
	recordMisses(k, x.missed)
	n.schedule(k)
	k.batchForAll(x.matched, x.m.Durable).addAccept(accept)
}

// errFanOut returns why the disk cannot take the copies of a message for the given subscriptions, or why there is no memory for
// their replication events, which repeat the payload for each copy. Otherwise it returns nil.
func errFanOut(k *core, n *node, in *incomingMessage, subscriptions []*node) *amqp.Error {
	if len(subscriptions) < 2 {
		return nil
	}
	stored, events := 0, int64(0)
	for _, s := range subscriptions {
		if in.m.Durable && s.q.Definition.Durable {
			stored++
		}
		if k.replication.covers(s.q) {
			events += int64(in.m.Size)
		}
	}
	if events > 0 {
		if e := k.checkMemory(new(quota.NewAccount(in.l.ownAccount.User())), events); e != nil {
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
	if d := n.onDemand; d != nil {
		used := d.Usage()
		k.quotas.ResizeQueue(&d.QueueAccount, used.Memory+n.q.Footprint(m), used.Disk)
	}
}

// updateCharges undoes precharge for a message that is refused after all.
func (k *core) updateCharges(subscriptions []*node) {
	for _, s := range subscriptions {
		s.updateCharge(k)
	}
}

// errNoSpace returns why a subscription cannot take count messages of size bytes in all, of which m is the last, or nil.
func (s *subscription) errNoSpace(k *core, m *queue.Message, count, size int64) *amqp.Error {
	if m.Duplicate != 0 && s.n.q.Remembers(m.Duplicate) {
		return nil
	}
	if v := s.n.q.Fits(count, size, m.Size); v != queue.OK {
		return errFull(s.n, v)
	}
	if s.audience.wildcard != nil { // the publisher's topic may have another durability
		if e := k.errStorage(s.n, m); e != nil {
			return e
		}
	}
	return s.n.admitMessage(k, m)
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
	sent, charged, values := t.messages, int64(0), valueGrowth{}
	t.messages = make([]*txnMessage, 0, len(sent))
	precharged := map[string]int64{}  // bytes by user; a yield would undo precharge
	lastSerial := k.topics.lastSerial // a subscription that is created during a yield must not get a part of the messages
	defer func() {
		k.quotas.Charge(t.payer, -charged)
		for user, size := range precharged {
			k.quotas.Add(user, quota.Usage{Memory: -size})
		}
	}()
	for _, p := range sent {
		if p.n.topic == nil {
			t.messages = append(t.messages, p)
			continue
		}
		y.yieldIfDue()
		x := p.n.topic.newMatch(k, p.n, &p.m, p.from.container)
		if x.lastSerial = lastSerial; !x.run(k, y) {
			return &amqp.Error{Condition: queuelink.Rollback, Description: errStopped.Description}
		}
		t.missed = append(t.missed, x.missed...)
		before := len(t.messages)
		e := t.addCopies(k, y, p, x.matched, precharged, values)
		var size int64
		for _, added := range t.messages[before:] {
			size += copyOverhead
			if k.replication.covers(added.n.q) { // its event repeats the payload
				size += int64(p.m.Size)
			}
		}
		if e == nil {
			e = k.checkMemory(t.payer, size)
		}
		if e != nil {
			return &amqp.Error{Condition: queuelink.Rollback, Description: e.Description, Info: e.Info}
		}
		k.quotas.Charge(t.payer, size)
		charged += size
	}
	t.published = sent
	return nil
}

// addCopies adds one copy of a published message to the transaction for each matching subscription. It fails if the topic was
// deleted, or if a subscription has no space and Topic.Drop is not set. It charges each copy to the subscription's user, and adds
// that amount to precharged.
func (t *txn) addCopies(k *core, y yielder, p *txnMessage, matched []*node, precharged map[string]int64, values valueGrowth) *amqp.Error {
	if p.n.q.Gone() {
		return &amqp.Error{Description: fmt.Sprintf("the topic %q was deleted", p.n.q.Definition.Name)}
	}
	copies := newPublication(k, p.n, &p.m, matched)
	for _, n := range matched {
		k.work++
		y.yieldIfDue()
		if n.q.Gone() {
			continue
		}
		m := copies.copyFor(k, n)
		count, size := int64(1), int64(m.Size)
		if s := t.queues[n]; s != nil {
			count, size = count+s.count, size+s.size
		}
		if e := n.subscription.errNoSpace(k, &m, count, size); e != nil {
			n.q.CountRefusal()
			if n.subscription.mayMiss(k) {
				continue
			}
			p.n.topic.endPasses(k, p.n) // so that the publisher's next attempt waits
			return e
		}
		if d := n.onDemand; d != nil {
			footprint := values.growth(n, &m, n.q.Footprint)
			values.add(n, &m, footprint)
			k.quotas.Add(d.User(), quota.Usage{Memory: footprint})
			precharged[d.User()] += footprint
		}
		s := t.useQueue(n, m.Durable)
		s.count, s.size, s.longest = count, size, max(s.longest, m.Size)
		t.messages = append(t.messages, &txnMessage{n: n, m: m})
	}
	return nil
}

// isCopy reports whether addCopies has added the message.
func (p *txnMessage) isCopy() bool { return p.from == nil }

// dropLostCopies removes the copies for the subscriptions that were deleted during a yield, or have filled up and may miss messages.
// They must not fail the commit.
func (t *txn) dropLostCopies(k *core) {
	lost, sentTo := map[*node]bool{}, map[*node]bool{}
	for _, p := range t.published {
		sentTo[p.n] = true // a message to a declared subscription is no copy
	}
	for n, s := range t.queues {
		if n.subscription == nil || sentTo[n] || s.count == 0 || n.q.Fits(s.count, s.size, s.longest) == queue.OK {
			continue
		}
		if own := n.subscription; (own.topic.node != nil || own.audience.wildcard != nil) && (n.q.Gone() || n.subscription.mayMiss(k)) {
			for range s.count {
				n.q.CountRefusal()
			}
			lost[n], s.count, s.size = true, 0, 0
		}
	}
	if len(lost) > 0 {
		t.messages = slices.DeleteFunc(t.messages, func(p *txnMessage) bool { return lost[p.n] })
	}
}

// countPublished counts the messages of a committed transaction in their topics, and in the subscriptions that have missed them.
func (t *txn) countPublished(k *core) {
	recordMisses(k, t.missed)
	for _, p := range t.published {
		if p.n.topic != nil {
			p.n.topic.countPublish()
		}
	}
}
