package traffic

import (
	"testing"
	"time"
)

// A step is the number of messages that succeed and fail in one interval.
type step [2]int32

func (t *Counts) add(s step) {
	t.Offered, t.Duplicates = t.Offered+s[0]+s[1], t.Duplicates+s[1]
	t.Delivered, t.Rejected = t.Delivered+s[0], t.Rejected+s[1]
}

func TestWindowHasTheFailuresSinceItLastWorked(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		ended      []step
		unfinished step
		want       int32
	}{
		"healthy":                  {[]step{{100, 10}}, step{}, 0},
		"one at a time":            {[]step{{0, 1}, {0, 0}, {0, 1}, {0, 1}}, step{}, 3},
		"after a good month":       {[]step{{1e9, 0}, {0, 5}}, step{}, 5},
		"nearly all":               {[]step{{1, 9}, {10, 90}}, step{}, 99},
		"repaired":                 {[]step{{0, 100}, {1, 0}}, step{}, 0},
		"after an old burst":       {[]step{{0, 100}, {1, 0}, {0, 1}}, step{}, 1},
		"wrapped totals":           {[]step{{2e9, 0}, {2e9, 0}, {0, 5}}, step{}, 5},
		"failing just now":         {[]step{{1000, 0}}, step{0, 5}, 5},
		"one success among losses": {[]step{{1, 19}, {1, 19}}, step{1, 0}, 38},
		"repaired just now":        {[]step{{0, 15}, {0, 15}}, step{2, 0}, 0},
		"repaired after a pause":   {[]step{{0, 100}, {0, 0}}, step{1, 0}, 0},
	} {
		var w Window
		var total Counts
		for i, s := range c.ended {
			total.add(s)
			w.EndInterval(total, time.Duration(i)*time.Hour)
		}
		total.add(c.unfinished)
		if got := w.Read(total, time.Duration(len(c.ended))*time.Hour); got.Duplicates != c.want || got.Rejected != c.want {
			t.Errorf("%s: %+v, want %d failures of each kind", name, got, c.want)
		}
	}
}

func TestOneKindOfLossRevivesNoOther(t *testing.T) {
	t.Parallel()
	var w Window
	w.EndInterval(Counts{Departures: Departures{Rejected: 5}}, 0)
	if got := w.Read(Counts{Departures: Departures{Rejected: 5, Expired: 1}}, time.Hour); got.Rejected != 5 || got.Current.Departures != (Departures{Expired: 1}) {
		t.Errorf("%+v", got)
	}
}

// One message a second leaves a queue, and 19 of 20 fail.
func TestReadersAtAnyIntervalSeeTheSame(t *testing.T) {
	t.Parallel()
	seen := map[time.Duration]Recent{}
	for _, every := range []time.Duration{time.Second, 2 * time.Second, 7 * time.Second, Interval, time.Minute} {
		var w Window
		var total Counts
		for now := time.Second; now <= 10*time.Minute; now += time.Second {
			if now%(20*time.Second) == 0 {
				total.add(step{1, 0})
			} else {
				total.add(step{0, 1})
			}
			if now%Interval == 0 {
				w.EndInterval(total, now)
			}
			if now%every != 0 {
				continue
			}
			got := w.Read(total, now)
			if other, ok := seen[now]; got.Counts != total || (ok && got != other) {
				t.Fatalf("at %v, a reader every %v sees %+v and another %+v, want %+v", now, every, got, other, total)
			}
			seen[now] = got
		}
	}
}
