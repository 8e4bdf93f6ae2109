package cluster

import (
	"testing"
	"time"
)

// QUEUE 13.4: the member A last knows a leader at time 0, when A and B have entered one term each.
func TestSyncTimesCountOnlyWhileABallotMayRun(t *testing.T) {
	const silence, ballot = 500 * time.Millisecond, 24 * time.Second
	const noticed = 3*silence + pollInterval
	type terms = map[string]uint64
	type step struct {
		at        time.Duration
		hasLeader bool
		entered   terms
		want      time.Duration
	}
	first := step{0, true, terms{"A": 1, "B": 1}, ballot}
	for name, steps := range map[string][]step{
		"a leader may hand over at any time": {{time.Hour, true, first.entered, ballot}},
		"only pre-votes fail":                {{noticed, false, first.entered, ballot}, {noticed + 1, false, first.entered, 0}},
		"this member stands, and then waits": {
			{time.Minute, false, terms{"A": 2, "B": 1}, ballot},
			{time.Minute + 2*ballot, false, terms{"A": 2, "B": 1}, ballot},
			{time.Minute + 2*ballot + 1, false, terms{"A": 2, "B": 1}, 0},
		},
		"another member stands":              {{noticed, false, terms{"A": 1, "B": 2}, ballot}, {ballot, false, terms{"A": 1, "B": 2}, ballot}},
		"a member returns with older terms":  {{time.Minute, false, terms{"A": 1}, 0}, {2 * time.Minute, false, terms{"A": 1, "B": 9}, 0}},
		"a member restarts":                  {{time.Minute, false, terms{"A": 1, "B": 0}, 0}},
		"a leader ends the time of a ballot": {{1, true, terms{"A": 2, "B": 2}, ballot}, {ballot, false, terms{"A": 2, "B": 2}, 0}},
	} {
		var w ballotWatch
		start := time.Now()
		for _, s := range append([]step{first}, steps...) {
			if got := w.allowance(observation{start.Add(s.at), s.hasLeader, s.entered, silence, ballot}); got != s.want {
				t.Errorf("%s: at %v an election gets %v, want %v", name, s.at, got, s.want)
			}
		}
	}
}

// QUEUE 13.4: a member enters a term before it syncs, so only the ballot shows that the disks have become slow.
func TestBallotGetsTheTimeThatItsOwnSyncsShow(t *testing.T) {
	const silence, fast, slow = 500 * time.Millisecond, time.Millisecond, 24 * time.Second
	var w ballotWatch
	start := time.Now()
	w.allowance(observation{start, true, map[string]uint64{"A": 1}, silence, fast})
	w.allowance(observation{start.Add(time.Second), false, map[string]uint64{"A": 2}, silence, fast})
	if got := w.allowance(observation{start.Add(10 * time.Second), false, map[string]uint64{"A": 2}, silence, slow}); got != slow {
		t.Errorf("the next election gets %v, want %v", got, slow)
	}
}
