// Package ratelimit limits the rates of a user's messages, bytes, connections and attaches at one
// router (SEC 9). It slows the user down and drops nothing.
//
// The size of a message is not known when its credit is granted, and credit may never be used. So a
// user pays afterwards: a link gets its share of credit, and its messages are charged to the user's
// [Account] as they arrive. The account pays off the charges at the configured rate, and the link
// gets more credit when everything up to its last message is paid for. Busy links are therefore
// served in rotation, and an idle link costs nothing.
package ratelimit

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// A Kind is one of the quantities whose rate is limited for each user: messages, bytes, connections
// or attaches.
type Kind uint8

// The kinds.
const (
	Messages Kind = iota
	Bytes
	Connections
	Attaches
	Kinds // the number of kinds
)

// String returns the name of the group setting.
func (k Kind) String() string {
	return [...]string{"maxMessagesPerSecond", "maxBytesPerSecond", "maxConnectionsPerSecond", "maxAttachesPerSecond"}[k]
}

// Limits are the rates that a user group allows each user.
type Limits struct {
	Group     string       // names the group and its vhost
	PerSecond [Kinds]int64 // the allowed rate of each Kind; 0 = no limit
}

// Describe names a limit, its value and its group.
func (l *Limits) Describe(k Kind) string {
	return fmt.Sprintf("%v %d of %s", k, l.PerSecond[k], l.Group)
}

// sendingRates are the limits on Messages and Bytes.
type sendingRates [2]int64

const (
	// burst bounds an idle user's savings: the user accumulates at most this time's worth of each
	// rate.
	burst = time.Second
	// recheckInterval is the longest single wait, after which a changed limit or a closing
	// connection is noticed.
	recheckInterval = 250 * time.Millisecond
	// slowedFor is how long after a wait a user or link still counts as slowed.
	slowedFor = 2 * time.Second
	// maxConnectionDelay is the wait above which a connection is refused. Clients time out soon
	// after.
	maxConnectionDelay = 3 * time.Second
)

// Delays count, by kind, how often users had to wait.
type Delays [Kinds]atomic.Int64

// A ticket is a position in a user's queue for the limits: the account's usage totals at the time
// of a charge. The link or attach that holds the ticket may continue once Account.paid has reached
// these totals.
type ticket [Kinds]float64

func (t *ticket) include(other ticket) {
	for k := range t {
		t[k] = max(t[k], other[k])
	}
}

// An Account holds one user's usage, on all its connections. It is safe for concurrent use.
type Account struct {
	limits  atomic.Pointer[Limits]
	senders atomic.Int64 // the number of the user's limited links, which share its unused allowance

	mu         sync.Mutex
	delays     *Delays
	used, paid ticket    // running totals of usage and of allowance; paid grows at the configured rates
	at         time.Time // when the allowance in paid was last updated
	slowedAt   [Kinds]time.Time
	loansDue   ticket // the usage that the rates must cover before lendFirstAnswer lends credit again
}

// NewAccount returns the account of a user who has been idle.
func NewAccount(l *Limits, d *Delays) *Account {
	a := &Account{delays: d}
	a.limits.Store(l)
	return a
}

// SetLimits changes the limits, also for open connections. Usage beyond the allowance so far is
// worked off at the new rate.
func (a *Account) SetLimits(l *Limits, d *Delays) {
	before := a.lock()
	defer a.mu.Unlock()
	for k, n := range before.PerSecond {
		if n == 0 {
			a.paid[k] += float64(l.PerSecond[k]) * burst.Seconds()
		}
	}
	a.limits.Store(l)
	a.delays = d
}

func (a *Account) sendingRates() sendingRates { return sendingRates(a.limits.Load().PerSecond[:2]) }

func (a *Account) limitsAttaches() bool { return a.limits.Load().PerSecond[Attaches] > 0 }

// lock locks the account, and credits it with the time that has passed.
func (a *Account) lock() *Limits {
	a.mu.Lock()
	l, now := a.limits.Load(), time.Now()
	for k, n := range l.PerSecond {
		if n == 0 {
			a.paid[k] = a.used[k]
		} else {
			a.paid[k] = min(a.paid[k]+float64(n)*now.Sub(a.at).Seconds(), a.used[k]+float64(n)*burst.Seconds())
		}
	}
	a.at = now
	return l
}

