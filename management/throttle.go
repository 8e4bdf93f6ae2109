package management

import (
	"sync"
	"time"
)

// A throttle keeps queries of large tables from taking CPU away from message traffic. In a busy router, each period of query work
// is followed by a pause many times as long. The client spends several times more CPU on a page than the router does, possibly on
// the same machine, so the pause limits both. An idle router does not pause.
type throttle struct {
	cpuTime func() time.Duration // CPU time used by the process; if nil, the router always counts as busy

	mu       sync.Mutex
	resumeAt time.Time // when the pause for the work so far ends

	load        float64       // the router's load apart from queries, from 0 to 1
	sampleStart time.Time     // start of the current load sample
	sampleCPU   time.Duration // CPU time of the process at the start of the sample
	sampleWork  time.Duration // query work done during the sample
}

const (
	pauseFactor = 110 // pause per unit of work, at full load
	// burstAllowance is the pause that can accumulate before a page has to wait, so that a table of moderate size is returned
	// without delay.
	burstAllowance = 100 * time.Millisecond
	// maxPause bounds the delay of one page. The tools time out after 5 s.
	maxPause = 250 * time.Millisecond

	// fullLoadShare is the fraction of one CPU, spent on other work, at which the router counts as fully loaded.
	fullLoadShare = 0.2
	// gcFactor accounts for garbage collection, which costs about as much again as the query work itself.
	gcFactor = 2
	// minSample is the shortest interval over which the load is measured.
	minSample = 10 * time.Millisecond
)

// recordWork adds the pause that is owed for query work done between from and to.
func (p *throttle) recordWork(from, to time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sampleWork += to.Sub(from)
	p.sampleLoad(to)
	if p.resumeAt.Before(from) {
		p.resumeAt = from
	}
	p.resumeAt = p.resumeAt.Add(time.Duration(pauseFactor * p.load * float64(to.Sub(from))))
	if latest := to.Add(burstAllowance + maxPause); p.resumeAt.After(latest) {
		p.resumeAt = latest
	}
}

// sampleLoad updates p.load from the CPU time spent on other work than queries, and starts a new sample, if the current one has
// lasted minSample. The caller holds p.mu.
func (p *throttle) sampleLoad(now time.Time) {
	if p.cpuTime == nil {
		p.load = 1
		return
	}
	elapsed := now.Sub(p.sampleStart)
	if elapsed < minSample {
		return
	}
	used := p.cpuTime()
	if !p.sampleStart.IsZero() {
		other := used - p.sampleCPU - gcFactor*p.sampleWork
		p.load = min(max(other.Seconds()/elapsed.Seconds()/fullLoadShare, 0), 1)
	}
	p.sampleStart, p.sampleCPU, p.sampleWork = now, used, 0
}

// delay returns how long to pause before the next page.
func (p *throttle) delay(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return max(0, p.resumeAt.Add(-burstAllowance).Sub(now))
}
