package broker

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// This file applies the quotas to a message that moves from one queue to another.

// admitMove returns why MOVE or REPLAY cannot take a message from n to target, or nil. A move that adds nothing to the usage of the
// queues' common owner is admitted at a quota too.
func (n *node) admitMove(k *core, target *node, m *queue.Message) *amqp.Error {
	target.adoptFrom(k, n)
	if e := target.errMovedAnnotations(m); e != nil {
		return e
	}
	moved := target.asMoved(k, m)
	if n.onDemand != nil && target.onDemand != nil && n.onDemand.user == target.onDemand.user && n.stores(m) == target.stores(&moved) {
		return nil
	}
	return target.admitMessage(k, &moved)
}

// admitDeadLetter returns why target cannot take a dead letter of n, or nil. The message is then lost, so only a tenant that is half as
// much again beyond a quota is refused. It could otherwise have any amount of messages expire from disk into memory, or the reverse.
func (n *node) admitDeadLetter(k *core, target *node, m *queue.Message) *amqp.Error {
	if target.adoptFrom(k, n); target.onDemand == nil {
		return nil
	}
	target.updateCharge(k)
	q, user := &k.quotas, target.onDemand.user
	tenant, used := q.tenantOf(user)
	if tenant == "" {
		return nil
	}
	if moved := target.asMoved(k, m); target.stores(&moved) {
		d, exceeded := q.exceededDisk(user, target.q.StoredFootprint(&moved), -50)
		if !exceeded || k.store == nil || (n.onDemand != nil && n.stores(m)) {
			return nil
		}
		return target.refuseAtDiskQuota(k, d)
	}
	if n.onDemand != nil && !n.stores(m) && m.Size > 4*maxDescription && queuelink.TenantOf(n.onDemand.user) == tenant {
		return nil // it frees almost as much as it takes, although that is not counted yet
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
