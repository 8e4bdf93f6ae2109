package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// At its commit, a transaction's publishes become copies for the subscriptions, and all its
// messages are checked against the disk.

// copyOverhead is the memory that one subscription's copy of a message takes during a commit, in
// bytes.
const copyOverhead = 256

// fanOut replaces each of the transaction's messages to a topic by its copies, so the subscriptions
// that exist at the commit get them. After an error the transaction must roll back.
func (t *txn) fanOut(k *core, y yielder) *amqp.Error {
	publishes := false
	for n, s := range t.queues {
		if n.topic != nil && s.count > 0 {
			publishes = true
			s.count = 0
			s.size = 0
			if e := n.topic.ensureValues(k, n); e != nil {
				return &amqp.Error{Condition: queuelink.Rollback, Description: e.Description, Info: e.Info}
			}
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
		x.omitAfter(lastSerial)
		if !x.run(k, y) {
			return &amqp.Error{Condition: queuelink.Rollback, Description: errStopped.Description}
		}
		t.missed = append(t.missed, x.missed...)
		p.matched = len(x.matched) > 0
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

// addCopies adds one copy of a published message to the transaction for each matching subscription.
// It fails if the topic was deleted, or if a subscription has no space and Topic.Drop is not set.
// It charges each copy to the subscription's user, and adds that amount to precharged.
func (t *txn) addCopies(k *core, y yielder, p *txnMessage, matched []*node, precharged map[string]int64, values valueGrowth) *amqp.Error {
	if p.n.q.Gone() {
		return &amqp.Error{Description: fmt.Sprintf("the topic %q was deleted", p.n.q.Definition.Name)}
	}
	matched = p.n.topic.applyRetention(k, &p.m, payload.Retention{}, matched)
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
		if e := n.subscription.errNoSpace(k, &m, count, size, false); e != nil {
			t.skipped.add(n)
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
		s.count = count
		s.size = size
		s.longest = max(s.longest, m.Size)
		t.messages = append(t.messages, &txnMessage{n: n, m: m})
	}
	return nil
}

// isCopy reports whether the message is a subscription's copy of a published message, made by
// addCopies.
func (p *txnMessage) isCopy() bool { return p.from == nil }

// dropLostCopies removes the copies for the subscriptions that were deleted during a yield, or have
// filled up and may miss messages. They must not fail the commit.
func (t *txn) dropLostCopies(k *core) {
	lost, sentTo := map[*node]bool{}, map[*node]bool{}
	for _, p := range t.published {
		sentTo[p.n] = true // a message sent directly to a declared subscription is not a copy
	}
	for n, s := range t.queues {
		if n.subscription == nil || sentTo[n] || s.count == 0 || n.q.Fits(s.count, s.size, s.longest) == queue.OK {
			continue
		}
		if own := n.subscription; (own.topic.node != nil || own.audience.wildcard != nil) && (n.q.Gone() || n.subscription.mayMiss(k)) {
			for range s.count {
				t.skipped.add(n)
			}
			lost[n], s.count, s.size = true, 0, 0
		}
	}
	if len(lost) > 0 {
		t.messages = slices.DeleteFunc(t.messages, func(p *txnMessage) bool { return lost[p.n] })
	}
}

// countCommitted counts the messages of a committed transaction in their queues and topics, and in
// the subscriptions that have missed them.
func (t *txn) countCommitted(k *core) {
	t.countOutcome(true)
	recordMisses(k, t.missed)
	t.skipped.countAsDropped()
	for _, p := range t.published {
		if p.n.topic != nil {
			p.n.countPublish(p.matched)
		}
	}
}

// admitToDisk returns why the disk or a disk quota cannot take the messages of the transaction, or
// nil; see applyDiskQuotas.
func (t *txn) admitToDisk(k *core) *amqp.Error {
	var size int64
	var target *node
	for n, s := range t.queues {
		if s.count > 0 && s.durable && n.q.Definition.Durable {
			size, target = size+s.size, n
		}
	}
	if target == nil {
		return nil
	}
	if e := k.errDisk(target, size); e != nil {
		return e
	}
	return t.applyDiskQuotas(k)
}

// applyDiskQuotas returns why the transaction's messages together exceed a disk quota, or nil. A
// subscription that may miss messages does not fail a commit: its copies come last, and the oldest
// that do not fit are removed.
func (t *txn) applyDiskQuotas(k *core) *amqp.Error {
	if !k.quotas.LimitsDisk() || k.store == nil {
		return nil
	}
	r := diskReservation{users: map[string]int64{}, values: valueGrowth{}}
	defer r.release(k)
	optional := func(p *txnMessage) bool { return p.isCopy() && p.n.subscription.isSkippedWhenFull() }
	for _, p := range t.messages {
		if !optional(p) && !r.add(k, p.n, &p.m, false) {
			return p.n.errDiskQuota(k, p.n.q.StoredFootprint(&p.m))
		}
	}
	slices.Reverse(t.messages)
	t.messages = slices.DeleteFunc(t.messages, func(p *txnMessage) bool {
		if !optional(p) || r.add(k, p.n, &p.m, true) {
			return false
		}
		s := t.queues[p.n]
		s.count--
		s.size = s.size - int64(p.m.Size)
		t.skipped.add(p.n)
		return true
	})
	slices.Reverse(t.messages)
	return nil
}

// A diskReservation counts messages against the disk quotas before they are proposed.
type diskReservation struct {
	users  map[string]int64 // the bytes reserved for each user
	values valueGrowth
}

// add reserves the space that m needs in n beyond a message that it replaces, if that fits; see
// [quota.Book.FitsCommit].
func (r *diskReservation) add(k *core, n *node, m *queue.Message, mayMiss bool) (ok bool) {
	if n.onDemand == nil || !n.stores(m) || (m.Duplicate != 0 && n.q.Remembers(m.Duplicate)) {
		return true
	}
	growth := r.values.growth(n, m, n.q.StoredFootprint)
	if !k.quotas.FitsCommit(n.onDemand.User(), growth, mayMiss) {
		return false
	}
	r.values.add(n, m, growth)
	r.users[n.onDemand.User()] += growth
	k.quotas.Add(n.onDemand.User(), quota.Usage{Disk: growth})
	return true
}

func (r *diskReservation) release(k *core) {
	for user, size := range r.users {
		k.quotas.Add(user, quota.Usage{Disk: -size})
	}
}
