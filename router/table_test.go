package router

import (
	"runtime"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// TestConsumers: a reader's snapshot of an address's consumers is not affected by later additions and removals.
func TestConsumers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		type view struct {
			s    consumerSet
			want []*outLink
		}
		var views []view
		var s consumerSet
		var all []*outLink
		for range rapid.IntRange(1, 12).Draw(t, "turns") {
			for range rapid.IntRange(0, 2*chunkLinks).Draw(t, "coming") {
				out := &outLink{}
				all, s = append(all, out), s.with(out)
			}
			for range rapid.IntRange(0, 2*chunkLinks).Draw(t, "leaving") {
				if len(all) == 0 {
					break
				}
				i := rapid.IntRange(0, len(all)-1).Draw(t, "i")
				s = s.without(all[i])
				all[i] = all[len(all)-1]
				all = all[:len(all)-1]
			}
			views = append(views, view{s, slices.Clone(all)})
		}
		for _, v := range views {
			got := v.s.appendTo(nil)
			if len(got) != v.s.len() || !slices.Equal(got, v.want) {
				t.Fatalf("%d consumers in the snapshot, want the original %d", len(got), len(v.want))
			}
			for i, out := range got {
				if v.s.at(i) != out {
					t.Fatalf("at(%d) returns the wrong consumer", i)
				}
			}
		}
	})
}

// TestConsumersCost: adding or removing one consumer does not copy the whole set. The test measures this by allocations.
func TestConsumersCost(t *testing.T) {
	bytesPerChange := func(n int) uint64 {
		var s consumerSet
		all := make([]*outLink, n)
		for i := range all {
			all[i] = &outLink{}
			s = s.with(all[i])
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range 1000 {
			s = s.without(all[i*n/1000]).with(all[i*n/1000])
		}
		runtime.ReadMemStats(&after)
		return (after.TotalAlloc - before.TotalAlloc) / 1000
	}
	few, many := bytesPerChange(5000), bytesPerChange(50000)
	if t.Logf("%d bytes with 5,000 consumers, %d with 50,000", few, many); many > 5*few || many > 50000 {
		t.Errorf("a change costs %d bytes with 5,000 consumers and %d with 50,000", few, many)
	}
}

// TestWaypointPhases: the phases that the waypoint capabilities select (RT E37).
func TestWaypointPhases(t *testing.T) {
	tests := []struct {
		capability       string
		sender, receiver int // -1 = no such capability
	}{
		{"qd.waypoint", 1, 0}, {"qd.waypoint.1", 1, 0}, {"qd.waypoint.2", 2, 1}, {"qd.waypoint.9", 9, 8},
		{"qd.waypoint.0", -1, -1}, {"qd.waypoint.10", -1, -1}, {"qd.waypoint.", -1, -1}, {"qd.waypointx1", -1, -1}, {"queue", -1, -1},
	}
	for _, tt := range tests {
		for receiver, want := range map[bool]int{false: tt.sender, true: tt.receiver} {
			got := -1
			if p, ok := waypointPhase(symbols("other", tt.capability), receiver); ok {
				got = int(p)
			}
			if got != want {
				t.Errorf("%s, receiver %v: phase %d, want %d", tt.capability, receiver, got, want)
			}
		}
	}
}
