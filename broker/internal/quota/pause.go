package quota

import "qdrouter/internal/queuelink"

// A subscription stops the publishers of a topic that may not drop messages before it reaches a
// memory limit or a disk quota, as it does before it reaches maxSize. The remaining part of the
// quota is the "reserve". It holds the messages in flight, which are parked because their copies
// would need several times the memory.
const (
	stopReserve   = 20 // a subscription pauses its topic when less than this percentage of a quota is left
	resumeReserve = 30
)

// Smallest returns the lowest memory limit that can apply to a user, in bytes.
func (b *Book) Smallest() int64 { return min(b.Usable(""), b.tenantMemory()) }

// IsShort reports whether a subscription must pause its publishers because, with its usage
// increased by more, it would have less than stopReserve percent of a quota left. If wasShort, its
// previous result, is set, resumeReserve applies instead.
func (b *Book) IsShort(q *QueueAccount, more Usage, wasShort bool) bool {
	reserve := int64(stopReserve)
	if wasShort {
		reserve = resumeReserve
	}
	if _, short := b.exceededDisk(q.User(), more.Disk, reserve); short && q.disk > 0 {
		return true
	}
	return b.exceeded(QueueHeadroom, q.memory, more.Memory, b.Usable(q.User())/100*reserve) != withinLimits
}

// Crowds reports whether a queue, with its usage increased by more, would be near a quota (see
// [Book.IsShort]) and hold more than remains free.
func (b *Book) Crowds(q *QueueAccount, more Usage) bool {
	twice := Usage{Memory: q.memory.charged + 2*more.Memory, Disk: q.disk + 2*more.Disk}
	return b.IsShort(q, more, false) && !b.Fits(q, twice)
}

// Fits reports whether a queue stays within the memory and disk limits of its user, its tenant and
// the broker if a message with the usage m is added.
func (b *Book) Fits(q *QueueAccount, m Usage) bool {
	return b.fitsDisk(q.User(), m.Disk, 0) && b.exceeded(QueueHeadroom, q.memory, m.Memory, 0) == withinLimits
}

// A Publish describes what a message to a topic would add to the subscriptions of one user, so that
// [Book.MayWait] can decide whether it waits for quota or is refused.
type Publish struct {
	Publisher string // the user who sent the message
	Copy      Usage  // the usage of the copy for the subscription that lacks space
	Copies    int64  // the bytes of memory for the copies in all the user's matching subscriptions
	Backlog   bool   // one of the user's matching subscriptions has messages
}

// MayWait reports whether a message should wait for a subscription that has no space to spare for
// it. The message is refused instead if it could wait forever: because its copies alone exceed the
// limit, or because parked messages may be what takes the memory.
func (b *Book) MayWait(q *QueueAccount, p Publish) bool {
	user := q.User()
	usable := b.Usable(user)
	if p.Backlog {
		return p.Copies <= usable && b.Empty().fitsDisk(user, p.Copy.Disk, 0)
	}
	if d, exceeded := b.exceededDisk(user, p.Copy.Disk, 0); exceeded && p.Copy.Disk > 0 { // parked messages take no disk space
		return p.Copy.Disk <= d.limit/100*stopReserve
	}
	switch b.exceeded(QueueHeadroom, q.memory, p.Copy.Memory, 0) {
	case userQuota:
		return user != p.Publisher && p.Copies <= usable/100*stopReserve
	case tenantQuota:
		return queuelink.TenantOf(user) != queuelink.TenantOf(p.Publisher) && p.Copies <= usable/100*stopReserve
	}
	return false
}

// IsNearLimit reports whether a publisher has less than a tenth of its memory left.
func (b *Book) IsNearLimit(a Account) bool {
	return b.exceeded(NoHeadroom, a, 0, b.Usable(a.user)/10) != withinLimits
}

// NearestLimit names the limit for which a subscription has paused its topic.
func (b *Book) NearestLimit(q *QueueAccount) string {
	switch b.exceeded(QueueHeadroom, q.memory, 0, b.Usable(q.User())/100*resumeReserve) {
	case userQuota:
		return "a memory limit (maxMemoryPerUser)"
	case tenantQuota:
		return "a memory limit (maxMemoryPerTenant)"
	case brokerLimit:
		return "a memory limit (maxMemory)"
	}
	if disk, short := b.exceededDisk(q.User(), 0, resumeReserve); short {
		return "a disk quota (" + disk.setting() + ")"
	}
	return "a memory limit or disk quota, for the size of the next message"
}
