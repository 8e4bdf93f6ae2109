package router

import "sync/atomic"

// A Budget limits the memory of the messages that the router retains: those queued for consumers, and those that have arrived only
// in part. Messages that are forwarded at once are not charged.
//
// Above a quarter of the limit the budget is tight: publishers get no credit towards consumers that hold more than their share, and
// streams are paused sooner. Above three quarters, messages that would have to be queued are refused. The last quarter is reserved
// for accounts within their share, so that a few heavy connections cannot stop the rest.
type budget struct {
	limit atomic.Int64 // bytes
	kept  atomic.Int64 // bytes charged to all accounts
}

// An Account is one connection's part of a budget. Memory is charged to the connection that can free it, by receiving queued
// messages or by completing a partial one.
type account struct {
	budget *budget
	kept   atomic.Int64
}

// Tight reports whether accounts above their share should be slowed down.
func (b *budget) tight() bool { return b.kept.Load() > b.limit.Load()/4 }

// Share returns how many bytes an account may hold without being slowed down.
func (b *budget) share() int64 { return b.limit.Load() / 32 }

// Full reports whether little remains except the reserve for accounts within their share.
func (b *budget) full() bool { return b.kept.Load() > b.limit.Load()/16*11 }

// ReclaimThreshold returns how many bytes one of n accounts may hold without making progress. That is its share, or half of the
// mean if many small accounts have exhausted the budget.
func (b *budget) much(n int) int64 {
	if kept := b.kept.Load(); kept > b.limit.Load()-b.share() {
		return min(b.share(), kept/int64(2*max(n, 1)))
	}
	return b.share()
}

// Charge adds n bytes to the account. A negative n releases them.
func (a *account) keep(n int) {
	a.kept.Add(int64(n))
	a.budget.kept.Add(int64(n))
}

// Fits reports whether n more bytes may be charged to the account.
func (a *account) takes(n int) bool {
	limit := a.budget.limit.Load()
	all := a.budget.kept.Load() + int64(n)
	return all <= limit/4*3 || (all <= limit && a.kept.Load()+int64(n) <= a.budget.share())
}

// OverShare reports whether the budget is tight and the account holds more than its share.
func (a *account) holdsMuch() bool { return a.budget.tight() && a.kept.Load() > a.budget.share() }
