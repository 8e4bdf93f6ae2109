package broker

import (
	"testing"
	"time"
)

func TestWindowHasTheFailuresSinceItLastWorked(t *testing.T) {
	t.Parallel()
	type readings = [][2]int32 // successes and failures
	for name, c := range map[string]struct {
		readings readings
		want     int32
	}{
		"healthy":            {readings{{100, 10}}, 0},
		"one at a time":      {readings{{0, 1}, {0, 0}, {0, 1}, {0, 1}}, 3},
		"after a good month": {readings{{1e9, 0}, {0, 5}}, 5},
		"nearly all":         {readings{{1, 9}, {10, 90}}, 99},
		"repaired":           {readings{{0, 100}, {1, 0}}, 0},
		"after an old burst": {readings{{0, 100}, {1, 0}, {0, 1}}, 1},
		"wrapped totals":     {readings{{2e9, 0}, {2e9, 0}, {0, 5}}, 5},
	} {
		var w trafficWindow
		var total, got traffic
		for i, r := range c.readings {
			total.offered, total.duplicates = total.offered+r[0]+r[1], total.duplicates+r[1]
			total.delivered, total.rejected = total.delivered+r[0], total.rejected+r[1]
			got = w.read(total, time.Duration(i)*time.Hour).traffic
		}
		if got.duplicates != c.want || got.rejected != c.want {
			t.Errorf("%s: %+v, want %d failures of each kind", name, got, c.want)
		}
	}
}

func TestOneKindOfLossRevivesNoOther(t *testing.T) {
	t.Parallel()
	var w trafficWindow
	w.read(traffic{departures: departures{rejected: 5}}, 0)
	if got := w.read(traffic{departures: departures{rejected: 5, expired: 1}}, time.Hour); got.rejected != 5 || got.current.departures != (departures{expired: 1}) {
		t.Errorf("%+v", got)
	}
}
