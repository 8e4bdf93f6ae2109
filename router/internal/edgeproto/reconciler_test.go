package edgeproto

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestReconcilerConverges: for any order of changes and replies, the object ends in the wanted state, and only one operation is
// ever in flight (EDGE 3.8, 4.2).
func TestReconcilerConverges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var m Reconciler
		there, making, removing, resting := false, false, false, false
		do := func(s Action) {
			switch s {
			case Create:
				if there || making || removing {
					t.Fatalf("creation requested while exists=%v, creating=%v, removing=%v; want all false", there, making, removing)
				}
				making, resting = true, false
			case Remove:
				if !there || making || removing {
					t.Fatalf("removal requested while exists=%v, creating=%v, removing=%v; want only exists", there, making, removing)
				}
				removing = true
			case Wait:
				if m.Backoff() < firstBackoff || m.Backoff() > maxBackoff {
					t.Fatalf("a pause of %v", m.Backoff())
				}
				resting = true
			}
		}
		answer := func(refuse bool) {
			switch {
			case making && refuse:
				making = false
				do(m.Refused())
			case making:
				making, there = false, true
				do(m.Created())
			case removing:
				removing, there = false, false
				do(m.Removed())
			}
		}
		for range rapid.IntRange(0, 30).Draw(t, "events") {
			switch rapid.IntRange(0, 4).Draw(t, "event") {
			case 0:
				do(m.Want(rapid.Bool().Draw(t, "wanted")))
			case 1:
				answer(rapid.Bool().Draw(t, "refused"))
			case 2:
				if there && !removing { // the interior router removes it
					there = false
					do(m.Refused())
				}
			case 3:
				do(m.Retry()) // the timer may be stale
			}
		}
		for making || removing || (resting && m.wanted) {
			if resting && !making && !removing {
				resting = false
				do(m.Retry())
			}
			answer(false)
		}
		if there != m.wanted || (!m.wanted && !m.Idle()) {
			t.Fatalf("exists=%v, want %v and no pending operation: %+v", there, m.wanted, m)
		}
	})
}

// TestReconcilerBackoff: the delay grows with each refusal, up to the maximum.
func TestReconcilerBackoff(t *testing.T) {
	m := Reconciler{}
	m.Want(true)
	var last time.Duration
	for range 100 {
		if m.Refused() != Wait || m.Backoff() < last {
			t.Fatalf("a pause of %v after one of %v", m.Backoff(), last)
		}
		last = m.Backoff()
		m.Retry()
	}
	if last != maxBackoff {
		t.Errorf("the longest pause is %v", last)
	}
}
