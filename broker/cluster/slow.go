package cluster

import (
	"slices"
	"time"
)

// A disk is slow if its syncs take slowFactor times as long as those of a majority, and at least
// slowMargin longer (QUEUE 13.3).
const (
	slowFactor = 3
	slowMargin = 20 * time.Millisecond
)

// syncTimeOfFastest returns the longest sync time among the count fastest voters in members. known
// is false if count is 0, or fewer than count voters report a sync time.
func syncTimeOfFastest(count int, members []*Status) (_ time.Duration, known bool) {
	var times []time.Duration
	for _, s := range members {
		if s.Votes && s.SyncTime != nil {
			times = append(times, *s.SyncTime)
		}
	}
	if count == 0 || len(times) < count {
		return 0, false
	}
	slices.Sort(times)
	return times[count-1], true
}

// isSlow reports whether a disk with the sync time own is much slower than the disks of a majority
// formed by the other members.
func isSlow(own time.Duration, others []*Status, voters int) bool {
	majority, known := syncTimeOfFastest(voters/2+1, others)
	return known && own > slowFactor*majority && own > majority+slowMargin
}

// probeSlowDisks makes the members of an idle cluster sync an empty entry while any member's disk
// counts as slow, so that the disk's recovery is noticed. It returns the index of the last entry,
// which the caller passes to the next call as before.
func (m *Member) probeSlowDisks(others []*Status, before uint64) (last uint64) {
	self, node := m.Status(), m.raft.Load()
	isSlowAndIdle := func(s *Status) bool { return s.Slow && s.Applied >= self.Last }
	if node != nil && self.State == Active && self.Last == before && (isSlowAndIdle(&self) || slices.ContainsFunc(others, isSlowAndIdle)) {
		node.Barrier(m.opt.ElectionTimeout / 4)
	}
	return self.Last
}

// ReportWilling tells the other members, through [Status.Willing], whether this router would take
// over from a slow or unconfigured leader.
func (m *Member) ReportWilling(willing bool) { m.willing.Store(willing) }
