package linkstate

import (
	"testing"
	"time"
)

// An eager router does not wait for the next advertisement or the usual retry, whenever it joins a network that is still converging.
func TestEagerRouterRequestsAddressesAtOnce(t *testing.T) {
	for phase := time.Duration(0); phase < time.Second; phase += 70 * ms {
		for gap := time.Duration(0); gap < 1500*ms; gap += 70 * ms {
			n := newNetwork()
			far := n.add("far")
			far.attach("M0news", TreatBalanced)
			n.run(time.Minute + phase)
			near, joiner := n.add("near"), n.add("joiner")
			joiner.engine.SetEager(true)
			n.run(4 * time.Second)
			n.link(far, near, 1, ms)
			n.run(gap)
			n.link(joiner, near, 1, ms)
			if !n.runUntil(n.now.Add(2500*ms), func() bool { return len(joiner.remote["M0news"]) > 0 }) {
				t.Fatalf("phase %v, gap %v: the new router lacks the far router's address after 2.5 s of simulated time", phase, gap)
			}
		}
	}
}

// A router without addresses never answers a MAR, which looks like a lost answer.
func TestEagerRequestsAreRepeatedAFewTimes(t *testing.T) {
	n := newNetwork()
	near, joiner := n.add("near"), n.add("joiner")
	joiner.engine.SetEager(true)
	n.link(joiner, near, 1, ms)
	n.run(time.Minute)
	if got := joiner.spoken["MAR"]; got < 2 || got > maxEagerRequests {
		t.Errorf("the router sent %d MARs, want 2 to %d", got, maxEagerRequests)
	}
}
