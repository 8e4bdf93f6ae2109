// Package clock gives the members of a cluster a common time: the median of their wall clocks
// (QUEUE 13.6). It also finds the steps of a clock (QUEUE 13.11).
package clock

import (
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// A reading bounds what a member's clock showed at Median.start, in Unix nanoseconds. It advances
// with the monotonic clock, so a step of the local wall clock does not move it.
type reading struct{ low, high int64 }

// unbounded agrees with any local time. Sums with it do not overflow.
var unbounded = reading{math.MinInt64 / 2, math.MaxInt64 / 4 * 3}

// A Median computes the cluster's common time at one member, from its measurements of the other
// members' clocks. It is safe for concurrent use.
type Median struct {
	self   string
	wall   func(time.Time) time.Time
	start  time.Time
	bounds atomic.Pointer[reading] // the range to which At clamps the local clock
	agreed atomic.Pointer[reading] // the range in which the local clock agrees with the middle clock, or both; for Skew

	mu     sync.Mutex
	others map[string]reading // by member id; a member that has fallen silent keeps its last reading
}

// New returns the Median that computes the cluster's common time at the member self. wall, if not
// nil, replaces the local wall clock.
func New(self string, wall func() time.Time) *Median {
	m := &Median{self: self, wall: func(now time.Time) time.Time { return now }, start: time.Now(), others: map[string]reading{}}
	if wall != nil {
		m.wall = func(time.Time) time.Time { return wall() }
	}
	m.update()
	return m
}

// At converts a result of time.Now to the common time. That is exactly the local time while no
// measurement contradicts it.
func (m *Median) At(now time.Time) time.Time { return m.clamp(now, m.bounds.Load()) }

func (m *Median) clamp(now time.Time, bounds *reading) time.Time {
	elapsed := int64(now.Sub(m.start))
	return time.Unix(0, min(max(m.wall(now).UnixNano(), bounds.low+elapsed), bounds.high+elapsed))
}

// Skew returns by how much the local clock is ahead of the common time. With an even number of
// members, the two middle clocks are compared with each other.
func (m *Median) Skew() time.Duration {
	now := time.Now()
	return m.wall(now).Sub(m.clamp(now, m.agreed.Load()))
}

// Report returns the present time of each known clock in Unix nanoseconds, for another member's
// [Median.Learn].
func (m *Median) Report() map[string]int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	times := map[string]int64{m.self: m.wall(now).UnixNano()}
	for id, r := range m.others {
		if r != unbounded {
			times[id] = r.low + (r.high-r.low)/2 + int64(now.Sub(m.start))
		}
	}
	return times
}

// Learn records the [Median.Report] that the member from has made between asked and now. Its times
// for other members are used only if there is no reading for them yet. A member of an earlier
// release reports nothing, and is assumed to agree with the local clock. Readings for which
// isMember is false are dropped.
func (m *Median) Learn(from string, report map[string]int64, asked time.Time, isMember func(id string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.others[from] = unbounded
	for id, at := range report {
		if _, known := m.others[id]; id == from || !known {
			m.others[id] = reading{at - int64(time.Since(m.start)), at - int64(asked.Sub(m.start))}
		}
	}
	maps.DeleteFunc(m.others, func(id string, _ reading) bool { return id == m.self || !isMember(id) })
	m.update()
}

// update recomputes m.bounds and m.agreed. If there are two middle clocks, the one nearer to the
// local clock counts, so only a majority overrules the local clock.
func (m *Median) update() {
	lows, highs := []int64{unbounded.low}, []int64{unbounded.high}
	for _, r := range m.others {
		lows, highs = append(lows, r.low), append(highs, r.high)
	}
	slices.Sort(lows)
	slices.Sort(highs)
	earlier, later := len(m.others)/2, (len(m.others)+1)/2
	m.bounds.Store(&reading{lows[earlier], highs[later]})
	m.agreed.Store(&reading{lows[later], highs[earlier]})
}
