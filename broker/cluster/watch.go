package cluster

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
)

// errSilent is what the network is to a member whose disk does not answer, and what that tells others.
func (m *Member) errSilent() error {
	return fmt.Errorf("the disk of member %s does not answer", m.opt.Member)
}

const whyStuck = "no majority stores what it sends, so nothing is accepted: look at the other members and their disks"

// A task is something that may take too long. The zero value is none under way.
type task struct{ since atomic.Pointer[time.Time] }

func (t *task) begin() {
	now := time.Now()
	t.since.Store(&now)
}

func (t *task) end() { t.since.Store(nil) }

func (t *task) overdue(limit time.Duration) bool {
	since := t.since.Load()
	return since != nil && time.Since(*since) > limit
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
	m *Member
}

// StoreLog is raft's.
func (w *watched) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

// StoreLogs is raft's.
func (w *watched) StoreLogs(list []*raft.Log) error {
	octets := 0
	for _, l := range list {
		if l.Type == raft.LogCommand && len(l.Data) == 0 { // one that has just lost the lead may send it; see snapshotEntry
			return errors.New("an entry only stands for another")
		}
		octets += len(l.Data)
	}
	w.m.entries.Add(int64(len(list)))
	w.m.octets.Add(int64(octets))
	w.m.writing.begin()
	defer w.m.writing.end()
	err := w.write(func() error { return w.LogStore.StoreLogs(list) })
	w.m.noRoom.Store(err != nil) // any other error ends its part
	return err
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
		err = store.Guarded(do)
	}
	// Where its file cannot grow, bbolt passes on the text of the error only.
	if err != nil && !strings.Contains(err.Error(), syscall.ENOSPC.Error()) {
		w.m.fail(err)
	}
	return err
}

// How much of the log is kept behind what the store has, for members that were away: about so many octets, but never fewer
// entries than a single batch may take.
const (
	keptOctets  = 256 << 20
	keptEntries = 1024
	mostKept    = 1 << 18
)

// keptOf is how many entries of the log are kept that are on average as long as these.
func keptOf(entries, octets int64) uint64 {
	if entries == 0 {
		return keptEntries
	}
	return uint64(min(max(keptOctets/max(octets/entries, 1), keptEntries), mostKept))
}

// trim has the log as long as it should be.
func (m *Member) trim() {
	log := m.log.Load()
	kept := keptOf(m.entries.Load(), m.octets.Load())
	if log == nil {
		return
	}
	settings := log.ReloadableConfig()
	if kept > settings.TrailingLogs/2 && kept < settings.TrailingLogs*2 {
		return
	}
	settings.TrailingLogs = kept
	if err := log.ReloadConfig(settings); err != nil {
		m.opt.Logf("member %s: %v", m.opt.Member, err)
	}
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
		silent := m.writing.overdue(m.opt.Watchdog) || m.applying.overdue(m.opt.Watchdog)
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
