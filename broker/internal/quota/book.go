package quota

import (
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	"qdrouter/internal/queuelink"
)

// Limits are the memory and disk quotas, in bytes, and the limits on the number of queues, for the
// broker, each user and each tenant. They are those of broker.Limits, with the default for Memory
// applied.
type Limits struct {
	Memory, UserMemory, TenantMemory int64
	UserDisk, TenantDisk             int64
	Queues, UserQueues, TenantQueues int
}

// Usage is an amount of the resources that quotas limit. The usage of a message has Disk 0 unless
// the message is stored.
type Usage struct {
	Memory, Disk int64 // bytes
	Queues       int
}

func (u Usage) plus(v Usage) Usage {
	return Usage{u.Memory + v.Memory, u.Disk + v.Disk, u.Queues + v.Queues}
}

// Negated returns the usage that undoes u.
func (u Usage) Negated() Usage { return Usage{-u.Memory, -u.Disk, -u.Queues} }

// A Book holds a broker's limits and the usage that counts against them. The zero value has no
// usage, and needs [Book.SetLimits].
type Book struct {
	limits         Limits
	total          Usage
	users          sums
	tenants        sums                  // each tenant's usage, by queuelink.TenantOf
	templates      map[templateShare]int // the number of queues of each template, for each tenant and in total
	severalTenants bool                  // two tenants have had some usage at the same time

	// declared is the bytes of memory in the operator's queues, which total does not include: all
	// Shares, and the largest Backlog of each group of subscriptions that share payloads.
	declared int64
	backlogs sharedBacklogs
}

// sums maps the name of a user or tenant to its total usage. Names without usage are removed.
type sums map[string]*Usage

func (s sums) of(name string) Usage {
	if u := s[name]; u != nil {
		return *u
	}
	return Usage{}
}

func (s *sums) add(name string, more Usage) {
	if name == "" {
		return
	}
	u := (*s)[name]
	if u == nil {
		if *s == nil {
			*s = sums{}
		}
		u = &Usage{}
		(*s)[name] = u
	}
	*u = u.plus(more)
	if *u == (Usage{}) {
		delete(*s, name)
	}
}

// SetLimits changes the limits. Usage above a new limit stays.
func (b *Book) SetLimits(l Limits) { b.limits = l }

// Total returns the usage of all users.
func (b *Book) Total() Usage { return b.total }

// All yields the users and tenants that have some usage, under their names in the log.
func (b *Book) All() iter.Seq2[string, Usage] {
	return func(yield func(string, Usage) bool) {
		for user, u := range b.users {
			if !yield(user, *u) {
				return
			}
		}
		for tenant, u := range b.tenants {
			if !yield("tenant "+tenant, *u) {
				return
			}
		}
	}
}

// Add adds usage that has no account to the user, its tenant and the broker. The caller must undo
// it.
func (b *Book) Add(user string, more Usage) {
	b.total = b.total.plus(more)
	b.users.add(user, more)
	b.tenants.add(queuelink.TenantOf(user), more)
	b.severalTenants = b.severalTenants || len(b.tenants) > 1
}

// tenantOf returns the tenant of a user, or "", and what that tenant uses.
func (b *Book) tenantOf(user string) (string, Usage) {
	tenant := queuelink.TenantOf(user)
	return tenant, b.tenants.of(tenant)
}

// An Account is the memory, in bytes, of one client. A direct connection has one. The router's
// connection carries many clients, so each of its links and each client with transactions has its
// own. The zero value has no user yet.
type Account struct {
	user    string
	charged int64 // bytes of memory in use; never negative
}

// NewAccount returns an empty account of a user; see queuelink.User. The user "" has no quota.
func NewAccount(user string) Account { return Account{user: user} }

// User returns the user whose quotas the account uses.
func (a Account) User() string { return a.user }

// Charged returns the bytes in the account.
func (a Account) Charged() int64 { return a.charged }

// Charge adds n bytes to an account. n may be negative. It checks no limit; see [Book.CheckMemory].
func (b *Book) Charge(a *Account, n int64) {
	if n != 0 {
		a.charged += n
		b.Add(a.user, Usage{Memory: n})
	}
}

// Close refunds all the memory in an account to its user, its tenant and the broker.
func (b *Book) Close(a *Account) { b.Charge(a, -a.charged) }

