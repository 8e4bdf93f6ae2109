package quota

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// deadLetterExcess is how far dead letters may take a tenant beyond a quota, in percent. It could
// otherwise have any amount of short messages grow by long annotations, or of stored messages
// expire into memory.
const deadLetterExcess = 25

// CheckExtraQueue returns an error if one more queue, with the given usage, would take a user's
// tenant too far beyond a quota. It is for a queue that dead letters create or that the tenant
// takes over, which may exceed a quota by deadLetterExcess percent.
func (b *Book) CheckExtraQueue(user string, t Template, more Usage) *amqp.Error {
	for _, bound := range b.queueBounds(user, t) {
		leavesNone := bound.shared > 0 && bound.used >= max(bound.most, bound.shared-bound.shared/16) // too few queues would be left for another tenant to start
		if bound.most > 0 && (bound.used-bound.most >= bound.most/(100/deadLetterExcess) || leavesNone) {
			return refusal("the tenant is beyond its limit of %d queues (%s)", bound.most, bound.setting)
		}
	}
	if tenant, used := b.tenantOf(user); tenant != "" && b.isFarBeyond(used.Memory+more.Memory) {
		return refusal("the tenant has no memory left for that queue (maxMemoryPerTenant or maxMemory)")
	}
	if d, exceeded := b.exceededDisk(user, more.Disk, -deadLetterExcess); exceeded && more.Disk > 0 {
		return refusal("the tenant has no disk quota left for that queue (%s: %d bytes)", d.setting(), d.limit)
	}
	return nil
}

// isFarBeyond reports whether memory, a tenant's usage in bytes, is more than even dead letters may
// cause. The bound for all tenants together is chosen so that one tenant alone leaves another its
// whole default quota.
func (b *Book) isFarBeyond(memory int64) bool {
	quota, limit := b.tenantMemory(), b.limits.Memory
	if memory-quota > quota/100*deadLetterExcess || memory > limit/8*7 {
		return true
	}
	if b.total.Memory <= limit {
		return false
	}
	var sum int64
	for _, u := range b.tenants {
		sum += min(u.Memory, limit/8*7) // a tenant can have more if it has taken over a queue
	}
	return sum-limit > limit/2
}

// CheckDeadLetter returns an error if a tenant's dead letter, with the usage m, would take the
// queue q too far beyond a quota. A stored dead letter counts only against the disk quotas. If the
// queue's user has no tenant, its memory quota may not be exceeded at all.
func (b *Book) CheckDeadLetter(q *QueueAccount, m Usage) *amqp.Error {
	switch tenant, used := b.tenantOf(q.User()); {
	case m.Disk > 0:
		if d, exceeded := b.exceededDisk(q.User(), m.Disk, -deadLetterExcess); exceeded {
			return refusal("dead letters are %d%% beyond a disk quota (%s: %d bytes)", deadLetterExcess, d.setting(), d.limit)
		}
	case tenant == "":
		if !b.Fits(q, m) {
			return refusal("the user who created the queue has no memory left for a tenant's dead letters (maxMemoryPerUser or maxMemory)")
		}
	case b.isFarBeyond(used.Memory + m.Memory):
		return refusal("the tenant has no memory left for dead letters (maxMemoryPerTenant or maxMemory)")
	}
	return nil
}

// CheckScarcity returns an error if n more bytes would bring the memory in use above three quarters
// of the broker's limit, where messages for large queues are refused.
func (b *Book) CheckScarcity(n int64) *amqp.Error {
	if b.total.Memory+n <= b.limits.Memory/4*3 {
		return nil
	}
	return refusal("three quarters of the broker's memory are in use (maxMemory: %d bytes)", b.limits.Memory)
}

// FitsDeadLetter reports whether a subscription's copy of a dead letter fits the quotas, each of
// which it may exceed by deadLetterExcess percent.
func (b *Book) FitsDeadLetter(q *QueueAccount, m Usage) bool {
	excess := b.Usable(q.User()) / 100 * deadLetterExcess
	return b.fitsDisk(q.User(), m.Disk, -deadLetterExcess) && b.exceeded(QueueHeadroom, q.memory, m.Memory, -excess) == withinLimits
}

// SharesQuotaWith reports whether two queues have the same user or tenant.
func (q *QueueAccount) SharesQuotaWith(other *QueueAccount) bool {
	tenant := queuelink.TenantOf(q.User())
	return q.User() == other.User() || (tenant != "" && tenant == queuelink.TenantOf(other.User()))
}

// MayPassDisk reports whether the subscription with the account to may use the n bytes of disk
// space that a dead letter frees in from, an account of the same user or tenant. If they have
// different users and no tenant quota bounds them together, the subscription's user may exceed its
// quota by one whole quota, plus deadLetterExcess.
func (b *Book) MayPassDisk(from, to *QueueAccount, n int64) bool {
	return from.User() == to.User() || b.limits.TenantDisk > 0 || b.fitsDisk(to.User(), n, -100-deadLetterExcess)
}

// FitsUser reports whether a message that moves to the queue q is within the quotas of the queue's
// user. It ignores the tenant's quotas.
func (b *Book) FitsUser(q *QueueAccount, m Usage) bool {
	if d, exceeded := b.exceededDisk(q.User(), m.Disk, 0); exceeded && !d.ofTenant && m.Disk > 0 {
		return false
	}
	return b.exceeded(QueueHeadroom, q.memory, m.Memory, 0) != userQuota
}
