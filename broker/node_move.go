package broker

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// This file applies the quotas to a message that moves from one queue to another.

// sharesQuotaWith reports whether a message m of n stays with its user or tenant, and in memory or on disk, when it moves to target.
func (n *node) sharesQuotaWith(k *core, target *node, m *queue.Message) bool {
	if moved := target.asMoved(k, m); n.onDemand == nil || target.onDemand == nil || n.stores(m) != target.stores(&moved) {
		return false
	}
	from, to := n.onDemand.user, target.onDemand.user
	return from == to || (queuelink.TenantOf(from) != "" && queuelink.TenantOf(from) == queuelink.TenantOf(to))
}

// admitMove returns why MOVE or REPLAY cannot take a message from n to target, or nil. A move that adds nothing to the usage of a user or
// tenant is admitted at that one's quota too.
func (n *node) admitMove(k *core, target *node, m *queue.Message) *amqp.Error {
	target.adoptFrom(k, n)
	if e := target.errMovedAnnotations(m); e != nil {
		return e
	}
	moved := target.asMoved(k, m)
	if n.sharesQuotaWith(k, target, m) && (n.onDemand.user == target.onDemand.user || target.fitsUser(k, &moved)) {
		return nil
	}
	return target.admitMessage(k, &moved)
}

// fitsUser reports whether a message for the on-demand queue n is within the quotas of its user, whatever its tenant has.
func (n *node) fitsUser(k *core, m *queue.Message) bool {
	n.updateCharge(k)
	q, d := &k.quotas, n.onDemand
	if disk, exceeded := q.exceededDisk(d.user, n.q.StoredFootprint(m), 0); exceeded && !disk.ofTenant && n.stores(m) {
		return false
	}
	return q.exceeded(queueHeadroom, &d.account, n.q.Footprint(m), 0) != userQuota
}

// deadLetterExcess is how far dead letters may take a tenant beyond a quota, and all tenants beyond maxMemory, in percent. A tenant could
// otherwise have any amount of short messages grow by long annotations, or of stored messages expire into memory. With the default quotas,
// one tenant at this excess leaves another its whole quota.
const deadLetterExcess = 25

// admitDeadLetter returns why target cannot take the dead letter m from n, or nil. The message is then lost, so one that adds little to
// its tenant's usage is always admitted. Near a limit, m is replaced by the original message to keep it that way.
func (n *node) admitDeadLetter(k *core, target *node, m *queue.Message, original queue.Message) *amqp.Error {
	if target.adoptFrom(k, n); target.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	target.updateCharge(k)
	if s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true); len(s.MessageAnnotations.Value(m.Payload)) > int(m.Size/8) {
		if e := target.errExcess(k, m, 75); e != nil {
			n.countUnannotated(k, e)
			*m = original
			unmarkDeadLetter(m)
		}
	}
	// Only the operator chooses the dead-letter queues outside tenants, and their maxSize bounds them.
	if queuelink.TenantOf(target.onDemand.user) == "" || n.sharesQuotaWith(k, target, m) {
		return nil
	}
	return target.errExcess(k, m, 100+deadLetterExcess)
}

// errExcess returns an error if a message for the on-demand queue n would take a tenant beyond deadLetterExcess, or the broker beyond a
// percentage of maxMemory.
func (n *node) errExcess(k *core, m *queue.Message, percent int64) *amqp.Error {
	q, user, moved := &k.quotas, n.onDemand.user, n.asMoved(k, m)
	tenant, used := q.tenantOf(user)
	if n.stores(&moved) {
		if d, exceeded := q.exceededDisk(user, n.q.StoredFootprint(&moved), -deadLetterExcess); exceeded && tenant != "" && k.store != nil {
			return errLimit(n, "disk", fmt.Sprintf("dead letters are %d%% beyond a disk quota (%s: %d bytes)", deadLetterExcess, d.setting(), d.limit))
		}
		return nil
	}
	switch size, quota, limit := n.q.Footprint(m), q.tenantMemory(), q.usage.MemoryLimit; {
	case tenant != "" && used.memory+size-quota > quota/100*deadLetterExcess:
		return errLimit(n, "memory", fmt.Sprintf("dead letters are %d%% beyond the tenant's memory quota (maxMemoryPerTenant: %d bytes)", deadLetterExcess, quota))
	case (q.usage.Memory+size)/percent > limit/100 || (tenant != "" && used.memory+size > limit/8*7):
		return errLimit(n, "memory", fmt.Sprintf("the broker has too little memory left (maxMemory: %d bytes)", limit))
	}
	return nil
}

// asMoved returns a message with the durability that it gets in the queue of n.
func (n *node) asMoved(k *core, m *queue.Message) queue.Message {
	moved := *m
	moved.Durable = m.Durable || k.forcesDurable(n)
	return moved
}
