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

// errSuperseded is what a leader is told whose entry comes too late, or behind one that was lost.
var errSuperseded = errors.New("another member leads now")

// A state is what the log makes of a member's store. The log's own goroutine has it.
type state struct {
	dir      string
	open     func() (*store.Store, error)
	getLog   func(uint64, *raft.Log) error
	fail     func(error) // tells the member that its store is not what the log says any more
	applying *task
	changed  func()       // is told that there are other queues
	restored func() error // is called when a snapshot has replaced the store
	makeRoom func() bool  // tries to free disk space for a snapshot that is being received

	copying      sync.Mutex  // lets no two copies of the store count on the same room
	copied       atomic.Bool // a copy was made for another member
	snapshotting sync.Mutex  // serializes changes of snapshot.json

	store   atomic.Pointer[store.Store] // others may look at it; nil if it could never be opened
	mark    mark
	applied atomic.Pointer[mark]    // mark, as far as the store has it
	index   atomic.Uint64           // mark.Index
	handed  atomic.Uint64           // the last entry that ApplyBatch was given
	done    atomic.Uint64           // the last entry of a batch that ApplyBatch has completed
	id      atomic.Pointer[string]  // mark.Cluster
	notes   atomic.Pointer[[]notes] // the last few
	broken  error                   // the store lacks entries since this, and must get no later ones

	// A batch that spans several entries is not kept in memory. It is read from the log when its last entry is committed.
	parts     []uint64 // indexes of its entries until now
	partBytes int64
}

