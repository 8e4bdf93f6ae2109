package security

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

// The delay grows with each wrong password for a name. Other users of the host are not delayed until many names have been tried
// from it. The counts decay over time.
func TestGuessingIsSlow(t *testing.T) {
	g := newLoginThrottle()
	now := time.Unix(1e9, 0)
	here, there := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	waits := func(host netip.Addr, user string, want time.Duration) {
		t.Helper()
		d, err := g.remainingDelay(host, user, 0, now)
		if d != want || err != nil {
			t.Errorf("%s at %s waits %v, %v, want %v", user, host, d, err, want)
		}
	}
	for i, want := range []time.Duration{0, 0, 0, 0, 0, 100e6, 200e6, 400e6, 800e6, 1600e6, 2e9, 2e9} {
		waits(here, "alice", want)
		g.recordFailure(here, "alice", now.Add(time.Duration(i)))
	}
	waits(here, "bob", 0)
	waits(there, "alice", 0)
	now = now.Add(2 * time.Minute)
	waits(here, "alice", 0)

	for i := range 60 {
		g.recordFailure(there, fmt.Sprint("user", i), now)
	}
	waits(there, "bob", 2*time.Second)
	waits(here, "bob", 0)
	now = now.Add(10 * time.Minute)
	waits(there, "bob", 0)
}

// The addresses of an IPv6 /64 count as one host.
func TestIPv6NetworkCountsAsOneHost(t *testing.T) {
	g := newLoginThrottle()
	now := time.Unix(1e9, 0)
	for i := range 20 {
		g.recordFailure(netip.MustParseAddr(fmt.Sprintf("2001:db8::%x", i+1)), "alice", now)
	}
	if d, _ := g.remainingDelay(netip.MustParseAddr("2001:db8::ffff"), "alice", 0, now); d == 0 {
		t.Error("the next address of the network does not wait")
	}
	if d, _ := g.remainingDelay(netip.MustParseAddr("2001:db8:0:1::1"), "alice", 0, now); d != 0 {
		t.Error("another network waits")
	}
}

// The throttle's entries and its delayed logins are bounded.
func TestThrottleIsBounded(t *testing.T) {
	g := newLoginThrottle()
	now := time.Unix(1e9, 0)
	here := netip.MustParseAddr("192.0.2.1")
	for range 20 {
		g.recordFailure(here, "alice", now)
	}
	for i := range maxDelayedLogins + 1 {
		g.beginLogin(here, now)
		if _, err := g.remainingDelay(here, "alice", 0, now); errors.Is(err, errTooManyFailures) != (i == maxDelayedLogins) {
			t.Fatalf("number %d: %v", i, err)
		}
	}
	if d, err := g.remainingDelay(here, "bob", 0, now); err != nil || d != initialDelay {
		t.Errorf("another user of the host waits %v, %v, want %v", d, err, initialDelay)
	}
	if d, err := g.remainingDelay(here, "bob", initialDelay, now); err != nil || d != 0 {
		t.Errorf("a client that has already waited must wait %v, %v; want no delay", d, err)
	}
	for i := range 3 * maxThrottleEntries {
		g.recordFailure(netip.AddrFrom4([4]byte{10, byte(i >> 16), byte(i >> 8), byte(i)}), "alice", now)
	}
	if n := len(g.failures); n > maxThrottleEntries {
		t.Errorf("%d claims remembered, want at most %d", n, maxThrottleEntries)
	}
	for range maxDelayedLogins + 1 { // a host with logins in progress is not evicted
		g.endLogin(here)
	}
}

// A password is checked only after the delay, and never if the client disconnects during it.
func TestPasswordIsNotCheckedAfterDisconnect(t *testing.T) {
	s := load(t, withUser(t))
	left := errors.New("left")
	var paused []time.Duration
	p := &Peer{Pause: func(d time.Duration) error {
		paused = append(paused, d)
		return left
	}}
	plain := func(password string) error {
		for _, c := range s.Offer(ListenerSettings{SASLMechanisms: "PLAIN"}, p) {
			_, _, err := c.New().Step([]byte("\x00alice\x00" + password))
			return err
		}
		return errors.New("no PLAIN")
	}
	for range freeFailures {
		if err := plain("guess"); !errors.Is(err, errNoMatch) {
			t.Fatal(err)
		}
	}
	if err := plain("secret"); err != left || len(paused) != 1 || paused[0] != initialDelay {
		t.Errorf("%v after %v, want the client gone after %v", err, paused, initialDelay)
	}
}

// SCRAM answers an unknown user like a known one: with a constant salt and the same iteration count.
func TestUnknownUserGetsAStableSalt(t *testing.T) {
	for _, text := range []string{"alice:" + pencil256, "alice:secret"} {
		s := load(t, saslDir(t, "credentials_file: "+usersOf(t, text)))
		ask := func(user string) (salt, iterations string) {
			offer := s.Offer(ListenerSettings{SASLMechanisms: "SCRAM-SHA-256"}, &Peer{})
			if len(offer) != 1 {
				t.Fatalf("%d mechanisms, want SCRAM-SHA-256", len(offer))
			}
			first, _, err := offer[0].New().Step([]byte("n,,n=" + user + ",r=x"))
			if err != nil {
				t.Fatal(err)
			}
			parts := strings.Split(string(first), ",")
			return parts[1], parts[2]
		}
		_, want := ask("alice")
		salt, iterations := ask("bob")
		again, _ := ask("bob")
		other, _ := ask("carol")
		if iterations != want || salt != again || salt == other {
			t.Errorf("%.12s: bob has %s %s, then %s; carol %s; alice %s", text, salt, iterations, again, other, want)
		}
	}
}