// AssignUser moves an account that has no user yet, with its charges, to the given user.
func (b *Book) AssignUser(a *Account, user string) {
	if a.user == "" && user != "" {
		b.Add("", Usage{Memory: -a.charged})
		b.Add(user, Usage{Memory: a.charged})
		a.user = user
	}
}

// PartOf returns a temporary account, for checks only. size is a number of bytes that several users
// have been charged together, and the account holds the most of it that can belong to user.
func (b *Book) PartOf(user string, size int64) Account {
	if user != "" {
		size = min(size, b.users.of(user).Memory)
	}
	return Account{user, size}
}

// A QueueAccount is the usage of a queue that a client has created.
type QueueAccount struct {
	memory Account
	disk   int64
}

// User returns the user who is charged for the queue.
func (q *QueueAccount) User() string { return q.memory.user }

// Memory returns a copy of the account of the queue's memory, for checks.
func (q *QueueAccount) Memory() Account { return q.memory }

// Usage returns what the queue is charged.
func (q *QueueAccount) Usage() Usage { return Usage{q.memory.charged, q.disk, 1} }

// OpenQueue counts one more queue for a user, and returns its account. It checks no limit; see
// [Book.CheckQueue].
func (b *Book) OpenQueue(user string) QueueAccount {
	b.Add(user, Usage{Queues: 1})
	return QueueAccount{memory: NewAccount(user)}
}

// ResizeQueue sets the total bytes of memory and disk space that a queue is charged.
func (b *Book) ResizeQueue(q *QueueAccount, memory, disk int64) {
	b.Charge(&q.memory, memory-q.memory.charged)
	if disk != q.disk {
		b.Add(q.User(), Usage{Disk: disk - q.disk})
		q.disk = disk
	}
}

// CloseQueue undoes [Book.OpenQueue], and releases the queue's charges.
func (b *Book) CloseQueue(q *QueueAccount) {
	b.ResizeQueue(q, 0, 0)
	b.Add(q.User(), Usage{Queues: -1})
}

// A templateShare names the queues of a template that one tenant has, or with the tenant "" all of
// them.
type templateShare struct{ prefix, tenant string }

// CountInTemplate adds delta queues of a user to those of the template with that prefix.
func (b *Book) CountInTemplate(prefix, user string, delta int) {
	if b.templates == nil {
		b.templates = map[templateShare]int{}
	}
	for _, tenant := range slices.Compact([]string{"", queuelink.TenantOf(user)}) {
		key := templateShare{prefix, tenant}
		b.templates[key] += delta
		if b.templates[key] == 0 {
			delete(b.templates, key)
		}
	}
}

// ForgetTemplates resets the queue counts of all templates, so that the caller can count them again
// after the templates have changed.
func (b *Book) ForgetTemplates() { clear(b.templates) }

// Verify returns an error for each sum in b that differs from recount, a new Book to which the
// caller has added all present usage. shares are the Shares of all queues.
func (b *Book) Verify(recount *Book, shares []Share) error {
	var broken []error
	require := func(holds bool, format string, args ...any) {
		if !holds {
			broken = append(broken, fmt.Errorf(format, args...))
		}
	}
	for user, u := range recount.users {
		require(b.users.of(user) == *u, "the user %q is charged %+v and has %+v", user, b.users.of(user), *u)
	}
	for user, u := range b.users {
		require(recount.users[user] != nil, "the user %q is charged %+v and has nothing", user, *u)
	}
	require(maps.EqualFunc(b.tenants, recount.tenants, func(x, y *Usage) bool { return *x == *y }), "the tenants' usage is not the sum of their users'")
	require(b.total.Memory == recount.total.Memory, "the broker counts %d bytes of memory, and its accounts %d", b.total.Memory, recount.total.Memory)
	require(b.total.Queues == recount.total.Queues, "the broker counts %d on-demand queues and has %d", b.total.Queues, recount.total.Queues)
	require(maps.Equal(b.templates, recount.templates), "the templates count the queues %v and have %v", b.templates, recount.templates)
	var declared int64
	for _, s := range shares {
		declared += s.size
	}
	for _, g := range b.backlogs {
		declared += g.largest()
	}
	require(b.declared == declared, "the broker counts %d bytes in declared queues, and those queues %d", b.declared, declared)
	return errors.Join(broken...)
}
