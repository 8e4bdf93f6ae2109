package linkstate

import (
	"testing"
	"time"
)

// Paths avoid a router that is about to stop, unless they end there or have no alternative.
func TestAvoidTransit(t *testing.T) {
	n := newNetwork()
	a, stopping, detour, b, leaf := n.add("A"), n.add("stopping"), n.add("detour"), n.add("B"), n.add("leaf")
	for _, r := range []*simRouter{a, b, leaf} {
		n.link(stopping, r, 1, ms)
	}
	n.link(a, detour, 50, ms)
	n.link(detour, b, 50, ms)
	n.settled(t, time.Minute)

	stopping.step(AvoidTransit{})
	n.run(200 * ms)
	for _, tt := range []struct {
		from    *simRouter
		to, via string
		cost    int64
	}{
		{a, "B", "detour", 100},
		{b, "A", "detour", 100},
		{a, "stopping", "", 1},
		{a, "leaf", "stopping", 2 + transitPenalty},
		{stopping, "B", "", 1},
	} {
		if got := tt.from.routes[tt.to]; got.NextHop != tt.via || got.Cost != tt.cost {
			t.Errorf("%s to %s: next hop %q at cost %d, want %q at %d", tt.from.id, tt.to, got.NextHop, got.Cost, tt.via, tt.cost)
		}
	}
}
