package broker

import (
	"cmp"
	"fmt"
	"math"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// Limits bound the memory and queues that clients can use.
type Limits struct {
	// Memory bounds, in bytes, open transactions, incomplete messages, links, and the on-demand queues with the messages
	// that they keep in memory. Declared queues count too, but only pause senders. 0 = the default from the broker's [Options].
	Memory int64
	// UserMemory is how much of Memory one user may have; 0 = half.
	UserMemory int64
	// Queues and UserQueues bound the number of on-demand queues, for all users and for one; 0 = no limit. An on-demand
	// queue is a dynamic one, a subscription, or one that a template or a tenant has created.
	Queues, UserQueues int
	// TenantMemory and TenantQueues are UserMemory and UserQueues for all the users of a tenant; 0 = a share of Memory or Queues.
	TenantMemory int64
	TenantQueues int
	// UserDisk and TenantDisk bound, in bytes, the stored messages in the on-demand queues of a user and of a tenant; 0 = no limit.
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
	Memory, MemoryLimit int64 // bytes
	Queues              int   // on-demand queues
	Refusals            uint64
}

// SetLimits changes the limits. Usage above a new limit stays, but cannot grow.
func (b *Broker) SetLimits(l Limits) {
	k := b.lock()
	defer k.unlock()
	l.Dynamic.Name = k.opts.Dynamic.Name
	k.quotas.Limits, k.opts.Dynamic = l, l.Dynamic
	k.updateMemoryLimit()
}

// Usage returns the current usage.
func (b *Broker) Usage() Usage {
	k := b.lock()
	defer k.unlock()
	k.updateMemoryLimit()
	k.classifyQueues()
	u := k.quotas.usage
	u.Memory = k.commonMemory().used
	return u
}

// quotas holds the limits and the usage that counts against them.
type quotas struct {
	Limits
	usage     Usage // the sums over all accounts, parked messages and on-demand queues
	declared  int64 // bytes in the other queues: the sum of node.declaredSize, and the backlogs
	backlogs  sharedBacklogs
	users     map[string]*userUsage // the same sums by user; only users with some usage
	tenants   map[string]*userUsage // the same by queuelink.TenantOf
	templates map[templateShare]int // number of queues
	exempt    map[*node]queue.Seq   // the entries of passToOperator
	usedBy    map[*node]string      // the tenantUser that has updated an operator's queue, or used that of a user outside tenants
	stale     bool                  // the templates or roles have changed; see classifyQueues
	nextLog   int64                 // core.elapsed from which the next refusal is logged

	nextAnnotationLog int64 // the same for dropped annotations
	nextPauseLog      int64 // and for a pause at the common limit
	severalTenants    bool  // two tenants have had some usage at the same time
}

type userUsage struct {
	memory, disk int64
	queues       int
}

func (u userUsage) plus(v userUsage) userUsage {
	return userUsage{u.memory + v.memory, u.disk + v.disk, u.queues + v.queues}
}

// updateMemoryLimit recomputes the limit from the setting or the default. A small limit also shrinks the cache of stored messages.
func (k *core) updateMemoryLimit() {
	limit := k.quotas.Memory
	if limit == 0 && k.opts.DefaultMemory != nil {
		limit = k.opts.DefaultMemory()
	}
	if k.state.Memory > 0 && limit > 0 {
		k.state.Memory = min(k.opts.Memory, limit/2+1)
	}
	k.quotas.usage.MemoryLimit = cmp.Or(limit, k.opts.PeerMemory)
}

// An account is the memory, in bytes, of one client or one queue. A direct connection has one. The router's connection
// carries many clients, so each of its links and each client with transactions has its own.
type account struct {
	user    string // see queuelink.User; "" has no quota
	charged int64  // never negative
}

// charge adds n bytes to the account, and to the usage of its user and the broker. n may be negative. It checks no limit; see
// checkMemory.
func (a *account) charge(k *core, n int64) {
	if n != 0 {
		a.charged += n
		k.quotas.add(a.user, n, 0)
	}
}

// close releases the whole account.
func (a *account) close(k *core) { a.charge(k, -a.charged) }

// closeIfRefused closes the account if *refusal is set. It takes a pointer so that it can be deferred on a named result.
func (a *account) closeIfRefused(k *core, refusal **amqp.Error) {
	if *refusal != nil {
		a.close(k)
	}
}

// assignUser moves an account that has no user yet, with its charges, to the given user.
func (a *account) assignUser(k *core, user string) {
	if a.user == "" && user != "" {
		k.quotas.add("", -a.charged, 0)
		k.quotas.add(user, a.charged, 0)
		a.user = user
	}
}

func (q *quotas) add(user string, memory int64, queues int) {
	q.addUsage(user, userUsage{memory: memory, queues: queues})
}

// addUsage adds to the usage of the broker, the user and its tenant.
func (q *quotas) addUsage(user string, more userUsage) {
	q.usage.Memory += more.memory
	q.usage.Queues += more.queues
	addTo(q.users, user, more)
	addTo(q.tenants, queuelink.TenantOf(user), more)
	q.severalTenants = q.severalTenants || len(q.tenants) > 1
}

func addTo(sums map[string]*userUsage, name string, more userUsage) {
	if name == "" {
		return
	}
	u := sums[name]
	if u == nil {
		u = &userUsage{}
		sums[name] = u
	}
	if *u = u.plus(more); *u == (userUsage{}) {
		delete(sums, name)
	}
}

func (q *quotas) usageOf(user string) userUsage {
	if u := q.users[user]; u != nil {
		return *u
	}
	return userUsage{}
}

// A headroom is how far a request may go beyond the point at which large accounts are refused. It keeps the other clients
// of the same user working, and lets consumers attach and acknowledge when queues have taken all that they may.
type headroom int64

const (
	noHeadroom     headroom = iota // an account with more than 1/32 of the limit, and a new queue
	queueHeadroom                  // a smaller queue
	clientHeadroom                 // a smaller client
)

// checkMemory returns why a client cannot have n more bytes, or nil. It does not charge them.
func (k *core) checkMemory(a *account, n int64) *amqp.Error {
	return k.checkMemoryWith(clientHeadroom, a, n)
}

// checkMemoryWith is checkMemory for an account that has the given headroom while it is small. Each step of headroom adds 1/8 to
// the quotas of the user and its tenant, and 1/16 of the limit to the 3/4 that large accounts may fill. The last 1/8 is for users that
// use little, unless their tenant uses much.
func (k *core) checkMemoryWith(h headroom, a *account, n int64) *amqp.Error {
	q := &k.quotas
	switch limit := q.usage.MemoryLimit; q.exceeded(h, a, n, 0) {
	case userQuota:
		return k.refuseAtLimit(a.user, "the user's quota of broker memory is used up (maxMemoryPerUser: %d bytes); "+
			"end transactions, close links, consume from dynamic and template queues, or send smaller messages", cmp.Or(q.UserMemory, limit/2))
	case tenantQuota:
		return k.refuseAtLimit(a.user, "the tenant's quota of broker memory is used up (maxMemoryPerTenant: %d bytes); "+
			"end transactions, close links, consume from the tenant's queues, or send smaller messages", q.tenantMemory())
	case brokerLimit:
		return k.refuseAtLimit(a.user, "the broker has no memory left for this request (maxMemory: %d bytes); try again later", limit)
	}
	return nil
}

// A memoryLimit names the limit that a request exceeds.
type memoryLimit uint8

const (
	withinLimits memoryLimit = iota
	userQuota
	tenantQuota
	brokerLimit
)

// exceeded decides checkMemoryWith, with the limits lowered by reserve bytes. It counts no refusal.
func (q *quotas) exceeded(h headroom, a *account, n, reserve int64) memoryLimit {
	limit, used := q.usage.MemoryLimit, max(q.usageOf(a.user).memory, a.charged)+n
	if a.charged+n > limit/32 {
		h = noHeadroom
	}
	if quota := cmp.Or(q.UserMemory, limit/2); a.user != "" && used+reserve-quota/8*int64(h) > quota {
		return userQuota
	}
	tenant, shared := q.tenantOf(a.user)
	if quota := q.tenantMemory(); tenant != "" && max(shared.memory+n, used)+reserve-quota/8*int64(h) > quota {
		return tenantQuota
	}
	most := limit / 16 * (12 + int64(h))
	if used <= limit/32 && shared.memory+n <= limit/8 {
		most = max(most+limit/16*2, limit/32*29) // others may have filled seven eighths, and it needs a queue to start
	}
	if q.usage.Memory+n+reserve > most {
		return brokerLimit
	}
	return withinLimits
}

// refuseAtLimit counts a refusal and returns its error. The log gets one refusal a minute.
func (k *core) refuseAtLimit(user, format string, args ...any) *amqp.Error {
	q := &k.quotas
	e := &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded, Description: fmt.Sprintf(format, args...)}
	q.usage.Refusals++
	if k.elapsed >= q.nextLog {
		q.nextLog = k.elapsed + 60_000
		k.opts.Logf("refused a request for %s: %s (%d refusals so far)", cmp.Or(user, "a client"), e.Description, q.usage.Refusals)
	}
	return e
}

// linkOverhead is the memory that a link takes besides its names and its selector, in bytes.
const linkOverhead = 1024

// chargeLink charges the memory of a new link to record, or returns why the link is refused. For a direct client or a waypoint it
// charges only its default outcome and the selector in f, which may be nil. chargeLinks covers the rest for a direct client.
func (c *conn) chargeLink(k *core, record *account, a *amqp.Attach, f *filter) *amqp.Error {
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
	record.charge(k, int64(size))
	return nil
}
