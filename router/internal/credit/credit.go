// Package credit keeps the account of a sender whose link credit the router itself grants
// (RT E44 to E48).
//
// A sender may have a fixed number of messages in flight, which is its window. Each unit of the
// window is in one of three places: unused credit at the sender, a message in flight, or the
// account. A unit enters the account when its message ends, and leaves when the router grants it
// again.
package credit

// An Account holds the link credit that the router owes a sender, and the reasons for not granting
// it yet. The zero value is empty. An Account is not safe for concurrent use.
type Account struct {
	balance int64
	holds   Reasons
}

// Reasons is a set of reasons for holding back a sender's credit.
type Reasons uint8

// Memory only slows a sender down. Each of the other reasons stops its credit altogether.
const (
	NoConsumer Reasons = 1 << iota // the sender's address has no destination
	Memory                         // memory is scarce, so the balance is granted in portions
	Closing                        // the router is about to close the sender's connection
	Stopping                       // the router is stopping, and flushes its messages to their queues
)

// A Window describes a sender's window at one moment, in messages.
type Window struct {
	Size   uint32 // the ordinary size of the window
	Extra  uint32 // the enlargement that a path with a long round trip needs
	Unused uint32 // the link credit that the sender has not used yet
	IsEdge bool   // the sender is a distant edge router, which needs the enlargement as unused credit
}

// Add adds n to the credit that the router owes the sender, for messages that have ended or no
// longer count towards its window.
func (a *Account) Add(n uint32) { a.balance += int64(n) }

// Remove deducts n from the credit that the router owes the sender. The caller grants that credit,
// or uses it to cancel a later Add whose credit the sender has received early.
func (a *Account) Remove(n uint32) { a.balance -= int64(n) }

// ClearBalance empties the account for a new window. The reasons for holding credit back remain.
func (a *Account) ClearBalance() { a.balance = 0 }

// Balance returns the credit that the router owes the sender. It is negative while the sender has
// more than its ordinary window.
func (a *Account) Balance() int64 { return a.balance }

// Pending returns the credit that waits to be granted, which is the balance or else 0.
func (a *Account) Pending() uint32 { return uint32(max(a.balance, 0)) }

// Hold adds reasons for holding credit back.
func (a *Account) Hold(reasons Reasons) { a.holds |= reasons }

// Release removes reasons for holding credit back. It grants nothing by itself.
func (a *Account) Release(reasons Reasons) { a.holds &^= reasons }

// WaitsForMemory reports whether the reason Memory applies.
func (a *Account) WaitsForMemory() bool { return a.holds&Memory != 0 }

// IsWithheld reports whether a reason applies that stops the sender's credit altogether.
func (a *Account) IsWithheld() bool { return a.holds&^Memory != 0 }

// Due returns the credit to grant now that returned units have been added. While the account waits
// for memory, only as much is due as has just returned.
//
// An enlargement lets the balance become negative. Credit cannot be revoked, so an enlargement
// never gives a client more unused credit than its ordinary window.
func (a *Account) Due(w Window, returned uint32) uint32 {
	if a.IsWithheld() {
		return 0
	}
	loan := int64(w.Extra)
	if !w.IsEdge {
		loan = min(loan, int64(w.Size)-int64(w.Unused)-a.balance)
	}
	due := uint32(max(a.balance+max(loan, 0), 0))
	if a.WaitsForMemory() {
		return min(due, returned)
	}
	return due
}
