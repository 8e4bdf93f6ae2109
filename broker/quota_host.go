package broker

import (
	"cmp"
	"maps"
	"math"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
)

// Limits bound the memory and queues that clients can use.
type Limits struct {
	// Memory bounds, in bytes, open transactions, incomplete messages, links, and the on-demand
	// queues with the messages that they keep in memory. Declared queues count too, but only pause
	// senders. 0 = the default from the broker's [Options].
	Memory int64
	// UserMemory is how much of Memory one user may have; 0 = half.
	UserMemory int64
	// Queues and UserQueues bound the number of on-demand queues, for all users and for one; 0 = no
	// limit. An on-demand queue is a dynamic one, a subscription, or one that a template or a
	// tenant has created.
	Queues, UserQueues int
	// TenantMemory and TenantQueues are UserMemory and UserQueues for all the users of a tenant; 0
	// = a share of Memory or Queues.
	TenantMemory int64
	TenantQueues int
	// UserDisk and TenantDisk bound, in bytes, the stored messages in the on-demand queues of a
	// user and of a tenant; 0 = no limit.
	UserDisk, TenantDisk int64
	// DeliveryDelay is how long a sender may delay a message, in milliseconds; 0 = no limit.
	DeliveryDelay int64
	// Dynamic replaces [Options.Dynamic], except for its Name.
	Dynamic queue.Definition
}

// initialLimits apply until [Broker.SetLimits] is called. They have no quotas for users.
var initialLimits = Limits{UserMemory: math.MaxInt64, Queues: 100_000}

// Usage is how much of its [Limits] a broker uses.
type Usage struct {
	Memory, MemoryLimit int64 // the bytes of memory in use, and their limit
	Queues              int   // on-demand queues
	Refusals            uint64
}

// SetLimits changes the limits. Usage above a new limit stays, but cannot grow.
func (b *Broker) SetLimits(l Limits) {
	k := b.lock()
	defer k.unlock()
	l.Dynamic.Name = k.opts.Dynamic.Name
	k.quotas.limits, k.opts.Dynamic = l, l.Dynamic
	k.updateMemoryLimit()
}

// Usage returns the current usage.
func (b *Broker) Usage() Usage {
	k := b.lock()
	defer k.unlock()
	k.updateMemoryLimit()
	k.classifyQueues()
	c := k.commonMemory()
	return Usage{Memory: c.Used(), MemoryLimit: c.Limit(), Queues: k.quotas.Total().Queues, Refusals: k.quotas.refusals}
}

// quotas is the part of core that enforces Limits. The embedded Book tracks usage and checks it
// against the limits. The files quota_*.go determine which user is charged for what.
type quotas struct {
	quota.Book
	limits   Limits // as passed to SetLimits, without defaults applied
	refusals uint64

	// exempt holds the queues that count against no quota because the operator has defined them,
	// each with the sequence number of the stored entry that says so; see ownersName.
	exempt map[*node]queue.Seq
	// usedBy connects a queue with a tenant that is not charged for it. The value is the tenantUser
	// of the tenant that has updated an operator's queue, or has used the queue of a user without a
	// tenant.
	usedBy map[*node]string
	stale  bool // templates or roles have changed, so classifyQueues must recount the queues

	nextLog           int64 // core.elapsed from which the next refusal is logged
	nextAnnotationLog int64 // core.elapsed from which dropped annotations are logged again
	nextPauseLog      int64 // core.elapsed from which a pause at maxMemory is logged again
}

// updateMemoryLimit recomputes the limit from the setting or the default. A small limit also
// shrinks the cache of stored messages.
func (k *core) updateMemoryLimit() {
	l := &k.quotas.limits
	limit := l.Memory
	if limit == 0 && k.opts.DefaultMemory != nil {
		limit = k.opts.DefaultMemory()
	}
	if k.state.Memory > 0 && limit > 0 {
		k.state.Memory = min(k.opts.Memory, limit/2+1)
	}
	k.quotas.SetLimits(quota.Limits{
		Memory: cmp.Or(limit, k.opts.PeerMemory), UserMemory: l.UserMemory, TenantMemory: l.TenantMemory,
		UserDisk: l.UserDisk, TenantDisk: l.TenantDisk,
		Queues: l.Queues, UserQueues: l.UserQueues, TenantQueues: l.TenantQueues,
	})
}

func (k *core) commonMemory() quota.Common { return k.quotas.Common(len(k.nodes)) }

