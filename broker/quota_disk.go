package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// The disk quotas bound the stored messages of on-demand queues; see queue.Queue.Stored.

// A diskQuota is the state of a user's or tenant's disk quota. The zero value stands for no limit.
type diskQuota struct {
	limit, used int64
	ofTenant    bool
}

func (q *quotas) limitsDisk() bool { return q.UserDisk > 0 || q.TenantDisk > 0 }

// exceededDisk returns the quota of which a user would have less than reserve percent left with n more bytes.
func (q *quotas) exceededDisk(user string, n, reserve int64) (_ diskQuota, exceeded bool) {
	if user == "" || !q.limitsDisk() {
		return diskQuota{}, false
	}
	if d := (diskQuota{q.UserDisk, q.usageOf(user).disk, false}); d.exceeded(n, reserve) {
		return d, true
	}
	tenant, u := q.tenantOf(user)
	d := diskQuota{q.TenantDisk, u.disk, true}
	return d, tenant != "" && d.exceeded(n, reserve)
}

func (d diskQuota) setting() string {
	if d.ofTenant {
		return "maxDiskPerTenant"
	}
	return "maxDiskPerUser"
}

func (d diskQuota) exceeded(n, reserve int64) bool {
	return d.limit > 0 && d.used+n-d.limit > -(d.limit/100*reserve)
}

// errDiskQuota returns why the on-demand queue n cannot store size more bytes, or nil.
func (n *node) errDiskQuota(k *core, size int64) *amqp.Error {
	d, exceeded := k.quotas.exceededDisk(n.onDemand.user, size, 0)
	if !exceeded || size == 0 || k.store == nil {
		return nil
	}
	holder := "user"
	if d.ofTenant {
		holder = "tenant"
	}
	e := k.refuseAtLimit(n.onDemand.user, "the %s's quota of disk space is used up (%s: %d bytes); consume or purge stored messages", holder, d.setting(), d.limit)
	return errLimit(n, "disk", fmt.Sprintf("the queue %q counts against the %s that created it: %s", n.q.Definition.Name, holder, e.Description))
}

// hasSpareDisk reports whether the queue is declared, or can store size more bytes within half of its disk quotas.
func (n *node) hasSpareDisk(k *core, size int64) bool {
	if n.onDemand == nil || size == 0 || k.store == nil {
		return true
	}
	_, exceeded := k.quotas.exceededDisk(n.onDemand.user, size, 50)
	return !exceeded
}

// applyDiskQuotas returns why the transaction's messages together exceed a disk quota, or nil. A subscription that may miss messages
// does not fail a commit: its copies come last, and those beyond the quota are removed.
func (t *txn) applyDiskQuotas(k *core) *amqp.Error {
	if !k.quotas.limitsDisk() || k.store == nil {
		return nil
	}
	r := diskReservation{users: map[string]int64{}, values: map[queueValue]int64{}}
	defer r.release(k)
	optional := func(p *txnMessage) bool { return p.isCopy() && p.n.isSkippedWhenFull() }
	for _, p := range t.messages {
		if !optional(p) && !r.add(k, p.n, &p.m) {
			return p.n.errDiskQuota(k, p.n.q.StoredFootprint(&p.m))
		}
	}
	t.messages = slices.DeleteFunc(t.messages, func(p *txnMessage) bool {
		if !optional(p) || r.add(k, p.n, &p.m) {
			return false
		}
		s := t.queues[p.n]
		s.count, s.size = s.count-1, s.size-int64(p.m.Size)
		p.n.q.CountRefusal()
		return true
	})
	return nil
}

// A diskReservation counts messages against the disk quotas before they are proposed.
type diskReservation struct {
	users  map[string]int64     // bytes
	values map[queueValue]int64 // bytes of the largest message with each value
}

// A queueValue is a value in one last-value queue.
type queueValue struct {
	n     *node
	value queue.Value
}

// add reserves the space that m needs in n beyond a message that it replaces, and reports whether the quotas allow that.
func (r *diskReservation) add(k *core, n *node, m *queue.Message) bool {
	if n.onDemand == nil || !n.stores(m) {
		return true
	}
	key := queueValue{n, n.q.ValueOfNew(m)}
	had := r.values[key]
	if old, ok := n.q.Replaces(m); ok {
		had = max(had, n.q.StoredFootprint(&old))
	}
	growth := max(0, n.q.StoredFootprint(m)-had)
	if _, exceeded := k.quotas.exceededDisk(n.onDemand.user, growth, 0); exceeded && growth > 0 {
		return false
	}
	if key.value != (queue.Value{}) {
		r.values[key] = had + growth
	}
	r.users[n.onDemand.user] += growth
	k.quotas.addUsage(n.onDemand.user, userUsage{disk: growth})
	return true
}

func (r *diskReservation) release(k *core) {
	for user, size := range r.users {
		k.quotas.addUsage(user, userUsage{disk: -size})
	}
}

// isSkippedWhenFull reports whether n is a subscription of a topic that drops messages.
func (n *node) isSkippedWhenFull() bool {
	s := n.subscription
	return s != nil && s.topic.node != nil && s.topic.node.q.Definition.Topic.Drop
}
