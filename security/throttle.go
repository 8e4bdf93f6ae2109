package security

import (
	"errors"
	"hash/maphash"
	"net/netip"
	"sync"
	"time"

	"qdrouter/internal/timing"
)

// A loginThrottle slows down password guessing without loading the router. It counts wrong passwords per user name and host. The
// first few are free. After that, every login with that name from that host is delayed before its password is checked, even a
// correct one, so an attacker gains nothing by disconnecting early. Other users of the host, which may be a whole data centre
// behind one address, are delayed only if many names are tried from it.
type loginThrottle struct {
	seed maphash.Seed

	mu       sync.Mutex // guards failures
	failures map[throttleKey]*failureCount
}

// A throttleKey identifies a user name at a host, or the host as a whole if name is 0.
type throttleKey struct {
	host netip.Addr // for IPv6 the /64 network, because one machine can use all of its addresses
	name uint64     // hashed, so that a long name takes no more memory
}

// A failureCount counts wrong passwords. It decays by one every failureDecay.
type failureCount struct {
	count      int
	since      time.Time // the time of the first failure or of the last decay
	inProgress int       // logins in progress; counted only for a host as a whole
}

const (
	freeFailures       = 5                // wrong passwords for one name and host before delays start
	freeHostFailures   = 50               // wrong passwords from one host before delays start; only the free ones of each name count
	failureDecay       = 10 * time.Second // the time in which a count drops by one
	initialDelay       = 100 * time.Millisecond
	maxDelay           = 2 * time.Second
	delayDoublings     = 5      // from initialDelay to maxDelay
	maxUndelayedLogins = 50     // concurrent logins of a host above which all of them wait for initialDelay
	maxDelayedLogins   = 250    // concurrent logins of a host above which delayed ones are refused
	maxThrottleEntries = 10_000 // entries of the failures map: about a megabyte
)

func newLoginThrottle() *loginThrottle {
	return &loginThrottle{seed: maphash.MakeSeed(), failures: map[throttleKey]*failureCount{}}
}

// keys returns the key of the user at the host, and the key of the host as a whole.
func (g *loginThrottle) keys(host netip.Addr, user string) (name, all throttleKey) {
	host = host.Unmap().WithZone("")
	if host.Is6() {
		network, _ := host.Prefix(64) // never an error
		host = network.Addr()
	}
	return throttleKey{host, maphash.String(g.seed, user) | 1}, throttleKey{host: host}
}

// decay applies the decay up to now and returns the count. A nil t counts as zero.
func (t *failureCount) decay(now time.Time) int {
	if t == nil {
		return 0
	}
	if n := int(now.Sub(t.since) / failureDecay); n > 0 {
		t.count = max(0, t.count-n)
		t.since = t.since.Add(time.Duration(n) * failureDecay)
	}
	return t.count
}

// delayAfter returns the login delay after count failures, of which the first free cause none.
func delayAfter(count, free int) time.Duration {
	return timing.Backoff{First: initialDelay, Max: maxDelay}.After(count - free + 1)
}

var errTooManyFailures = errors.New("too many wrong passwords from this host: the password was not checked")

// beginLogin counts a login in progress from host. endLogin must follow.
func (g *loginThrottle) beginLogin(host netip.Addr, now time.Time) {
	_, all := g.keys(host, "")
	g.mu.Lock()
	defer g.mu.Unlock()
	g.entry(all, now).inProgress++
}

func (g *loginThrottle) endLogin(host netip.Addr) {
	_, all := g.keys(host, "")
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.failures[all]
	t.inProgress--
	if t.inProgress == 0 && t.count == 0 {
		delete(g.failures, all)
	}
}

// remainingDelay returns how much longer a login that has already waited must wait before its password is checked. If a host has
// many logins in progress, they all wait briefly: by then the first results show whether the host is guessing.
func (g *loginThrottle) remainingDelay(host netip.Addr, user string, waited time.Duration, now time.Time) (time.Duration, error) {
	name, all := g.keys(host, user)
	g.mu.Lock()
	defer g.mu.Unlock()
	h := g.failures[all]
	d := max(delayAfter(g.failures[name].decay(now), freeFailures), delayAfter(h.decay(now), freeHostFailures))
	switch {
	case d > 0 && h != nil && h.inProgress > maxDelayedLogins:
		return 0, errTooManyFailures
	case h != nil && h.inProgress > maxUndelayedLogins:
		d = max(d, initialDelay)
	}
	return max(0, d-waited), nil
}

// recordFailure counts a wrong password.
func (g *loginThrottle) recordFailure(host netip.Addr, user string, now time.Time) {
	name, all := g.keys(host, user)
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.entry(name, now)
	if t.decay(now) < freeFailures {
		h := g.entry(all, now)
		h.count = min(h.decay(now)+1, freeHostFailures+delayDoublings)
	}
	t.count = min(t.count+1, freeFailures+delayDoublings)
}

// entry returns the count for a key, and creates it if necessary. If the map is full, it evicts an arbitrary entry without logins
// in progress. Entries with logins in progress are bounded by the limit on concurrent handshakes.
func (g *loginThrottle) entry(c throttleKey, now time.Time) *failureCount {
	if t := g.failures[c]; t != nil {
		return t
	}
	if len(g.failures) >= maxThrottleEntries {
		for other, t := range g.failures {
			if t.inProgress == 0 {
				delete(g.failures, other)
				break
			}
		}
	}
	t := &failureCount{since: now}
	g.failures[c] = t
	return t
}
