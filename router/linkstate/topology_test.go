package linkstate

import (
	"testing"
	"time"
)

// A new router counts as synchronized only once it has the addresses of the farthest router.
func TestSynchronized(t *testing.T) {
	n := newNetwork()
	far, middle, near := n.add("far"), n.add("middle"), n.add("near")
	n.link(far, middle, 1, ms)
	n.link(middle, near, 1, ms)
	far.attach("M0news", TreatBalanced)
	n.settled(t, time.Minute)
	n.run(time.Minute)

	joiner := n.add("joiner")
	n.link(joiner, near, 1, ms)
	synchronized := func() bool { return len(joiner.routes) > 0 && joiner.engine.Synchronized() }
	if !n.runUntil(n.now.Add(10*time.Second), synchronized) {
		t.Fatal("the new router is not synchronized after 10 s")
	}
	if _, known := joiner.remote["M0news"]["far"]; !known {
		t.Errorf("the new router is synchronized without the far router's address; it has %v", joiner.remote)
	}
}

// An eager router does not wait for the next advertisement of a router that has just sent one.
func TestEagerRouterRequestsAddressesAtOnce(t *testing.T) {
	n := newNetwork()
	far, near := n.add("far"), n.add("near")
	far.attach("M0news", TreatBalanced)
	n.link(far, near, 1, ms)
	n.settled(t, time.Minute)

	joiner := n.add("joiner")
	joiner.engine.SetEager(true)
	n.link(joiner, near, 1, ms)
	if !n.runUntil(n.now.Add(1500*ms), func() bool { return len(joiner.remote["M0news"]) > 0 }) {
		t.Error("the new router lacks the far router's address after 1.5 s of simulated time")
	}
}
