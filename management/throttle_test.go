package management

import (
	"testing"
	"time"
)

// Queries of large tables get a small share of a busy router's time, and are not delayed in an idle router.
func TestThrottle(t *testing.T) {
	const pages, work = 200, time.Millisecond
	start := time.Unix(1000, 0)
	for _, tt := range []struct {
		name        string
		other       float64 // CPUs used by other work
		least, most time.Duration
	}{
		{"idle", 0, pages * work, pages * work},
		{"busy", 1, (pages - 20) * pauseFactor * work, pages * (pauseFactor + 1) * work},
		{"half busy", fullLoadShare / 2, (pages - 20) * pauseFactor * work / 2, pages * (pauseFactor/2 + 1) * work},
	} {
		now := start
		var worked time.Duration
		p := throttle{cpuTime: func() time.Duration {
			return gcFactor*worked + time.Duration(tt.other*float64(now.Sub(start)))
		}}
		for range pages {
			now = now.Add(p.delay(now))
			from := now
			now = now.Add(work)
			worked += work
			p.recordWork(from, now)
		}
		if took := now.Sub(start); took < tt.least || took > tt.most {
			t.Errorf("%s: %d pages of %v took %v, want %v to %v", tt.name, pages, work, took, tt.least, tt.most)
		}
	}
}

// The delay of a page is bounded however much work is owed, and the first few pages are not delayed.
func TestThrottleBounds(t *testing.T) {
	now := time.Unix(1000, 0)
	var p throttle
	p.recordWork(now, now.Add(burstAllowance/pauseFactor))
	if wait := p.delay(now.Add(burstAllowance / pauseFactor)); wait > 0 {
		t.Errorf("the first page waits %v", wait)
	}
	for range 100 {
		p.recordWork(now, now.Add(time.Second))
		now = now.Add(time.Second)
		if wait := p.delay(now); wait != maxPause {
			t.Errorf("after a second of work the next page waits %v, want %v", wait, maxPause)
		}
	}
	if wait := p.delay(now.Add(burstAllowance + maxPause)); wait > 0 {
		t.Errorf("after the rest a page waits %v", wait)
	}
}
