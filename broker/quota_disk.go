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

// commitExcess is how far a commit may take subscriptions that miss messages beyond a disk quota, in percent. It may free as much, by its
// acknowledgements or in a ring. Those that are at the quota before the commit have got no copies from addCopies.
const commitExcess = 100

// applyDiskQuotas returns why the transaction's messages together exceed a disk quota, or nil. A subscription that may miss messages
// does not fail a commit: its copies come last, and the oldest beyond commitExcess are removed.
func (t *txn) applyDiskQuotas(k *core) *amqp.Error {
	if !k.quotas.limitsDisk() || k.store == nil {
		return nil
	}
	r := diskReservation{users: map[string]int64{}, values: valueGrowth{}}
	defer r.release(k)
	optional := func(p *txnMessage) bool { return p.isCopy() && p.n.isSkippedWhenFull() }
	for _, p := range t.messages {
		if !optional(p) && !r.add(k, p.n, &p.m, 0) {
			return p.n.errDiskQuota(k, p.n.q.StoredFootprint(&p.m))
		}
	}
	slices.Reverse(t.messages)
	t.messages = slices.DeleteFunc(t.messages, func(p *txnMessage) bool {
		if !optional(p) || r.add(k, p.n, &p.m, commitExcess) {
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

// add reserves the space that m needs in n beyond a message that it replaces, unless that exceeds a quota by over excess percent.
func (r *diskReservation) add(k *core, n *node, m *queue.Message, excess int64) (ok bool) {
	if n.onDemand == nil || !n.stores(m) || (m.Duplicate != 0 && n.q.Remembers(m.Duplicate)) {
		return true
	}
	growth := r.values.growth(n, m, n.q.StoredFootprint)
	if _, exceeded := k.quotas.exceededDisk(n.onDemand.user, growth, -excess); exceeded && growth > 0 {
		return false
	}
	r.values.add(n, m, growth)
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
