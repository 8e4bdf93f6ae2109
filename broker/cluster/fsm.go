package cluster

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
)

// errSuperseded is the result of an entry that belongs to an earlier epoch (run of a leader's
// broker), or follows a lost entry.
var errSuperseded = errors.New("another member is the leader now")

// An fsm is Raft's state machine: it applies committed entries to the member's store. Raft's FSM
// goroutine owns the fields that are not atomic.
type fsm struct {
	dir             string
	open            func() (*store.Store, error)
	getLog          func(uint64, *raft.Log) error
	fail            func(error) // reports that the store can no longer follow the log
	storeWrite      *writeTimer
	onQueuesChanged func()       // called when the set of durable queues has changed
	onRestored      func() error // called when a snapshot has replaced the store
	freeSpace       func() bool  // tries to free disk space for a snapshot that is being received
	takeSnapshot    func()       // tries to advance snapshot.json to the store's position

	copyMu       sync.Mutex            // keeps two outgoing snapshots from counting on the same free space
	copying      atomic.Int32          // outgoing snapshots that are being prepared; no entry is trimmed meanwhile
	awaitsResync atomic.Bool           // the store had damaged records when it was opened; see Status.AwaitsResync
	damage       atomic.Int32          // the worst damageLevel that was noted since the store was opened
	unusable     atomic.Pointer[error] // why a copy of the store has failed its check
	snapshotMu   sync.Mutex            // serializes changes of snapshot.json

	store   atomic.Pointer[store.Store] // the member's store; nil if it could never be opened
	mark    mark
	applied atomic.Pointer[mark] // the Raft log position that the store has committed
	// used is the latest Raft log position of the last run (epoch) of a leader's broker that stored
	// any operations; in-memory state from earlier runs is outdated. Until there is such a run, it
	// is the position that the store was opened with or that setMark has set.
	used          atomic.Pointer[mark]
	index         atomic.Uint64                 // the index of the last entry that the store has committed; a copy of applied.Index
	lastReceived  atomic.Uint64                 // the last entry that was passed to ApplyBatch
	lastCompleted atomic.Uint64                 // the last entry of a batch that ApplyBatch has completed
	id            atomic.Pointer[string]        // the cluster's id; a copy of mark.Cluster, for other goroutines
	digests       atomic.Pointer[[]storeDigest] // the last few hashes of the store's contents, oldest first
	applyErr      error                         // the first error in applying an entry; no later entry may be applied

	// A batch that spans several entries is not kept in memory. It is read from the log when its
	// last entry is committed.
	parts     []uint64 // indexes of the batch's entries so far
	partBytes int64
}

// openStore opens the store, resets the fsm to the Raft log position that the store has recorded,
// and calls onQueuesChanged. It first deletes a partly received snapshot, and installs a complete
// one if it is waiting, as it may after a crash.
func (s *fsm) openStore() error {
	os.Remove(s.partialPath())
	if _, err := os.Stat(s.incomingPath()); err == nil {
		if err := store.Install(s.dir, s.incomingPath()); err != nil {
			return err
		}
	}
	opened, err := s.open()
	if err != nil {
		return err
	}
	if s.mark, err = parseMark(opened.Mark()); err != nil {
		return errors.Join(fmt.Errorf("%s: %w", s.dir, err), opened.Close())
	}
	s.store.Store(opened)
	s.damage.Store(0)
	s.awaitsResync.Store(opened.HasDamagedRecords())
	s.unusable.Store(nil)
	s.used.Store(new(s.mark))
	s.publishMark()
	id := s.mark.Cluster
	s.id.Store(&id)
	s.parts, s.partBytes, s.applyErr = nil, 0, nil
	s.lastCompleted.Store(0)
	s.digests.Store(nil)
	s.onQueuesChanged()
	return nil
}

// stopWaiting keeps a store that waits for disk space from blocking Raft's shutdown. The entries
// stay in the log.
func (s *fsm) stopWaiting() {
	if opened := s.store.Load(); opened != nil {
		opened.StopWaiting()
	}
}

// publishMark makes s.mark, the store's position in the Raft log, visible to other goroutines.
func (s *fsm) publishMark() {
	at := s.mark
	s.applied.Store(&at)
	s.index.Store(at.Index)
	s.noteUse(&at)
}

// noteUse records at as the log position of the latest broker operation, unless its epoch (run of a
// leader's broker) has had no operations.
func (s *fsm) noteUse(at *mark) {
	if at.Number > 0 {
		s.used.Store(at)
	}
}

