package broker

import (
	"fmt"

	"qdrouter/amqp"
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

// errDiskQuota returns why the transaction's messages together exceed a disk quota, or nil. A subscription that may miss messages does
// not fail a commit.
func (t *txn) errDiskQuota(k *core) *amqp.Error {
	q := &k.quotas
	if !q.limitsDisk() || k.store == nil {
		return nil
	}
	sizes := map[*node]int64{}
	for _, p := range t.messages {
		if n := p.n; n.onDemand != nil && n.stores(&p.m) && !n.isSkippedWhenFull() {
			sizes[n] += n.q.StoredFootprint(&p.m)
		}
	}
	for n, size := range sizes {
		if e := n.errDiskQuota(k, size); e != nil {
			return e
		}
		q.addUsage(n.onDemand.user, userUsage{disk: size}) // for the checks of the other queues
		defer q.addUsage(n.onDemand.user, userUsage{disk: -size})
	}
	return nil
}

// isSkippedWhenFull reports whether n is a subscription of a topic that drops messages.
func (n *node) isSkippedWhenFull() bool {
	s := n.subscription
	return s != nil && s.topic.node != nil && s.topic.node.q.Definition.Topic.Drop
}
