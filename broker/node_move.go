package broker

import (
	"fmt"
	"math"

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

// How far dead letters may take a tenant beyond a quota, in percent. It could otherwise have any amount of short messages grow by long
// annotations, or of stored messages expire into memory.
const (
	annotatedExcess = 25
	keptExcess      = 50
)

// admitDeadLetter returns why target cannot take the dead letter m from n, or nil. The message is then lost, so one that adds little to
// its tenant's usage is always admitted. Near a limit, m is replaced by the original message to keep it that way.
func (n *node) admitDeadLetter(k *core, target *node, m *queue.Message, original queue.Message) *amqp.Error {
	if target.adoptFrom(k, n); target.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	target.updateCharge(k)
	tenant, used := k.quotas.tenantOf(target.onDemand.user)
	limit := k.quotas.usage.MemoryLimit
	if s, _ := amqp.WalkMessage(m.Payload, amqp.DepthProperties, true); len(s.MessageAnnotations.Value(m.Payload)) > int(m.Size/8) {
		if e := target.errExcess(k, m, annotatedExcess, limit/4*3); e != nil {
			n.countUnannotated(k, e)
			*m = original
			unmarkDeadLetter(m)
		}
	}
	switch {
	case tenant == "" || n.sharesQuotaWith(k, target, m): // the original is about to be freed
		return nil
	case used.memory <= limit/8: // other tenants have taken the broker's memory, if any
		return target.errExcess(k, m, keptExcess, math.MaxInt64)
	}
	return target.errExcess(k, m, keptExcess, limit/8*7)
}

// errExcess returns an error if a message for the on-demand queue n would take the broker's memory beyond most bytes, or a tenant more than
// the given percentage beyond a quota.
func (n *node) errExcess(k *core, m *queue.Message, percent, most int64) *amqp.Error {
	q, user, moved := &k.quotas, n.onDemand.user, n.asMoved(k, m)
	tenant, used := q.tenantOf(user)
	if n.stores(&moved) {
		if d, exceeded := q.exceededDisk(user, n.q.StoredFootprint(&moved), -percent); exceeded && tenant != "" && k.store != nil {
			return errLimit(n, "disk", fmt.Sprintf("dead letters are %d%% beyond a disk quota (%s: %d bytes)", percent, d.setting(), d.limit))
		}
		return nil
	}
	switch size, quota := n.q.Footprint(m), q.tenantMemory(); {
	case q.usage.Memory+size > most:
		return errLimit(n, "memory", fmt.Sprintf("the broker has little memory left (maxMemory: %d bytes)", q.usage.MemoryLimit))
	case tenant != "" && used.memory+size-quota > quota/100*percent:
		return errLimit(n, "memory", fmt.Sprintf("dead letters are %d%% beyond the tenant's memory quota (maxMemoryPerTenant: %d bytes)", percent, quota))
	}
	return nil
}

// asMoved returns a message with the durability that it gets in the queue of n.
func (n *node) asMoved(k *core, m *queue.Message) queue.Message {
	moved := *m
	moved.Durable = m.Durable || k.forcesDurable(n)
	return moved
}
