package security

import (
	"errors"
	"hash/maphash"
	"net/netip"
	"sync"
	"time"
)

// A loginThrottle slows down password guessing without loading the router. It counts wrong passwords per user name and host. The
// first few are free. After that, every login with that name from that host is delayed before its password is checked, even a
// correct one, so an attacker gains nothing by disconnecting early. Other users of the host, which may be a whole data centre
// behind one address, are delayed only if many names are tried from it.
type guard struct {
	seed maphash.Seed

	mu    sync.Mutex // guards failures
	tried map[claim]*tries
}

// A throttleKey identifies a user name at a host, or the host as a whole if name is 0.
type claim struct {
	host netip.Addr // for IPv6 the /64 network, because one machine can use all of its addresses
	name uint64     // hashed, so that a long name takes no more memory
}

// A failureCount counts wrong passwords. It decays by one every failureDecay.
type tries struct {
	count int
	since time.Time // the time of the first failure or of the last decay
	busy  int       // logins in progress; counted only for a host as a whole
}

const (
	freeTries     = 5                // wrong passwords for one name and host before delays start
	freeHostTries = 50               // wrong passwords from one host before delays start; only the free ones of each name count
	forgetTry     = 10 * time.Second // the time in which a count drops by one
	firstWait     = 100 * time.Millisecond
	longestWait   = 2 * time.Second
	doublings     = 5      // from initialDelay to maxDelay
	atOnce        = 50     // concurrent logins of a host above which all of them wait for initialDelay
	mostBusy      = 250    // concurrent logins of a host above which delayed ones are refused
	mostClaims    = 10_000 // entries of the failures map: about a megabyte
)

func newGuard() *guard { return &guard{seed: maphash.MakeSeed(), tried: map[claim]*tries{}} }

// keys returns the key of the user at the host, and the key of the host as a whole.
func (g *guard) claims(host netip.Addr, user string) (name, all claim) {
	host = host.Unmap().WithZone("")
	if host.Is6() {
		network, _ := host.Prefix(64) // never an error
		host = network.Addr()
	}
	return claim{host, maphash.String(g.seed, user) | 1}, claim{host: host}
}

// decay applies the decay up to now and returns the count. A nil t counts as zero.
func (t *tries) now(now time.Time) int {
	if t == nil {
		return 0
	}
	if n := int(now.Sub(t.since) / forgetTry); n > 0 {
		t.count = max(0, t.count-n)
		t.since = t.since.Add(time.Duration(n) * forgetTry)
	}
	return t.count
}

// delayAfter returns the login delay after count failures, of which the first free cause none.
func wait(count, free int) time.Duration {
	if count < free {
		return 0
	}
	return min(firstWait<<min(count-free, doublings), longestWait)
}

var errTooMany = errors.New("too many wrong passwords from this host: the password was not checked")

// beginLogin counts a login in progress from host. endLogin must follow.
func (g *guard) arrive(host netip.Addr, now time.Time) {
	_, all := g.claims(host, "")
	g.mu.Lock()
	defer g.mu.Unlock()
	g.of(all, now).busy++
}

func (g *guard) leave(host netip.Addr) {
	_, all := g.claims(host, "")
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.tried[all]
	t.busy--
	if t.busy == 0 && t.count == 0 {
		delete(g.tried, all)
	}
}

// remainingDelay returns how much longer a login that has already waited must wait before its password is checked. If a host has
// many logins in progress, they all wait briefly: by then the first results show whether the host is guessing.
func (g *guard) enter(host netip.Addr, user string, waited time.Duration, now time.Time) (time.Duration, error) {
	name, all := g.claims(host, user)
	g.mu.Lock()
	defer g.mu.Unlock()
	h := g.tried[all]
	d := max(wait(g.tried[name].now(now), freeTries), wait(h.now(now), freeHostTries))
	switch {
	case d > 0 && h != nil && h.busy > mostBusy:
		return 0, errTooMany
	case h != nil && h.busy > atOnce:
		d = max(d, firstWait)
	}
	return max(0, d-waited), nil
}

// recordFailure counts a wrong password.
func (g *guard) wrong(host netip.Addr, user string, now time.Time) {
	name, all := g.claims(host, user)
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.of(name, now)
	if t.now(now) < freeTries {
		h := g.of(all, now)
		h.count = min(h.now(now)+1, freeHostTries+doublings)
	}
	t.count = min(t.count+1, freeTries+doublings)
}

// entry returns the count for a key, and creates it if necessary. If the map is full, it evicts an arbitrary entry without logins
// in progress. Entries with logins in progress are bounded by the limit on concurrent handshakes.
func (g *guard) of(c claim, now time.Time) *tries {
	if t := g.tried[c]; t != nil {
		return t
	}
	if len(g.tried) >= mostClaims {
		for other, t := range g.tried {
			if t.busy == 0 {
				delete(g.tried, other)
				break
			}
		}
	}
	t := &tries{since: now}
	g.tried[c] = t
	return t
}
