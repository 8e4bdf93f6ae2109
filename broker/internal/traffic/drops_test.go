package traffic

import (
	"slices"
	"testing"
	"time"
)

// MG 18.15
func TestALargeShareOfDropsLastsUntilTheQueueRecovers(t *testing.T) {
	t.Parallel()
	times := func(n int, steps ...step) []step { return slices.Repeat(steps, n) }
	idle := func(d time.Duration) []step { return times(int(d/Interval), step{}) }
	half := times(3, step{10, 10})
	for name, c := range map[string]struct {
		steps   []step
		dropped int64
		lasts   bool
	}{
		"half":                 {half, 30, true},
		"a tenth":              {times(5, step{9, 1}), 5, true},
		"less than a tenth":    {times(5, step{91, 9}), 0, false},
		"a few":                {times(4, step{0, 1}), 4, false},
		"one burst":            {times(2, step{0, 100}), 200, false},
		"after a good month":   {slices.Concat(times(30, step{1e9, 0}), times(3, step{2, 2})), 6, true},
		"slow queue":           {times(5, step{0, 1}, step{}, step{1, 0}, step{}), 5, true},
		"slow and mostly well": {times(5, step{0, 1}, step{15, 0}), 0, false},
		"hourly job":           {times(3, append(idle(time.Hour), step{100, 100})...), 300, true},
		"repaired":             {slices.Concat(half, times(2, step{10, 0})), 30, false},
		"repaired for long":    {slices.Concat(half, times(2, step{10, 0}), idle(15*time.Minute)), 0, false},
		"repaired and busy":    {slices.Concat(half, times(1, step{300, 2})), 0, false},
		"half of each burst":   {times(3, step{100, 0}, step{0, 100}), 300, true},
		"idle since":           {slices.Concat(half, idle(5*time.Minute)), 30, false},
	} {
		var w DropWindow
		var total Drops
		var now time.Duration
		for _, s := range c.steps {
			total.Expired, now = total.Expired+int64(s[1]), now+Interval
			w.EndInterval(total, s[0]+s[1], now)
		}
		if got, lasts := w.Read(now); got.Sum() != c.dropped || lasts != c.lasts {
			t.Errorf("%s: %+v and lasting %v, want %d dropped and lasting %v", name, got, lasts, c.dropped, c.lasts)
		}
	}
}
