package cluster

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// errDiskHung is the error for all requests to and from a member whose disk is not responding.
func (m *Member) errDiskHung() error {
	return fmt.Errorf("the disk of member %s is not responding", m.opt.Member)
}

const whyDiskHung = "its disk is not responding"

const whyCommitsStalled = "no majority stores the leader's entries, so no messages are accepted: check the other members and their disks"

// A writeTimer tracks how long a disk write has been in progress. The zero value means that none
// is.
type writeTimer struct {
	since      atomic.Pointer[time.Time]
	graceUntil atomic.Pointer[time.Time] // the watchdog's limit counts from this time at the earliest
}

func (t *writeTimer) begin() {
	now := time.Now()
	t.since.Store(&now)
}

func (t *writeTimer) end() { t.since.Store(nil) }

// minDiskRate is the rate, in bytes per second, below which a disk that stores a large batch counts
// as hanging.
const minDiskRate = 2 << 20

// extendFor starts a grace period for the time that writing bytes takes at minDiskRate, unless a
// longer one is running. It also covers the writes that follow.
func (t *writeTimer) extendFor(bytes int64) {
	until := time.Now().Add(time.Duration(bytes/minDiskRate) * time.Second)
	if before := t.graceUntil.Load(); before == nil || until.After(*before) {
		t.graceUntil.Store(&until)
	}
}

// overdue reports whether a write is in progress, and more than limit has passed since both its
// start and the end of the grace period.
func (t *writeTimer) overdue(limit time.Duration) bool {
	since := t.since.Load()
	return since != nil && time.Since(*since) > limit && !t.inGrace(limit)
}

// inGrace reports whether a grace period is running, or has ended within limit.
func (t *writeTimer) inGrace(limit time.Duration) bool {
	until := t.graceUntil.Load()
	return until != nil && time.Since(*until) <= limit
}

// A commitProgress tracks when a leader's commit index last advanced.
type commitProgress struct {
	committed uint64
	since     time.Time // zero = no entry is waiting to commit
}

// stalledFor samples a Raft node and updates p. It returns how long the node has been the leader
// with pending entries and no new commit, or 0 if it is nil or not in that state.
func (p *commitProgress) stalledFor(node *raft.Raft) time.Duration {
	if node == nil || node.State() != raft.Leader || node.CommitIndex() == node.LastIndex() {
		*p = commitProgress{}
		return 0
	}
	if at := node.CommitIndex(); at != p.committed || p.since.IsZero() {
		*p = commitProgress{at, time.Now()}
	}
	return time.Since(p.since)
}

// runWatchdog cuts this member off from its peers while its disk hangs. Heartbeats need no disk, so
// a hung leader would otherwise prevent the election of a working one. It also makes a leader that
// cannot commit step down.
func (m *Member) runWatchdog() {
	tick := time.NewTicker(m.opt.Watchdog / 4)
	defer tick.Stop()
	var commits commitProgress
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-tick.C:
		}
		hung := m.logWrite.overdue(m.opt.Watchdog) || m.logSync.overdue(m.opt.Watchdog) ||
			(m.storeWrite.overdue(m.opt.Watchdog) && !m.followerWaitsForSpace())
		if was := m.diskHung.Swap(hung); hung && !was {
			m.opt.Logf("member %s: a write to its disk has taken more than %v: it is disconnected from the cluster until the write completes", m.opt.Member, m.opt.Watchdog)
		}
		if hung {
			m.raftConns.closeAll()
		}
		if node := m.raft.Load(); commits.stalledFor(node) > m.opt.Watchdog && !hung {
			m.noteStalledCommits(node, commits.since)
		}
	}
}

// noteStalledCommits records that this leader has committed nothing since the given time, and steps
// down. It stays the leader while a voter catches up or stores a large batch, because a new leader
// would have to start that work again.
func (m *Member) noteStalledCommits(node *raft.Raft, since time.Time) {
	m.stalledEntry.Store(max(m.stalledEntry.Load(), node.CommitIndex()+1))
	catchesUp := func(s raft.Server) bool {
		return s.Suffrage == raft.Voter && m.followers.get(s.ID).mayStillStore(node.LastIndex(), since)
	}
	if m.fsm.copying.Load() > 0 || slices.ContainsFunc(raftServers(node), catchesUp) || m.storeWrite.inGrace(m.opt.Watchdog) {
		m.logThrottled("stalled", "%s", whyCommitsStalled)
		return
	}
	m.stepDown(whyCommitsStalled)
}
