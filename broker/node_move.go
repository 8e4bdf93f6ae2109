package broker

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// This file applies the quotas to a message that moves from one queue to another.

// deadLetterOverhead is about how much a message grows as a dead letter, besides its queue's name, in bytes.
const deadLetterOverhead = 320

// deadLetterReserve returns what each message of a tenant's on-demand queue is charged in advance for becoming a dead letter. The quota
// then refuses a send, which the client sees, instead of the dead letter, which would be lost.
func (n *node) deadLetterReserve() int64 {
	d := n.q.Definition
	if (d.DeadLetterAddress == "" && d.ExpiryAddress == "") || queuelink.TenantOf(n.onDemand.user) == "" {
		return 0
	}
	return deadLetterOverhead + int64(len(d.Name))
}

// sharesQuotaWith reports whether a message m of n stays with its user or tenant, and in memory or on disk, as the message moved of target.
func (n *node) sharesQuotaWith(target *node, m, moved *queue.Message) bool {
	if n.onDemand == nil || target.onDemand == nil || n.stores(m) != target.stores(moved) {
		return false
	}
	from, to := n.onDemand.user, target.onDemand.user
	return from == to || (queuelink.TenantOf(from) != "" && queuelink.TenantOf(from) == queuelink.TenantOf(to))
}

// admitMove returns why MOVE or REPLAY cannot take a message from n to target, or nil. A move that adds nothing to the usage of the
// queues' common owner is admitted at a quota too.
func (n *node) admitMove(k *core, target *node, m *queue.Message) *amqp.Error {
	target.adoptFrom(k, n)
	if e := target.errMovedAnnotations(m); e != nil {
		return e
	}
	moved := target.asMoved(k, m)
	if n.sharesQuotaWith(target, m, &moved) {
		return nil
	}
	return target.admitMessage(k, &moved)
}

// admitDeadLetter returns why target cannot take the dead letter m, which had formerSize bytes in n, or nil. The message is then lost, so
// only a tenant that is half as much again beyond a quota is refused. It could otherwise have any amount of messages expire from disk into
// memory, or the reverse.
func (n *node) admitDeadLetter(k *core, target *node, m *queue.Message, formerSize uint32) *amqp.Error {
	if target.adoptFrom(k, n); target.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	target.updateCharge(k)
	q, user := &k.quotas, target.onDemand.user
	tenant, used := q.tenantOf(user)
	moved := target.asMoved(k, m)
	if tenant == "" || (m.Size/2 <= formerSize && n.sharesQuotaWith(target, m, &moved)) { // the original is about to be freed
		return nil
	}
	if target.stores(&moved) {
		if d, exceeded := q.exceededDisk(user, target.q.StoredFootprint(&moved), -50); exceeded && k.store != nil {
			return target.refuseAtDiskQuota(k, d)
		}
		return nil
	}
	most := q.usage.MemoryLimit / 8 * 7
	if quota := q.tenantMemory(); quota < most {
		most = min(most, quota+quota/2)
	}
	if used.memory+target.q.Footprint(m) <= most {
		return nil
	}
	return errLimit(target, "memory", fmt.Sprintf("with dead letters, the tenant may have %d bytes of broker memory (maxMemoryPerTenant or maxMemory)", most))
}

// asMoved returns a message with the durability that it gets in the queue of n.
func (n *node) asMoved(k *core, m *queue.Message) queue.Message {
	moved := *m
	moved.Durable = m.Durable || k.forcesDurable(n)
	return moved
}