func (s *fsm) incomingPath() string { return filepath.Join(s.dir, "incoming.db") }
func (s *fsm) partialPath() string  { return s.incomingPath() + ".part" }

// Apply implements raft.FSM.
func (s *fsm) Apply(l *raft.Log) any { return s.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch implements raft.BatchingFSM. It applies the entries to the store and waits for the
// commit. The result of each entry is an error, nil, or a mark (see applyEntry). Once an entry has
// failed to apply, every result is that error.
func (s *fsm) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	var ops [][]byte // operations of accepted entries that are not in the store yet
	for i, l := range logs {
		s.lastReceived.Store(l.Index)
		if l.Type != raft.LogCommand || l.Index <= s.mark.Index || s.applyErr != nil {
			continue
		}
		var err error
		ops, answers[i], err = s.applyEntry(ops, l)
		s.failOn(err)
	}
	if s.applyErr == nil {
		s.failOn(s.flush(ops))
	}
	if s.applyErr != nil {
		for i := range answers {
			answers[i] = s.applyErr
		}
	} else {
		s.lastCompleted.Store(logs[len(logs)-1].Index)
	}
	return answers
}

// failOn records and reports err, unless it is nil, so that no more entries are applied. The store
// stays at the last entry that it has applied completely.
func (s *fsm) failOn(err error) {
	if err != nil {
		s.applyErr = fmt.Errorf("cannot apply the Raft log after entry %d: %w", s.index.Load(), err)
		s.fail(s.applyErr)
	}
}

// A storeDigest is a hash of a store's queue ids and message sequence numbers at a Raft log index,
// for detecting a member whose store differs. Members exchange it as JSON, in Status.Notes.
type storeDigest struct{ Index, Digest uint64 }

func (s *fsm) recentDigests() []storeDigest {
	if last := s.digests.Load(); last != nil {
		return *last
	}
	return nil
}

// recordDigest checkpoints the store and records a hash of its queue ids and message sequence
// numbers. All members do so at the same log index, so that they can compare their stores.
func (s *fsm) recordDigest(index uint64) (err error) {
	opened, n := s.store.Load(), storeDigest{Index: index}
	s.storeWrite.begin()
	err = opened.Checkpoint()
	s.storeWrite.end()
	if err == nil {
		n.Digest, err = opened.Digest()
	}
	if err == nil {
		last := append(s.recentDigests(), n)
		last = slices.Clone(last[max(0, len(last)-4):])
		s.digests.Store(&last)
	}
	return err
}

// applyEntry moves the store's log position (mark) past an entry and appends its operations to ops,
// which the caller flushes. For an entry that needs the store to be current, applyEntry flushes
// them itself. A part of an unfinished batch is only noted. answer is the entry's result for Raft:
// fsm.used for a new epoch, errSuperseded if the entry is ignored, or nil. err means that the store
// cannot follow the log.
func (s *fsm) applyEntry(ops [][]byte, l *raft.Log) (_ [][]byte, answer any, err error) {
	e := entry(l.Data)
	if err := e.check(); err != nil {
		return nil, nil, err
	}
	switch {
	case e.kind() == entryDigest:
		if len(s.parts) == 0 {
			s.mark.Index, s.mark.Term = l.Index, l.Term
		}
		if err := s.flush(ops); err != nil {
			return nil, nil, err
		}
		return nil, nil, s.recordDigest(l.Index)
	case e.kind() == entryOpenEpoch:
		s.noteUse(new(s.mark))
		s.parts, s.partBytes = nil, 0
		s.mark.Index, s.mark.Term, s.mark.Epoch, s.mark.Number = l.Index, l.Term, l.Index, 0
		return ops, *s.used.Load(), nil
	case e.epoch() != s.mark.Epoch || e.number() != s.mark.Number+uint64(len(s.parts))+1:
		return ops, errSuperseded, nil
	case e.kind() == entryWhole && len(s.parts) == 0:
		s.mark.Index, s.mark.Term, s.mark.Number = l.Index, l.Term, e.number()
		return append(ops, e.ops()), nil, nil
	}
	s.parts, s.partBytes = append(s.parts, l.Index), s.partBytes+int64(len(e))
	if e.kind() == entryPart {
		return ops, nil, nil
	}
	if err := s.flush(ops); err != nil {
		return nil, nil, err
	}
	parts := s.parts
	s.storeWrite.extendFor(s.partBytes)
	s.parts, s.partBytes = nil, 0
	s.mark.Index, s.mark.Term, s.mark.Number = l.Index, l.Term, e.number()
	return nil, nil, s.writeToStore(s.readParts(parts))
}