// chargeSent adds messages and bytes to the user's usage, and returns the new totals, which the
// rates must cover before the sender gets more credit.
func (a *Account) chargeSent(messages, bytes int) ticket {
	a.lock()
	defer a.mu.Unlock()
	a.used[Messages] += float64(messages)
	a.used[Bytes] += float64(bytes)
	return ticket{Messages: a.used[Messages], Bytes: a.used[Bytes]}
}

// chargeAttach adds an attach to the user's usage, and returns the new total, which the rate must
// cover before the attach is answered.
func (a *Account) chargeAttach() ticket {
	a.lock()
	defer a.mu.Unlock()
	a.used[Attaches]++
	return ticket{Attaches: a.used[Attaches]}
}

// refundAttach takes back an attach that was never answered.
func (a *Account) refundAttach() {
	a.lock()
	defer a.mu.Unlock()
	a.used[Attaches]--
}

// delay returns the time until the user's rates cover the usage totals in a ticket, up to an hour,
// and the limit that decides it.
func (a *Account) delay(t ticket) (d time.Duration, by Kind) {
	l := a.lock()
	defer a.mu.Unlock()
	for k, n := range l.PerSecond {
		if owed := min(t[k], a.used[k]) - a.paid[k]; owed > 0 { // after refunds, a ticket may exceed the usage
			if wait := duration(owed / float64(n)); wait > d {
				d, by = wait, Kind(k)
			}
		}
	}
	return d, by
}

func (a *Account) isPaid(t ticket) bool {
	d, _ := a.delay(t)
	return d == 0
}

func duration(seconds float64) time.Duration {
	return time.Duration(min(seconds, time.Hour.Seconds()) * float64(time.Second))
}

// savings returns the user's unused allowance for sending, as a time's worth of the rates up to
// burst, and each limited link's equal share of that time.
func (a *Account) savings() (saved, share time.Duration) {
	l := a.lock()
	defer a.mu.Unlock()
	saved = burst
	for _, k := range [...]Kind{Messages, Bytes} {
		if n := l.PerSecond[k]; n > 0 {
			saved = min(saved, duration(max(a.paid[k]-a.used[k], 0)/float64(n)))
		}
	}
	return saved, saved / time.Duration(max(a.senders.Load(), 1))
}

// noteWait records that the user is waiting for the limit k. It adds to the Delays only if first is
// set, so that a long wait counts once.
func (a *Account) noteWait(k Kind, first bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.slowedAt[k] = time.Now(); first {
		a.delays[k].Add(1)
	}
}

// SlowedBy returns the names of the limits for which the user is waiting, or just was.
func (a *Account) SlowedBy() (settings []string) {
	l := a.lock()
	defer a.mu.Unlock()
	for k, at := range a.slowedAt {
		if l.PerSecond[k] > 0 && time.Since(at) < slowedFor {
			settings = append(settings, Kind(k).String())
		}
	}
	return settings
}

// IsIdle reports whether the account has saved a full burst of every rate, so that replacing it
// with a new account would gain the user nothing.
func (a *Account) IsIdle() bool {
	l := a.lock()
	defer a.mu.Unlock()
	for k, n := range l.PerSecond {
		if a.paid[k] < a.used[k]+float64(n)*burst.Seconds() {
			return false
		}
	}
	return true
}

// Connect counts a new connection, and returns how long it must wait. If that would be too long, it
// counts nothing and returns false.
func (a *Account) Connect() (wait time.Duration, ok bool) {
	l := a.lock()
	if owed := a.used[Connections] + 1 - a.paid[Connections]; owed > 0 && l.PerSecond[Connections] > 0 {
		wait = duration(owed / float64(l.PerSecond[Connections]))
	}
	if ok = wait <= maxConnectionDelay; ok {
		a.used[Connections]++
	}
	a.mu.Unlock()
	if wait > 0 {
		a.noteWait(Connections, true)
	}
	return wait, ok
}

// Sleep waits for d, or until closing returns true.
func Sleep(d time.Duration, closing func() bool) {
	for end := time.Now().Add(d); time.Until(end) > 0 && !closing(); {
		time.Sleep(min(time.Until(end), recheckInterval))
	}
}
