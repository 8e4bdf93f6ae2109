// Package budget accounts for the memory of the messages that the router retains, in total and for
// each connection.
package budget

import "sync/atomic"

// A Budget limits the memory of the messages that the router retains: those queued for consumers,
// and those that have arrived only in part. Messages that are forwarded at once are not charged.
//
// Above a quarter of the limit the budget is tight: publishers get no credit towards consumers that
// hold more than their share, and streams are paused sooner. Above three quarters, these publishers
// are not read while the consumer makes progress (see [Account.Admits]), and otherwise their
// messages are refused. The last quarter is reserved for accounts within their share, so that a few
// heavy connections cannot stop the rest. Its second half is closed to a tenant that holds over a
// quarter of the limit, so that many light connections cannot stop the other tenants.
type Budget struct {
	Limit atomic.Int64 // the most bytes that all accounts together may hold
	Used  atomic.Int64 // bytes charged to all accounts

	tenants   tenants
	flights   flights
	leftovers leftovers
}

// An Account is one connection's part of a budget. Memory is charged to the connection that can
// free it, by receiving queued messages or by completing a partial one.
type Account struct {
	Budget *Budget
	Used   atomic.Int64
	tenant *tenant // the totals of the connection's tenant; nil = none
}

// Tight reports whether memory is scarce enough that connections holding more than [Budget.Share]
// bytes should be slowed down.
func (b *Budget) Tight() bool { return b.Used.Load() > b.at(levelTight) }

// HalfFree reports whether half of the budget would be free after n more bytes.
func (b *Budget) HalfFree(n int) bool { return b.Used.Load()+int64(n) <= b.at(levelHalf) }

// Share returns how many bytes an account may hold without being slowed down.
func (b *Budget) Share() int64 { return b.Limit.Load() / 32 }

// Full reports whether little remains except the reserve for accounts within their share.
func (b *Budget) Full() bool { return b.Used.Load() > b.at(levelFull) }

// IsExhausted reports whether less than one [Budget.Share] is free.
func (b *Budget) IsExhausted() bool { return b.Used.Load() > b.Limit.Load()-b.Share() }

// ReclaimThreshold returns how many bytes one of n accounts may hold without making progress. That
// is its share, or half of the mean if many small accounts have exhausted the budget.
func (b *Budget) ReclaimThreshold(n int) int64 {
	if b.IsExhausted() {
		return min(b.Share(), b.Used.Load()/int64(2*max(n, 1)))
	}
	return b.Share()
}

// Charge adds n bytes to the account. A negative n releases them.
func (a *Account) Charge(n int) {
	a.Used.Add(int64(n))
	a.Budget.Used.Add(int64(n))
	if a.tenant != nil {
		a.tenant.used.Add(int64(n))
	}
}

// ChargeKept adds n bytes to the account for a message that is retained until its queue settles it.
// The bytes also count towards the tenant's total of such messages.
func (a *Account) ChargeKept(n int) {
	a.Charge(n)
	if a.tenant != nil {
		a.tenant.kept.Add(int64(n))
	}
}

// MayOwnMore reports whether the router may retain another message whose sender awaits no outcome
// (QUEUE 9.3). The memory of such messages cannot be reclaimed, so the more a tenant retains, the
// more of the budget it must leave free for others.
func (a *Account) MayOwnMore() bool {
	limit, used := a.Budget.Limit.Load(), a.Budget.Used.Load()
	switch {
	case a.tenant != nil && a.tenant.kept.Load() > limit/2:
		return false
	case a.tenant != nil && a.tenant.kept.Load() <= a.Budget.Share():
		return used <= a.Budget.at(levelRefuseLight)
	}
	return used <= a.Budget.at(levelRefuse)
}

// Fits reports whether n more bytes may be charged to the account.
func (a *Account) Fits(n int) bool { return a.FitsPart(a.Used.Load(), n) }

// FitsPart reports whether n more bytes may be charged for a part of the account that now holds
// used bytes. Only that part, not the whole account, is compared with [Budget.Share].
func (a *Account) FitsPart(used int64, n int) bool {
	limit := a.Budget.Limit.Load()
	all := a.Budget.Used.Load() + int64(n)
	if a.tenant != nil && all > a.Budget.at(levelRefuse) && a.tenant.used.Load()+int64(n) > limit/4 {
		return false
	}
	return all <= a.Budget.at(levelReserve) || (all <= limit && used+int64(n) <= a.Budget.Share())
}

// OverShare reports whether the budget is tight and the account holds more than its share.
func (a *Account) OverShare() bool { return a.Budget.Tight() && a.Used.Load() > a.Budget.Share() }

// IncompleteLimit returns how many bytes of ordinary messages that have not arrived whole a
// connection may hold.
func (b *Budget) IncompleteLimit() int64 { return b.Limit.Load() / 8 }

// Exhausted describes the refusal of a message that does not fit.
const Exhausted = "queued messages have reached the router's messageMemory limit"