// start opens the store, or the one that was to take its place when the process ended.
func (s *state) start() error {
	os.Remove(s.partial())
	if _, err := os.Stat(s.incoming()); err == nil {
		if err := store.Install(s.dir, s.incoming()); err != nil {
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
	s.publish()
	id := s.mark.Cluster
	s.id.Store(&id)
	s.parts, s.partBytes, s.broken = nil, 0, nil
	s.done.Store(0)
	s.notes.Store(nil)
	s.changed()
	return nil
}

// stopWaiting keeps a store that waits for disk space from blocking Raft's shutdown. The entries stay in the log.
func (s *state) stopWaiting() {
	if opened := s.store.Load(); opened != nil {
		opened.StopWaiting()
	}
}

// publish shows the mark to other goroutines.
func (s *state) publish() {
	at := s.mark
	s.applied.Store(&at)
	s.index.Store(at.Index)
}

func (s *state) incoming() string { return filepath.Join(s.dir, "incoming.db") }
func (s *state) partial() string  { return s.incoming() + ".part" }

// Apply is ApplyBatch for one entry.
func (s *state) Apply(l *raft.Log) any { return s.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch gives the store what entries say, and returns of each an error, nil, or the office that it has opened.
func (s *state) ApplyBatch(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	var ops [][]byte // of entries that are taken and not yet stored
	for i, l := range logs {
		s.handed.Store(l.Index)
		if l.Type != raft.LogCommand || l.Index <= s.mark.Index || s.broken != nil {
			continue
		}
		var err error
		ops, answers[i], err = s.take(ops, l)
		s.stop(err)
	}
	if s.broken == nil {
		s.stop(s.flush(ops))
	}
	if s.broken != nil {
		for i := range answers {
			answers[i] = s.broken
		}
	} else {
		s.done.Store(logs[len(logs)-1].Index)
	}
	return answers
}

// stop ends the applying of entries, unless err is nil. The store stays at the last entry that it has whole.
func (s *state) stop(err error) {
	if err != nil {
		s.broken = fmt.Errorf("cannot apply the Raft log after entry %d: %w", s.index.Load(), err)
		s.fail(s.broken)
	}
}

// notes are what a store had when it was at an entry.
type notes struct{ Index, Digest uint64 }

func (s *state) lastNotes() []notes {
	if last := s.notes.Load(); last != nil {
		return *last
	}
	return nil
}

// note takes notes, which all members do at the same entry.
func (s *state) note(index uint64) (err error) {
	opened, n := s.store.Load(), notes{Index: index}
	s.applying.begin()
	err = opened.Checkpoint()
	s.applying.end()
	if err == nil {
		n.Digest, err = opened.Digest()
	}
	if err == nil {
		last := append(s.lastNotes(), n)
		last = slices.Clone(last[max(0, len(last)-4):])
		s.notes.Store(&last)
	}
	return err
}

// take moves the mark past an entry and appends its operations to ops, which the caller flushes. For an entry that needs the
// store to be current, take flushes them itself.
func (s *state) take(ops [][]byte, l *raft.Log) (_ [][]byte, answer any, err error) {
	e := entry(l.Data)
	if err := e.check(); err != nil {
		return nil, nil, err
	}
	switch {
	case e.kind() == entryNotes:
		if len(s.parts) == 0 {
			s.mark.Index, s.mark.Term = l.Index, l.Term
		}
		if err := s.flush(ops); err != nil {
			return nil, nil, err
		}
		return nil, nil, s.note(l.Index)
	case e.kind() == entryOpen:
		s.parts, s.partBytes = nil, 0
		s.mark.Index, s.mark.Term, s.mark.Office, s.mark.Number = l.Index, l.Term, l.Index, 0
		return ops, l.Index, nil
	case e.office() != s.mark.Office || e.number() != s.mark.Number+uint64(len(s.parts))+1:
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
	s.applying.allow(s.partBytes)
	s.parts, s.partBytes = nil, 0
	s.mark.Index, s.mark.Term, s.mark.Number = l.Index, l.Term, e.number()
	return nil, nil, s.replicate(s.readParts(parts))
}

// readParts returns the operations of a batch in chunks of whole frames. The entries may end in the middle of a frame.
func (s *state) readParts(indexes []uint64) iter.Seq2[[]byte, error] {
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

// flush stores operations with the mark, if that has moved.
func (s *state) flush(ops [][]byte) error {
	if s.mark == *s.applied.Load() {
		return nil
	}
	return s.replicate(func(yield func([]byte, error) bool) {
		for _, chunk := range ops {
			if !yield(chunk, nil) {
				return
			}
		}
	})
}

func (s *state) replicate(chunks iter.Seq2[[]byte, error]) error {
	opened, done := s.store.Load(), make(chan error, 1)
	declared := opened.Declared()
	s.applying.begin()
	opened.ReplicateChunks(chunks, s.mark.append(), func(err error) { done <- err })
	err := <-done
	s.applying.end()
	if opened.Declared() != declared {
		s.changed()
	}
	if err == nil {
		s.publish()
	}
	return err
}

// Snapshot says what the store will have on the disk.
func (s *state) Snapshot() (raft.FSMSnapshot, error) {
	p := &position{store: s.store.Load(), stored: s.mark.Index}
	if len(s.parts) > 0 { // they are in the log alone
		p.index, p.term = s.mark.Index, s.mark.Term
	}
	return p, s.broken
}

// Restore puts the store in place that has come from another member.
func (s *state) Restore(io.ReadCloser) error {
	if _, err := os.Stat(s.incoming()); err != nil {
		return nil // it is our own
	}
	s.store.Load().Close() // its errors do not matter, since it is replaced
	err := s.start()
	if err == nil {
		err = s.restored()
	}
	s.stop(err)
	return err
}

// A position is where in the log a store is.
type position struct {
	store       *store.Store
	stored      uint64 // its mark
	index, term uint64 // 0 = where the log says
}

// Persist has the store on the disk.
func (p *position) Persist(to raft.SnapshotSink) error {
	if err := p.store.Checkpoint(); err != nil {
		return err
	}
	sink := to.(*sink)
	sink.stored = p.stored
	if p.index > 0 {
		sink.meta.Index, sink.meta.Term = p.index, p.term
	}
	return nil
}

// Release is raft's.
func (p *position) Release() {}

// setMark says whose the store is from now on, and how far. It is called while nobody takes part in the log.
func (s *state) setMark(m mark) error {
	s.mark = m
	s.publish()
	s.id.Store(&m.Cluster)
	done := make(chan error, 1)
	opened := s.store.Load()
	opened.Replicate(nil, s.mark.append(), func(err error) { done <- err })
	if err := <-done; err != nil {
		return err
	}
	return opened.Checkpoint()
}

// clusterID returns whose the store is; "" = nobody's.
func (s *state) clusterID() string {
	if id := s.id.Load(); id != nil {
		return *id
	}
	return ""
}
