package cluster

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/raftlog"
	"qdrouter/internal/files/diskio"
)

// maxLogSize limits the bytes of applied entries that a member keeps. They let a member that was
// down catch up without a snapshot.
const maxLogSize = 256 << 20

// logBudget returns how many bytes of applied entries to keep: a quarter of the space that the
// queues could otherwise use, at least reserve/16 and at most maxLogSize. The log therefore shrinks
// as the disk fills, before the broker has to refuse messages. size is the log's current size, free
// the free disk space, and reserve the store's reserve, all in bytes.
func logBudget(size, free, reserve int64) int64 {
	return min(max((size+free-reserve)/4, reserve/16), maxLogSize)
}

// A trimmer deletes the oldest entries of the Raft log to keep it within a size limit (see
// logBudget). Raft's own compaction is turned off, because it counts entries instead of bytes.
type trimmer struct {
	m        *Member
	segments *raftlog.Log
	grown    atomic.Int64 // bytes appended since the last pass
	wake     chan struct{}
	stop     func() // ends the goroutine and waits for it
}

func newTrimmer(m *Member, segments *raftlog.Log) *trimmer {
	return &trimmer{m: m, segments: segments, wake: make(chan struct{}, 1)}
}

// onAppend counts appended bytes, and wakes the trimmer after each segment's worth.
func (t *trimmer) onAppend(bytes int) {
	t.m.space.appended.Add(int64(bytes))
	if t.grown.Add(int64(bytes)) >= raftlog.SegmentSize {
		signal(t.wake)
	}
}

// start runs a goroutine, until t.stop is called, that trims the log every second and when it is
// woken. Any error that is not temporary fails the member.
func (t *trimmer) start(node *raft.Raft) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	t.stop = func() { cancel(); <-done }
	go func() {
		defer close(done)
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			var err error
			select {
			case <-ctx.Done():
				return
			case <-t.wake:
			case <-tick.C:
				err = t.segments.Confirm()
			}
			if err == nil || diskio.IsTemporary(err) {
				err = t.trim(node)
			}
			if err != nil && !diskio.IsTemporary(err) {
				t.m.fail(err)
			}
		}
	}()
}

// trim deletes the oldest segments that exceed the budget and that no follower needs after its
// snapshot, and takes a snapshot if none covers them. It also deletes quarantined data if disk
// space is low, and restores the log's reserve.
func (t *trimmer) trim(node *raft.Raft) error {
	t.grown.Store(0)
	disk := t.m.fsm.store.Load().Stats()
	if disk.Free < 2*disk.Reserve {
		t.m.deleteQuarantine()
	}
	t.m.restoreLogReserve(disk)
	size := t.segments.Size()
	budget := logBudget(size, disk.Free, disk.Reserve)
	excess := min(t.segments.Excess(budget), node.AppliedIndex())
	excess = t.spareFollowers(node, excess, budget, max(budget, (size+disk.Free-disk.Reserve)*3/4))
	if excess == 0 {
		return nil
	}
	covered, err := t.deleteCovered(excess) // first, because a snapshot needs space
	if err != nil || covered >= min(excess, t.m.fsm.index.Load()) {
		return err
	}
	if node.Snapshot().Error() != nil {
		return nil // Raft has logged the reason, and the next pass tries again
	}
	_, err = t.deleteCovered(excess)
	return err
}

// spareFollowers lowers excess, the last entry to delete, so that the followers that got a snapshot
// can continue from it. They would otherwise need one snapshot after another. A follower that is
// faster than the traffic falls behind by less than the size of its snapshot, so the log may exceed
// its budget by twice that, up to limit bytes in all.
func (t *trimmer) spareFollowers(node *raft.Raft, excess uint64, budget, limit int64) uint64 {
	m := t.m
	if m.fsm.copying.Load() > 0 {
		return 0
	}
	for _, s := range raftServers(node) {
		m.followers.update(s.ID, func(f *follower) {
			switch {
			case f.position == 0:
			case node.State() != raft.Leader || (f.answered.IsZero() && !f.receiving):
				f.position = 0
			case t.segments.Excess(min(budget+2*f.size, limit)) < f.position:
				excess = min(excess, f.position-1)
			default:
				f.position = 0
				m.logThrottled("behind "+string(s.ID), "member %s falls further behind than the Raft log can keep, and will need another snapshot: "+
					"reduce the traffic, speed up its network link or disk, or free disk space on the leader", s.ID)
			}
		})
	}
	return excess
}

// deleteCovered deletes the entries up to last that the snapshot covers, and returns the index of
// the snapshot.
func (t *trimmer) deleteCovered(last uint64) (uint64, error) {
	at, err := snapshotStore{t.m.fsm}.read()
	if err != nil {
		return 0, err
	}
	return at.Index, t.segments.DeleteRange(0, min(last, at.Index))
}

// LogSize returns the size of the member's Raft log in bytes, or 0 if the log is not open.
func (m *Member) LogSize() int64 {
	if segments := m.segments.Load(); segments != nil {
		return segments.Size()
	}
	return 0
}