// closeIfRefused closes the account if *refusal is set. It takes a pointer so that it can be
// deferred on a named result.
func (q *quotas) closeIfRefused(a *quota.Account, refusal **amqp.Error) {
	if *refusal != nil {
		q.Close(a)
	}
}

// checkMemory returns why a client cannot have n more bytes, or nil. It does not charge them.
func (k *core) checkMemory(a *quota.Account, n int64) *amqp.Error {
	return k.checkMemoryWith(quota.ClientHeadroom, *a, n)
}

// checkMemoryWith returns why an account cannot have n more bytes, or nil, and counts a refusal. h
// says how far the account may go into the memory reserved for small accounts.
func (k *core) checkMemoryWith(h quota.Headroom, a quota.Account, n int64) *amqp.Error {
	return k.countRefusal(a.User(), k.quotas.CheckMemory(h, a, n))
}

// markIfBeyondQuota marks the refusal e as permanent if a message with the usage m would exceed a
// quota of the user even when nothing else is charged.
func (k *core) markIfBeyondQuota(e *amqp.Error, h quota.Headroom, user string, m quota.Usage) *amqp.Error {
	return quota.MarkTooLarge(e, k.quotas.Empty().Exceeds(h, user, m))
}

// countRefusal counts the quota refusal e, unless it is nil, and returns e. It logs at most one
// refusal a minute.
func (k *core) countRefusal(user string, e *amqp.Error) *amqp.Error {
	if e == nil {
		return nil
	}
	q := &k.quotas
	q.refusals++
	if k.elapsed >= q.nextLog {
		q.nextLog = k.elapsed + 60_000
		k.logIncident(nil, problem.Quota, problem.Info, "refused a request for %s: %s (%d refusals so far)", cmp.Or(user, "a client"), e.Description, q.refusals)
	}
	return e
}

// linkOverhead is the memory that a link takes besides its names and its selector, in bytes.
const linkOverhead = 1024

// chargeLink charges the memory of a new link to record, or returns why the link is refused. For a
// direct client, or the router's own link for message-routed traffic, it charges only its default
// outcome and the selector in f, which may be nil. chargeLinks covers the rest for a direct client.
func (c *conn) chargeLink(k *core, record *quota.Account, a *amqp.Attach, f *filter) *amqp.Error {
	size := 0
	if c.uplink && !c.isWaypoint(a) {
		size = linkOverhead + len(a.Name)
	}
	if s := a.Source; a.Role == amqp.RoleReceiver && s != nil && len(s.DefaultOutcome) > linkOverhead/8 {
		size += len(s.DefaultOutcome)
	}
	if f != nil {
		size += f.selector.Size()
	}
	if size == 0 {
		return nil
	}
	if e := k.checkMemory(record, int64(size)); e != nil {
		return e
	}
	k.quotas.Charge(record, int64(size))
	return nil
}

// A QuotaUsage is what one user or tenant uses of its quotas.
type QuotaUsage struct {
	Name         string // the user or tenant, as the log names it
	Memory, Disk int64  // bytes in use
	Queues       int
}

// maxListedQuotas is how many users and tenants [Broker.QuotaUsage] lists for each of the three
// quotas.
const maxListedQuotas = 20

// QuotaUsage returns the users and tenants that use the most memory, disk space or queues, sorted
// by name.
func (b *Broker) QuotaUsage() []QuotaUsage {
	k := b.lock()
	k.classifyQueues()
	var all []QuotaUsage
	for name, u := range k.quotas.All() {
		all = append(all, QuotaUsage{name, u.Memory, u.Disk, u.Queues})
	}
	k.unlock()
	listed := map[QuotaUsage]bool{}
	for _, amount := range []func(QuotaUsage) int64{
		func(u QuotaUsage) int64 { return u.Memory }, func(u QuotaUsage) int64 { return u.Disk }, func(u QuotaUsage) int64 { return int64(u.Queues) },
	} {
		slices.SortFunc(all, func(a, b QuotaUsage) int {
			return cmp.Or(cmp.Compare(amount(b), amount(a)), cmp.Compare(a.Name, b.Name))
		})
		for _, u := range all[:min(len(all), maxListedQuotas)] {
			listed[u] = true
		}
	}
	return slices.SortedFunc(maps.Keys(listed), func(a, b QuotaUsage) int { return cmp.Compare(a.Name, b.Name) })
}
