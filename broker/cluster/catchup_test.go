package cluster

import (
	"testing"
	"time"
)

func TestFollowerIsReadyOnlyWhenItHasCaughtUp(t *testing.T) {
	var c catchUp
	now := time.Now()
	for _, step := range []struct {
		name            string
		after           time.Duration
		sample, applied uint64 // sample 0 = none is taken
		want            bool
	}{
		{"before the first sample", 0, 0, 4, false},
		{"behind the first sample", 0, 25, 4, false},
		{"at that sample", 0, 0, 25, true},
		{"just behind a busy leader", time.Second, 100, 90, true},
		{"a whole sample behind", time.Second, 200, 90, false},
		{"still behind the leader", time.Second, 300, 99, false},
		{"caught up again", time.Second, 0, 300, true},
		{"without recent samples", sampleLifetime, 0, 300, false},
		{"behind after that pause", 0, 900, 300, false},
	} {
		if now = now.Add(step.after); step.sample > 0 {
			c.sample(step.sample, step.applied, now)
		}
		if got := c.reached(step.applied, now); got != step.want {
			t.Errorf("%s: caught up = %v, want %v", step.name, got, step.want)
		}
	}
}

// The leader commits an entry every millisecond, and the follower applies each after a constant lag.
func TestFollowerWithASmallLagIsReady(t *testing.T) {
	for lag, want := range map[uint64]bool{0: true, 150: true, 200: true, 900: true, 3000: false} {
		var c catchUp
		start := time.Now()
		for committed := uint64(5000); committed < 15_000; committed += 125 {
			now, applied := start.Add(time.Duration(committed)*time.Millisecond), committed-lag
			if c.needsSample(now) {
				c.sample(committed, applied, now)
			}
			if got := c.reached(applied, now); committed >= 6000 && got != want {
				t.Errorf("with a lag of %d ms, at entry %d: caught up = %v, want %v", lag, committed, got, want)
				break
			}
		}
	}
}
