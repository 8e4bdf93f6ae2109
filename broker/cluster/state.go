package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io"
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
	fail     func(error) // tells the member that its store is not what the log says any more
	applying *task
	changed  func() // is told that there are other queues

	copying sync.Mutex // lets no two copies of the store count on the same room

	store   atomic.Pointer[store.Store] // others may look at it
	mark    mark
	index   atomic.Uint64           // mark.Index
	id      atomic.Pointer[string]  // mark.Cluster
	notes   atomic.Pointer[[]notes] // the last few
	pending []byte                  // what the parts of a batch have said until now
	broken  error                   // the store lacks entries since this, and must get no later ones
	parts   uint64                  // how many
}

// start opens the store, or the one that was to take its place when the process ended.
func (s *state) start() error {
	if _, err := os.Stat(s.incoming()); err == nil {
		if err := store.Install(s.dir, s.incoming()); err != nil {
			return err
		}
	}
	opened, err := s.open()
	if err != nil {
		return err
	}
	s.store.Store(opened)
	if s.mark, err = parseMark(opened.Mark()); err != nil {
		return errors.Join(fmt.Errorf("%s: %w", s.dir, err), opened.Close())
	}
	s.index.Store(s.mark.Index)
	id := s.mark.Cluster
	s.id.Store(&id)
	s.pending, s.parts, s.broken = nil, 0, nil
	s.notes.Store(nil)
	s.changed()
	return nil
}

func (s *state) incoming() string { return filepath.Join(s.dir, "incoming.db") }

// Apply is ApplyBatch for one entry.
func (s *state) Apply(l *raft.Log) any { return s.ApplyBatch([]*raft.Log{l})[0] }

// ApplyBatch gives the store what entries say, and returns of each an error, nil, or the office that it has opened.
func (s *state) ApplyBatch(logs []*raft.Log) []any {
	var answers []any
	for i, l := range logs {
		if l.Type == raft.LogCommand && l.Index > s.mark.Index && len(l.Data) > 0 && entry(l.Data).kind() == entryNotes {
			answers = append(answers, s.apply(logs[len(answers):i+1])...)
			s.note(l.Index)
		}
	}
	return append(answers, s.apply(logs[len(answers):])...)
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
func (s *state) note(index uint64) {
	opened := s.store.Load()
	s.applying.begin()
	err := opened.Checkpoint()
	s.applying.end()
	if err == nil {
		n := notes{Index: index}
		n.Digest, err = opened.Digest()
		last := append(s.lastNotes(), n)
		last = slices.Clone(last[max(0, len(last)-4):])
		s.notes.Store(&last)
	}
	if err != nil {
		s.fail(err)
	}
}

func (s *state) apply(logs []*raft.Log) []any {
	answers := make([]any, len(logs))
	var frames []byte
	before := s.mark
	for i, l := range logs {
		if l.Type != raft.LogCommand || l.Index <= s.mark.Index {
			continue
		}
		ops, answer := s.take(l)
		answers[i] = answer
		if frames == nil {
			frames = ops
		} else {
			frames = append(frames, ops...)
		}
	}
	if s.mark == before {
		return answers
	}
	err := cmp.Or(s.broken, store.Check(frames))
	if err == nil {
		done := make(chan error, 1)
		st := s.store.Load()
		s.applying.begin()
		declared := st.Declared()
		st.Replicate(frames, s.mark.append(), func(err error) { done <- err })
		err = <-done
		s.applying.end()
		if st.Declared() != declared {
			s.changed()
		}
	}
	if err != nil {
		s.broken = err
		s.fail(err)
		for i := range answers {
			answers[i] = err
		}
		return answers
	}
	s.index.Store(s.mark.Index)
	return answers
}

// take returns the operations that take effect with an entry.
func (s *state) take(l *raft.Log) (ops []byte, answer any) {
	e := entry(l.Data)
	if len(e) < entryHeader {
		s.broken = cmp.Or(s.broken, errLogDamaged)
		return nil, s.broken
	}
	if e.kind() == entryNotes {
		if s.parts == 0 {
			s.mark.Index, s.mark.Term = l.Index, l.Term
		}
		return nil, nil
	}
	if e.kind() == entryOpen {
		s.pending, s.parts = nil, 0
		s.mark.Index, s.mark.Term, s.mark.Office, s.mark.Number = l.Index, l.Term, l.Index, 0
		return nil, l.Index
	}
	if e.office() != s.mark.Office || e.number() != s.mark.Number+s.parts+1 {
		return nil, errSuperseded
	}
	if e.kind() == entryPart {
		s.pending = append(s.pending, e.ops()...)
		s.parts++
		return nil, nil
	}
	ops = e.ops()[:len(e.ops()):len(e.ops())] // the log has the rest
	if s.parts > 0 {
		ops = append(s.pending, ops...)
		s.pending, s.parts = nil, 0
	}
	s.mark.Index, s.mark.Term, s.mark.Number = l.Index, l.Term, e.number()
	return ops, nil
}

// Snapshot says what the store will have on the disk.
func (s *state) Snapshot() (raft.FSMSnapshot, error) {
	p := &position{store: s.store.Load(), stored: s.mark.Index}
	if s.parts > 0 { // they are in the log alone
		p.index, p.term = s.mark.Index, s.mark.Term
	}
	return p, s.broken
}

// Restore puts the store in place that has come from another member.
func (s *state) Restore(io.ReadCloser) error {
	if _, err := os.Stat(s.incoming()); err != nil {
		return nil // it is our own
	}
	if err := s.store.Load().Close(); err != nil {
		return err
	}
	return s.start()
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
	s.index.Store(m.Index)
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
