package cluster

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/raftlog"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
)

// A guardedLog wraps the Raft log and vote storage. It validates appended entries, times writes for
// the watchdog, and turns disk errors into a failure of the member instead of a panic in Raft.
type guardedLog struct {
	*raftlog.Log
	syncer   *logSyncer
	m        *Member
	onAppend func(bytes int) // called after each append

	// truncated is set from the deletion of conflicting entries until the append that replaces
	// them. Raft updates its cached last index only after both steps. If the append failed, Raft
	// would assume that it still had the deleted entries, and panic when it applied them.
	truncated atomic.Bool
}

// StoreLog implements raft.LogStore.
func (w *guardedLog) StoreLog(l *raft.Log) error { return w.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements raft.LogStore.
func (w *guardedLog) StoreLogs(list []*raft.Log) error {
	err := w.failIfTruncated(w.append(list))
	w.truncated.Store(false)
	return err
}

// append appends entries to the Raft log, after waiting for a slow store. It refuses a placeholder
// for an unreadable entry, and fails the member if an entry has an unknown type or contradicts the
// store. On a full disk it releases the log's reserved disk space and retries once.
func (w *guardedLog) append(list []*raft.Log) error {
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
	if err := w.awaitStore(); err != nil {
		return err
	}
	w.m.logWrite.begin()
	defer w.m.logWrite.end()
	store := func() error { return w.Append(list) }
	err := w.write(store)
	if diskio.IsNoSpace(err) && w.m.releaseLogReserve() {
		err = w.write(store)
	}
	if err == nil {
		w.onAppend(size)
		err = w.syncer.add(list[0].Index, list[len(list)-1].Index, maySyncLater(w.m.raft.Load(), list))
	}
	w.m.logOutOfSpace.Store(diskio.IsNoSpace(err))
	return err
}

// failIfTruncated takes the member out of service if a write has failed after conflicting log
// entries were deleted, because Raft would assume that the log still has them. It returns err.
func (w *guardedLog) failIfTruncated(err error) error {
	if err != nil && w.truncated.Load() {
		w.m.logDamaged.Store(true)
		w.m.fail(fmt.Errorf("cannot replace the uncommitted entries of a former leader: %w", err))
	}
	return err
}

// maxUnapplied is how many bytes of entries may wait for a busy store. Raft holds them in memory.
const maxUnapplied = 32 << 20

// awaitStore blocks while the store is writing and more than maxUnapplied bytes of entries wait for
// it. This applies backpressure to the leader. Raft cannot vote meanwhile, so the wait ends with an
// error when the store's write is overdue.
func (w *guardedLog) awaitStore() error {
	m := w.m
	for !w.truncated.Load() && m.storeWrite.since.Load() != nil && m.segments.Load().Excess(maxUnapplied) > m.fsm.lastReceived.Load() {
		if m.storeWrite.overdue(m.opt.Watchdog) {
			return errors.New("the store has not applied the earlier entries")
		}
		time.Sleep(5 * time.Millisecond)
	}
	return nil
}

// DeleteRange implements raft.LogStore. Raft itself deletes only conflicting entries. A range that
// starts at 0 comes from dropStaleEntries.
func (w *guardedLog) DeleteRange(first, last uint64) error {
	if first > 0 {
		w.truncated.Store(true)
	}
	return w.failIfTruncated(w.write(func() error { return w.Log.DeleteRange(first, last) }))
}

// Set implements raft.StableStore. Raft uses it only for its vote, which a joining member must not
// give itself either.
func (w *guardedLog) Set(key, value []byte) error {
	if err := w.m.checkMayVote(); err != nil {
		return err
	}
	return w.setValue(key, value)
}

// SetUint64 implements raft.StableStore. It hides errors, because Raft panics if it cannot store
// its term, which would crash the router. This is safe: the member fails, and a failed member
// stores neither entries nor votes, so it promises nothing in that term.
func (w *guardedLog) SetUint64(key []byte, value uint64) error {
	if err := w.setValue(key, binary.BigEndian.AppendUint64(nil, value)); err != nil {
		w.m.fail(err)
	}
	return nil
}

// setValue stores a term or a vote, after the entries of the previous term. Raft stores its term
// again at each start, which needs no write.
func (w *guardedLog) setValue(key, value []byte) error {
	if err := w.syncer.awaitAll(); err != nil {
		return err
	}
	return w.write(func() error {
		if stored, _ := w.Get(key); bytes.Equal(stored, value) {
			return nil
		}
		if string(key) == keyCurrentTerm && binary.BigEndian.Uint64(value) > 0 {
			w.m.termsEntered.Add(1)
		}
		return w.m.timeSyncs(raftlog.SyncsPerValue, func() error { return w.Log.Set(key, value) })
	})
}

// write calls do and returns its error, or returns the member's failure without calling do. Any
// disk error that is not temporary fails the member. Raft would retry, but a successful fsync does
// not prove that the data of an earlier, failed one is on disk.
func (w *guardedLog) write(do func() error) error {
	err := w.m.failure()
	if err == nil && w.m.opt.Fault != nil {
		err = w.m.opt.Fault()
	}
	if err == nil {
		err = do()
	}
	if err != nil && !diskio.IsTemporary(err) {
		w.m.fail(err)
	}
	return err
}

// GetLog implements raft.LogStore. A damaged entry that is already applied is reported as trimmed,
// so a follower that needs it gets a snapshot. Any other damaged entry fails the member. Raft would
// panic on an error then, so it gets an empty placeholder entry, which the store rejects and which
// is never replicated.
func (w *guardedLog) GetLog(index uint64, l *raft.Log) error {
	err := w.Log.GetLog(index, l)
	if err == raft.ErrLogNotFound && w.m.logDamaged.Load() { // the entry may have been deleted and never replaced; see truncated
		*l = raft.Log{Index: index, Type: raft.LogCommand}
		return nil
	}
	if err == raft.ErrLogNotFound {
		return w.m.snapshotEntry(index, l)
	}
	if !errors.Is(err, errLogDamaged) {
		return err
	}
	if node := w.m.raft.Load(); node != nil && index <= node.AppliedIndex() {
		w.m.damagedApplied.Store(index)
		return raft.ErrLogNotFound
	}
	w.m.logDamaged.Store(true)
	w.m.fail(err)
	*l = raft.Log{Index: index, Type: raft.LogCommand}
	return nil
}

// isPlaceholder reports whether an entry is one that GetLog has returned in place of a damaged or
// deleted one.
func isPlaceholder(l *raft.Log) bool { return l.Type == raft.LogCommand && len(l.Data) == 0 }

// snapshotEntry sets l to a placeholder with the term of the snapshot's last entry, if this member
// is a follower and index is that entry. Otherwise it returns raft.ErrLogNotFound. Once the log has
// later entries, Raft looks for that term only in the log. Without the placeholder it would reject
// the entries after the snapshot, and be sent the same snapshot forever.
func (m *Member) snapshotEntry(index uint64, l *raft.Log) error {
	if node := m.raft.Load(); node == nil || node.State() != raft.Follower {
		return raft.ErrLogNotFound
	}
	at, err := snapshotStore{m.fsm}.read()
	if err != nil || at.Index != index {
		return raft.ErrLogNotFound
	}
	*l = raft.Log{Index: index, Term: at.Term, Type: raft.LogCommand}
	return nil
}

// snapshotPastDamage takes a snapshot if GetLog has found a damaged, applied entry since the last
// call, so that no follower needs the entry any more.
func (m *Member) snapshotPastDamage(node *raft.Raft) {
	index := m.damagedApplied.Swap(0)
	if index == 0 {
		return
	}
	m.opt.Logf("member %s: entry %d of its Raft log is damaged; followers that lack it will receive a snapshot", m.opt.Member, index)
	node.Snapshot() // if this fails, the next read of the entry triggers another attempt
}
