// Package latency sums up how long syncs and commits take.
package latency

import (
	"math/bits"
	"slices"
	"sync"
	"time"
)

// A Histogram counts durations in microseconds, with four buckets per power of two.
type Histogram [4 * 32]uint64

// Add counts a duration.
func (l *Histogram) Add(d time.Duration) {
	us := uint64(max(d/time.Microsecond, 4))
	log := bits.Len64(us) - 1
	l[min(4*log+int(us>>(log-2)&3), len(l)-1)]++
}

// Quantile returns the upper bound of the bucket that contains the quantile q (0 to 1), or 0 if the
// histogram is empty.
func (l *Histogram) Quantile(q float64) time.Duration {
	var total, sum uint64
	for _, n := range l {
		total += n
	}
	for i, n := range l {
		if sum += n; n > 0 && float64(sum) >= q*float64(total) {
			return time.Duration((4+i%4+1)<<(i/4)/4) * time.Microsecond
		}
	}
	return 0
}

// A Meter records durations, such as those of disk syncs, and reports their recent median,
// quantiles and totals. It is safe for concurrent use.
type Meter struct {
	mu     sync.Mutex
	all    Histogram
	latest [5]time.Duration
	count  uint64
	total  time.Duration
}

// Add records a duration.
func (m *Meter) Add(d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.all.Add(d)
	m.latest[m.count%uint64(len(m.latest))] = d
	m.count++
	m.total += d
}

// Recent returns the median of the last five durations, which ignores a single stall. It is 0
// before the first.
func (m *Meter) Recent() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	sorted, n := m.latest, min(max(m.count, 1), uint64(len(m.latest)))
	slices.Sort(sorted[:n])
	return sorted[(n-1)/2]
}

// Quantile returns an upper bound of the quantile q (0 to 1) of all recorded durations; see
// [Histogram.Quantile].
func (m *Meter) Quantile(q float64) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.all.Quantile(q)
}

// Totals returns the number and the sum of all durations.
func (m *Meter) Totals() (count uint64, total time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.count, m.total
}
