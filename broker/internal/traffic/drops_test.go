package traffic

import (
	"slices"
	"testing"
)

func TestALargeShareOfDropsLastsIfItRecursWithinFiveMinutes(t *testing.T) {
	t.Parallel()
	times := func(n int, s step) []step { return slices.Repeat([]step{s}, n) }
	for name, c := range map[string]struct {
		steps        []step // the last interval is unfinished
		dropped      int64
		large, lasts bool
	}{
		"half":                {times(3, step{10, 10}), 30, true, true},
		"a tenth":             {times(5, step{9, 1}), 5, true, true},
		"less than a tenth":   {times(5, step{91, 9}), 45, false, false},
		"a few":               {times(4, step{0, 1}), 4, false, false},
		"one burst":           {[]step{{0, 100}, {0, 100}, {10, 0}}, 200, true, false},
		"after a good month":  {append(times(30, step{1e9, 0}), times(3, step{2, 2})...), 6, true, true},
		"slow queue":          {slices.Repeat([]step{{0, 1}, {}, {1, 0}, {}}, 5), 5, true, true},
		"only five minutes":   {times(100, step{1, 1}), 21, true, true},
		"repaired and busy":   {append(times(3, step{10, 10}), step{300, 0}), 30, false, false},
		"repaired, then idle": {append(times(3, step{10, 10}), times(21, step{})...), 0, false, false},
	} {
		var w DropWindow
		var total Drops
		var got, unexpired Share
		for _, s := range c.steps {
			total.Expired += int64(s[1])
			got, unexpired = w.Read(total, s[0]+s[1], true), w.Read(total, s[0]+s[1], false)
			w.EndInterval(total, s[0]+s[1])
		}
		if got.Sum() != c.dropped || got.IsLarge() != c.large || got.Lasts() != c.lasts || unexpired.Sum() != 0 {
			t.Errorf("%s: %+v, and %+v without expiry, want %d dropped, large %v and lasting %v", name, got, unexpired, c.dropped, c.large, c.lasts)
		}
		if c.dropped == 0 && w.intervals != nil {
			t.Errorf("%s: the window keeps %v without a drop", name, w.intervals)
		}
	}
}
