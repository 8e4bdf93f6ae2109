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

// errSilent is what the network is to a member whose disk does not answer, and what that tells others.
func (m *Member) errSilent() error {
	return fmt.Errorf("the disk of member %s does not answer", m.opt.Member)
}

const whyStuck = "no majority stores what it sends, so nothing is accepted: look at the other members and their disks"

// A task is something that may take too long. The zero value is none under way.
type task struct {
	since  atomic.Pointer[time.Time]
	exempt atomic.Pointer[time.Time] // the task is not overdue before then
}

func (t *task) begin() {
	now := time.Now()
	t.since.Store(&now)
}

func (t *task) end() { t.since.Store(nil) }

// slowestDisk is the rate, in bytes per second, below which a disk that stores a large batch counts as hanging.
const slowestDisk = 2 << 20

// allow grants the time that a large batch may keep the disk busy. That also delays the writes after it.
func (t *task) allow(bytes int64) {
	until := time.Now().Add(time.Duration(bytes/slowestDisk) * time.Second)
	if before := t.exempt.Load(); before == nil || until.After(*before) {
		t.exempt.Store(&until)
	}
}

func (t *task) overdue(limit time.Duration) bool {
	since, exempt := t.since.Load(), t.exempt.Load()
	return since != nil && time.Since(*since) > limit && (exempt == nil || time.Since(*exempt) > limit)
}

// progress is what was seen of the commits of a leader.
type progress struct {
	committed uint64
	since     time.Time // zero = nothing waits
}

// stands looks at a log, which may be nil, and returns for how long it has been seen to lead while none of its entries got to a majority.
func (p *progress) stands(log *raft.Raft) time.Duration {
	if log == nil || log.State() != raft.Leader || log.CommitIndex() == log.LastIndex() {
		*p = progress{}
		return 0
	}
	if at := log.CommitIndex(); at != p.committed || p.since.IsZero() {
		*p = progress{at, time.Now()}
	}
	return time.Since(p.since)
}

// watched is the log of a member and its votes, with an eye on its disk.
type watched struct {
	raft.LogStore
	raft.StableStore
	m       *Member
	written func(bytes int) // is called after each append
}

// StoreLog is raft's.
func (w *watched) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

// StoreLogs is raft's.
func (w *watched) StoreLogs(list []*raft.Log) error {
	size := 0
	for _, l := range list {
		if isStandIn(l) { // one that has just lost the lead may send it; see snapshotEntry
			return errors.New("an entry only stands for another")
		}
		err := w.m.state.applied.Load().check(l.Index, l.Term)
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
	w.m.writing.begin()
	defer w.m.writing.end()
	store := func() error { return w.LogStore.StoreLogs(list) }
	err := w.write(store)
	if outOfSpace(err) && w.m.releaseLogReserve() {
		err = w.write(store)
	}
	if err == nil {
		w.written(size)
	}
	w.m.noRoom.Store(err != nil) // any other error ends its part
	return err
}

// maxUnapplied is how many bytes of entries may wait for a busy store. Raft holds them in memory.
const maxUnapplied = 32 << 20

// awaitStore applies backpressure to the leader while this member's store is slower than its log.
func (w *watched) awaitStore() {
	for w.m.applying.since.Load() != nil && w.m.segments.Load().Excess(maxUnapplied) > w.m.state.handed.Load() {
		time.Sleep(5 * time.Millisecond)
	}
}

// DeleteRange is raft's.
func (w *watched) DeleteRange(first, last uint64) error {
	return w.write(func() error { return w.LogStore.DeleteRange(first, last) })
}

// Set is raft's.
func (w *watched) Set(key, value []byte) error {
	return w.write(func() error { return w.StableStore.Set(key, value) })
}

// SetUint64 is raft's, which would end the process when its term is not written, and the router with it. It need not know: a member
// that has failed stores neither an entry nor whom it votes for, and so promises nothing in that term.
func (w *watched) SetUint64(key []byte, value uint64) error {
	if err := w.write(func() error { return w.StableStore.SetUint64(key, value) }); err != nil {
		w.m.fail(err)
	}
	return nil
}

// write has the member leave at the first error of its disk, but for want of room. Raft would try again, and an fsync that succeeds
// says nothing of what an earlier one has lost.
func (w *watched) write(do func() error) error {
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

// watch has a member say nothing while its disk hangs. Its word that it leads would keep the others from electing somebody who
// can, since that needs no disk. A leader that waits for the disks of others stays, and says so.
func (m *Member) watch() {
	tick := time.NewTicker(m.opt.Watchdog / 4)
	defer tick.Stop()
	var commits progress
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-tick.C:
		}
		silent := m.writing.overdue(m.opt.Watchdog) || (m.applying.overdue(m.opt.Watchdog) && !m.followerWaitsForSpace())
		if was := m.silent.Swap(silent); silent && !was {
			m.opt.Logf("member %s: a write to its disk takes more than %v: it says nothing until that is done", m.opt.Member, m.opt.Watchdog)
		}
		if silent {
			m.streams.cut()
		}
		stuck := commits.stands(m.log.Load()) > m.opt.Watchdog && !silent
		if was := m.stuck.Swap(stuck); stuck && !was {
			m.opt.Logf("member %s: %s", m.opt.Member, whyStuck)
		}
	}
}
