package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
)

// errDiskQuota returns why the on-demand queue n cannot store size more bytes, or nil.
func (n *node) errDiskQuota(k *core, size int64) *amqp.Error {
	holder, e := k.quotas.CheckDisk(n.onDemand.User(), size)
	if e == nil || k.store == nil {
		return nil
	}
	k.countRefusal(n.onDemand.User(), e)
	return errLimit(n, "disk", fmt.Sprintf("the queue %q counts against the %s that created it: %s", n.q.Definition.Name, holder, e.Description))
}

// hasSpareDisk reports whether the queue is declared, or can store size more bytes within half of its disk quotas.
func (n *node) hasSpareDisk(k *core, size int64) bool {
	return n.onDemand == nil || k.store == nil || k.quotas.HasSpareDisk(n.onDemand.User(), size)
}

// applyDiskQuotas returns why the transaction's messages together exceed a disk quota, or nil. A subscription that may miss messages
// does not fail a commit: its copies come last, and the oldest that do not fit are removed.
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
		s.count, s.size = s.count-1, s.size-int64(p.m.Size)
		p.n.q.CountRefusal()
		return true
	})
	slices.Reverse(t.messages)
	return nil
}

// A diskReservation counts messages against the disk quotas before they are proposed.
type diskReservation struct {
	users  map[string]int64 // bytes
	values valueGrowth
}

// add reserves the space that m needs in n beyond a message that it replaces, if that fits; see [quota.Book.FitsCommit].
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

// isSkippedWhenFull reports whether s is a subscription of a topic that drops messages. s may be nil.
func (s *subscription) isSkippedWhenFull() bool {
	return s != nil && s.topic.node != nil && s.topic.node.q.Definition.Topic.Drop
}
