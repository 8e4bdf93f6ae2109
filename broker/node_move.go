package broker

import (
	"cmp"
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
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
// tenant is admitted at that one's quota too. space is that of the tenant who asks, or "".
func (n *node) admitMove(k *core, target *node, m *queue.Message, space string) *amqp.Error {
	if space != "" && target.lacksTenant(k) {
		target.adopt(k, tenantUser(space))
	}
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

// deadLetterExcess is how far dead letters may take a tenant beyond a quota, in percent. It could otherwise have any amount of short
// messages grow by long annotations, or of stored messages expire into memory.
const deadLetterExcess = 25

// admitDeadLetterQueue returns why the queue that a template is about to create for a dead letter of n must not exist, or nil. A tenant
// could otherwise create any number of them.
func (n *node) admitDeadLetterQueue(k *core, name address.Name) *amqp.Error {
	if k.lookup(name) != nil {
		return nil
	}
	k.classifyQueues()
	t, _ := k.templates.Match(name.String())
	return k.quotas.errExtraQueue(n.tenantUserFor(k, name.String()), t, userUsage{memory: emptyQueueSize(name.String())})
}

// errExtraQueue returns an error if one more queue, with the given usage, would take a user's tenant too far beyond a quota. t is the
// queue's template, or nil.
func (q *quotas) errExtraQueue(user string, t *Template, more userUsage) *amqp.Error {
	refusal := func(format string, args ...any) *amqp.Error {
		return &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(format, args...)}
	}
	for _, b := range q.queueBounds(user, t) {
		leavesNone := b.shared > 0 && b.used >= max(b.most, b.shared-b.shared/16) // for another tenant to start
		if b.most > 0 && (b.used-b.most >= b.most/(100/deadLetterExcess) || leavesNone) {
			return refusal("the tenant is beyond its limit of %d queues (%s)", b.most, b.setting)
		}
	}
	if tenant, used := q.tenantOf(user); tenant != "" && q.isFarBeyond(used.memory+more.memory) {
		return refusal("the tenant has no memory left for that queue (maxMemoryPerTenant or maxMemory)")
	}
	if d, exceeded := q.exceededDisk(user, more.disk, -deadLetterExcess); exceeded && more.disk > 0 {
		return refusal("the tenant has no disk quota left for that queue (%s: %d bytes)", d.setting(), d.limit)
	}
	return nil
}

// isFarBeyond reports whether dead letters may not take a tenant to that much memory. The bound for all tenants together is such that one
// alone leaves another its whole default quota.
func (q *quotas) isFarBeyond(memory int64) bool {
	quota, limit := q.tenantMemory(), q.usage.MemoryLimit
	if memory-quota > quota/100*deadLetterExcess || memory > limit/8*7 {
		return true
	}
	if q.usage.Memory <= limit {
		return false
	}
	var sum int64
	for _, u := range q.tenants {
		sum += min(u.memory, limit/8*7) // it may have more from a queue that has passed to it
	}
	return sum-limit > limit/2
}

// admitDeadLetter returns why target cannot take the dead letter m from n, or nil. The message is then lost, so one that adds little to
// its tenant's usage is always admitted. Near a limit, m is replaced by the original message to keep it that way.
func (n *node) admitDeadLetter(k *core, target *node, m *queue.Message, original queue.Message) *amqp.Error {
	if target.adoptFrom(k, n); target.onDemand == nil {
		return nil
	}
	n.updateCharge(k)
	target.updateCharge(k)
	if queuelink.TenantOf(target.onDemand.user) == "" && !n.sharesQuotaWith(k, target, m) && target.errExcess(k, n, m) != nil {
		// Another tenant may have filled that user's quota. If the takeover fails too, errExcess refuses the message below.
		_ = target.takeOver(k, n.tenantUserFor(k, target.q.Definition.Name))
	}
	if len(payload.Annotations(m.Payload)) > int(m.Size/8) {
		if e := cmp.Or(target.errExcess(k, n, m), target.errScarceMemory(k, m)); e != nil {
			n.countUnannotated(k, e)
			*m = original
			payload.UnmarkDeadLetter(m)
		}
	}
	if n.sharesQuotaWith(k, target, m) {
		return nil
	}
	return target.errExcess(k, n, m)
}

// errExcess returns an error if a dead letter from source would take the tenant of the on-demand queue n too far beyond a quota. If a tenant
// has chosen the queue of a user outside tenants, that user's quotas apply. Any other is the operator's choice, and its maxSize bounds it.
func (n *node) errExcess(k *core, source *node, m *queue.Message) *amqp.Error {
	q, user, moved := &k.quotas, n.onDemand.user, n.asMoved(k, m)
	switch tenant, used := q.tenantOf(user); {
	case tenant == "" && source.tenantUserFor(k, n.q.Definition.Name) == "":
	case n.stores(&moved):
		if d, exceeded := q.exceededDisk(user, n.q.StoredFootprint(&moved), -deadLetterExcess); exceeded && k.store != nil {
			return errLimit(n, "disk", fmt.Sprintf("dead letters are %d%% beyond a disk quota (%s: %d bytes)", deadLetterExcess, d.setting(), d.limit))
		}
	case tenant == "":
		if q.exceeded(queueHeadroom, &n.onDemand.account, n.q.Footprint(m), 0) != withinLimits {
			return errLimit(n, "memory", "the user who created the queue has no memory left for a tenant's dead letters (maxMemoryPerUser or maxMemory)")
		}
	case q.isFarBeyond(used.memory + n.q.Footprint(m)):
		return errLimit(n, "memory", "the tenant has no memory left for dead letters (maxMemoryPerTenant or maxMemory)")
	}
	return nil
}

// errScarceMemory returns an error if a message would be in the memory of n while large queues are refused for maxMemory.
func (n *node) errScarceMemory(k *core, m *queue.Message) *amqp.Error {
	u := &k.quotas.usage
	if moved := n.asMoved(k, m); n.stores(&moved) || u.Memory+n.q.Footprint(m) <= u.MemoryLimit/4*3 {
		return nil
	}
	return errLimit(n, "memory", fmt.Sprintf("three quarters of the broker's memory are in use (maxMemory: %d bytes)", u.MemoryLimit))
}

// asMoved returns a message with the durability that it gets in the queue of n.
func (n *node) asMoved(k *core, m *queue.Message) queue.Message {
	moved := *m
	moved.Durable = m.Durable || k.forcesDurable(n)
	return moved
}