// readParts reads the log entries at indexes, which form one batch, and yields their operations in
// chunks of whole frames. The entries may end in the middle of a frame. A read error ends the
// sequence.
func (s *fsm) readParts(indexes []uint64) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) {
		var rest []byte
		for i, index := range indexes {
			var l raft.Log
			if err := s.getLog(index, &l); err != nil {
				yield(nil, err)
				return
			}
			chunk := entry(l.Data).ops()
			if len(rest) > 0 {
				chunk = append(rest, chunk...)
			}
			if rest = nil; i < len(indexes)-1 {
				n := store.WholeFrames(chunk)
				chunk, rest = chunk[:n], chunk[n:]
			}
			if len(chunk) > 0 && !yield(chunk, nil) {
				return
			}
		}
	}
}

// flush commits ops and the current Raft log position to the store, and waits for the result. It
// does nothing if the position has not moved.
func (s *fsm) flush(ops [][]byte) error {
	if s.mark == *s.applied.Load() {
		return nil
	}
	return s.writeToStore(func(yield func([]byte, error) bool) {
		for _, chunk := range ops {
			if !yield(chunk, nil) {
				return
			}
		}
	})
}

// writeToStore commits encoded operations together with the current Raft log position, and waits
// for the result. It publishes the position on success, and calls onQueuesChanged if the set of
// queues has changed.
func (s *fsm) writeToStore(chunks iter.Seq2[[]byte, error]) error {
	opened, done := s.store.Load(), make(chan error, 1)
	declared := opened.Declared()
	s.storeWrite.begin()
	opened.ReplicateChunks(chunks, s.mark.encode(), func(err error) { done <- err })
	err := <-done
	s.storeWrite.end()
	if opened.Declared() != declared {
		s.onQueuesChanged()
	}
	if err == nil {
		s.publishMark()
	}
	return err
}

// Snapshot implements raft.FSM. It copies nothing, because the store's file is the snapshot. It
// fails once an entry has failed to apply.
func (s *fsm) Snapshot() (raft.FSMSnapshot, error) {
	p := &fsmSnapshot{store: s.store.Load(), stored: s.mark.Index}
	if len(s.parts) > 0 { // the parts of an unfinished batch exist only in the log, which must keep them
		p.index, p.term = s.mark.Index, s.mark.Term
	}
	return p, s.applyErr
}

// Restore implements raft.FSM. It ignores the reader, and replaces the store with the snapshot that
// was received into incoming.db, if there is one. After an error no more entries are applied.
func (s *fsm) Restore(io.ReadCloser) error {
	if _, err := os.Stat(s.incomingPath()); err != nil {
		return nil // the snapshot is this member's own store
	}
	s.store.Load().Close() // errors do not matter, because the store is being replaced
	err := s.openStore()
	if err == nil {
		err = s.onRestored()
	}
	s.failOn(err)
	return err
}

// An fsmSnapshot is the position of the store in the log when Raft asked for a snapshot.
type fsmSnapshot struct {
	store       *store.Store
	stored      uint64 // index of the last entry that the store has applied
	index, term uint64 // override the position that Raft chose for the snapshot; 0 = no override
}

// Persist implements raft.FSMSnapshot. It checkpoints the store and records its position in to,
// which must be a *snapshotSink. It writes no data to the sink and does not close it.
func (p *fsmSnapshot) Persist(to raft.SnapshotSink) error {
	if err := p.store.Checkpoint(); err != nil {
		return err
	}
	sink := to.(*snapshotSink)
	sink.stored = p.stored
	if p.index > 0 {
		sink.meta.Index, sink.meta.Term = p.index, p.term
	}
	return nil
}

// Release implements raft.FSMSnapshot.
func (p *fsmSnapshot) Release() {}

// setMark durably sets the store's cluster id and log position, and so makes it the reference of a
// new cluster. Raft must not be running.
func (s *fsm) setMark(m mark) error {
	s.acceptLosses()
	s.mark = m
	s.used.Store(&m)
	s.publishMark()
	s.id.Store(&m.Cluster)
	done := make(chan error, 1)
	opened := s.store.Load()
	opened.Replicate(nil, s.mark.encode(), func(err error) { done <- err })
	if err := <-done; err != nil {
		return err
	}
	return opened.Checkpoint()
}

// clusterID returns the id of the cluster that the store belongs to, or "".
func (s *fsm) clusterID() string {
	if id := s.id.Load(); id != nil {
		return *id
	}
	return ""
}
