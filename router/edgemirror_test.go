package router

import (
	"testing"
	"time"

	"pgregory.net/rapid"
)

// TestReconcilerConverges: for any order of changes and replies, the object ends in the wanted state, and only one operation is
// ever in flight (EDGE 3.8, 4.2).
func TestMirror(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var m mirror
		there, making, removing, resting := false, false, false, false
		do := func(s mirrorStep) {
			switch s {
			case mirrorMake:
				if there || making || removing {
					t.Fatalf("made while there %v, making %v, removing %v", there, making, removing)
				}
				making, resting = true, false
			case mirrorRemove:
				if !there || making || removing {
					t.Fatalf("removed while there %v, making %v, removing %v", there, making, removing)
				}
				removing = true
			case mirrorRest:
				if m.pause() < mirrorPause || m.pause() > mirrorLongest {
					t.Fatalf("a pause of %v", m.pause())
				}
				resting = true
			}
		}
		answer := func(refuse bool) {
			switch {
			case making && refuse:
				making = false
				do(m.refused())
			case making:
				making, there = false, true
				do(m.made())
			case removing:
				removing, there = false, false
				do(m.removed())
			}
		}
		for range rapid.IntRange(0, 30).Draw(t, "events") {
			switch rapid.IntRange(0, 4).Draw(t, "event") {
			case 0:
				do(m.want(rapid.Bool().Draw(t, "wanted")))
			case 1:
				answer(rapid.Bool().Draw(t, "refused"))
			case 2:
				if there && !removing { // the interior router removes it
					there = false
					do(m.refused())
				}
			case 3:
				do(m.due()) // the timer may be stale
			}
		}
		for making || removing || (resting && m.wanted) {
			if resting && !making && !removing {
				resting = false
				do(m.due())
			}
			answer(false)
		}
		if there != m.wanted || (!m.wanted && !m.idle()) {
			t.Fatalf("there is %v, wanted %v: %+v", there, m.wanted, m)
		}
	})
}

// TestReconcilerBackoff: the delay grows with each refusal, up to the maximum.
func TestMirrorPause(t *testing.T) {
	m := mirror{}
	m.want(true)
	var last time.Duration
	for range 100 {
		if m.refused() != mirrorRest || m.pause() < last {
			t.Fatalf("a pause of %v after one of %v", m.pause(), last)
		}
		last = m.pause()
		m.due()
	}
	if last != mirrorLongest {
		t.Errorf("the longest pause is %v", last)
	}
}
