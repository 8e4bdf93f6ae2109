package cluster

import (
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/internal/format"
)

// errDiskHung is the error for all requests to and from a member whose disk is not responding.
func (m *Member) errDiskHung() error {
	return fmt.Errorf("the disk of member %s is not responding", m.opt.Member)
}

const whyCommitsStalled = "no majority stores the leader's entries, so no messages are accepted: check the other members and their disks"

// A writeTimer tracks how long a disk write has been in progress. The zero value means that none is.
type writeTimer struct {
	since      atomic.Pointer[time.Time]
	graceUntil atomic.Pointer[time.Time] // the watchdog's limit counts from this time at the earliest
}

func (t *writeTimer) begin() {
	now := time.Now()
	t.since.Store(&now)
}

func (t *writeTimer) end() { t.since.Store(nil) }

// minDiskRate is the rate, in bytes per second, below which a disk that stores a large batch counts as hanging.
const minDiskRate = 2 << 20

// extendFor grants the time that a large batch may keep the disk busy. That also delays the writes after it.
func (t *writeTimer) extendFor(bytes int64) {
	until := time.Now().Add(time.Duration(bytes/minDiskRate) * time.Second)
	if before := t.graceUntil.Load(); before == nil || until.After(*before) {
		t.graceUntil.Store(&until)
	}
}

func (t *writeTimer) overdue(limit time.Duration) bool {
	since, exempt := t.since.Load(), t.graceUntil.Load()
	return since != nil && time.Since(*since) > limit && (exempt == nil || time.Since(*exempt) > limit)
}

// A commitProgress tracks when a leader's commit index last advanced.
type commitProgress struct {
	committed uint64
	since     time.Time // zero = no entry is waiting to commit
}

// stalledFor samples a Raft node, which may be nil. It returns how long the node has been the leader with pending entries and no
// new commit.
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

// A guardedLog wraps the Raft log and vote storage. It validates appended entries, times writes for the watchdog, and turns disk
// errors into a failure of the member instead of a panic in Raft.
type guardedLog struct {
	raft.LogStore
	raft.StableStore
	m        *Member
	onAppend func(bytes int) // called after each append
}

// StoreLog implements raft.LogStore.
func (w *guardedLog) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (w *guardedLog) StoreLogs(list []*raft.Log) error {
	size := 0
	for _, l := range list {
		if isPlaceholder(l) { // a leader that was just deposed may send one; see snapshotEntry
			return errors.New("a placeholder entry cannot be stored")
		}
		err := w.m.fsm.applied.Load().checkDivergence(l.Index, l.Term)
		if l.Type > raft.LogConfiguration { // Raft would panic when it is committed
			err = format.Unknown(fmt.Sprintf("entry %d of the Raft log", l.Index), fmt.Sprintf("type %d", l.Type))
		}
		if err != nil {
			w.m.fail(err)
			return err
		}
		size += len(l.Data)
	}
	w.awaitStore()
	w.m.logWrite.begin()
	defer w.m.logWrite.end()
	store := func() error { return w.LogStore.StoreLogs(list) }
	err := w.write(store)
	if outOfSpace(err) && w.m.releaseLogReserve() {
		err = w.write(store)
	}
	if err == nil {
		w.onAppend(size)
	}
	w.m.logOutOfSpace.Store(err != nil) // any error other than a full disk has failed the member
	return err
}

// maxUnapplied is how many bytes of entries may wait for a busy store. Raft holds them in memory.
const maxUnapplied = 32 << 20

// awaitStore applies backpressure to the leader while this member's store is slower than its log.
func (w *guardedLog) awaitStore() {
	for w.m.storeWrite.since.Load() != nil && w.m.segments.Load().Excess(maxUnapplied) > w.m.fsm.lastReceived.Load() {
		time.Sleep(5 * time.Millisecond)
	}
}

// DeleteRange implements raft.LogStore.
func (w *guardedLog) DeleteRange(first, last uint64) error {
	return w.write(func() error { return w.LogStore.DeleteRange(first, last) })
}

// Set implements raft.StableStore.
func (w *guardedLog) Set(key, value []byte) error {
	return w.write(func() error { return w.StableStore.Set(key, value) })
}

// SetUint64 implements raft.StableStore. It hides errors, because Raft panics if it cannot store its term, which would crash the
// router. This is safe: the member fails, and a failed member stores neither entries nor votes, so it promises nothing in that
// term.
func (w *guardedLog) SetUint64(key []byte, value uint64) error {
	if err := w.write(func() error { return w.StableStore.SetUint64(key, value) }); err != nil {
		w.m.fail(err)
	}
	return nil
}

// write calls do, and fails the member at any disk error other than a lack of space. Raft would retry, but a successful fsync does
// not prove that the data of an earlier, failed one is on disk.
func (w *guardedLog) write(do func() error) error {
	err := w.m.failure()
	if err == nil && w.m.opt.Fault != nil {
		err = w.m.opt.Fault()
	}
	if err == nil {
		err = do()
	}
	if err != nil && !outOfSpace(err) {
		w.m.fail(err)
	}
	return err
}

func outOfSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// runWatchdog cuts this member off from its peers while its disk hangs. Heartbeats need no disk, so a hung leader would otherwise
// prevent the election of a working one. A leader that waits for its followers' disks stays the leader and reports that.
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
		hung := m.logWrite.overdue(m.opt.Watchdog) || (m.storeWrite.overdue(m.opt.Watchdog) && !m.followerWaitsForSpace())
		if was := m.diskHung.Swap(hung); hung && !was {
			m.opt.Logf("member %s: a write to its disk has taken more than %v: it is disconnected from the cluster until the write completes", m.opt.Member, m.opt.Watchdog)
		}
		if hung {
			m.raftConns.closeAll()
		}
		stuck := commits.stalledFor(m.raft.Load()) > m.opt.Watchdog && !hung
		if was := m.commitsStalled.Swap(stuck); stuck && !was {
			m.opt.Logf("member %s: %s", m.opt.Member, whyCommitsStalled)
		}
	}
}
