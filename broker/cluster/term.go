package cluster

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// inFlight is how many entries are on their way at once. While they are, the operations that come are put together.
const inFlight = 4

// A Term is the time in which this member leads: the store of the broker that it opens then. Its methods are those of
// [store.Store]; what was applied is done when a majority has it on their disks. After the first error nothing is applied
// any more: the broker is to be closed.
type Term struct {
	*store.Store // of this member
	member       *Member
	log          *raft.Raft
	office       uint64
	ended        func() // is told of the first error

	wake   chan struct{} // holds a token when there is something to propose
	flight chan proposal
	over   chan struct{} // closed when all was answered

	mu      sync.Mutex
	waiting []change
	closing bool
}

// A change is what one call of Apply brought.
type change struct {
	ops  []queue.Op
	done func(error)
}

// A proposal is entries that are on their way.
type proposal struct {
	entries []raft.ApplyFuture
	changes []change
}

func newTerm(m *Member, s *store.Store, log *raft.Raft, office uint64, ended func()) *Term {
	t := &Term{Store: s, member: m, log: log, office: office, ended: ended, wake: make(chan struct{}, 1), flight: make(chan proposal, inFlight), over: make(chan struct{})}
	go t.propose()
	go t.answer()
	return t
}

// Apply is store.Store's.
func (t *Term) Apply(ops []queue.Op, done func(error)) {
	t.mu.Lock()
	closing := t.closing
	if !closing {
		t.waiting = append(t.waiting, change{ops, done})
	}
	t.mu.Unlock()
	if closing {
		go done(store.ErrClosed)
		return
	}
	give(t.wake)
}

// ApplyLazily is Apply: the log has no cheaper way.
func (t *Term) ApplyLazily(ops []queue.Op, done func(error)) { t.Apply(ops, done) }

// Close returns when everything applied was answered. The store of the member stays open.
func (t *Term) Close() error {
	t.mu.Lock()
	t.closing = true
	t.mu.Unlock()
	give(t.wake)
	<-t.over
	return nil
}

// errDamaged ends the term of a member whose store is damaged.
var errDamaged = errors.New("the store of this member is damaged, and those of others are not")

// Load is store.Store's.
func (t *Term) Load(apply func([]queue.Op) error) error {
	if err := t.Store.Load(apply); err != nil || t.Skipped() == 0 || len(t.member.peers()) == 1 {
		return err
	}
	t.member.yield(t.log)
	return errDamaged
}

// Read is store.Store's. A message that is damaged here is whole at the other members: one of them leads then.
func (t *Term) Read(q queue.ID, seqs []queue.Seq, f func(queue.Seq, []byte)) error {
	damaged, alone := false, len(t.member.peers()) == 1
	err := t.Store.Read(q, seqs, func(s queue.Seq, payload []byte) {
		if damaged = damaged || payload == nil && !alone; !damaged {
			f(s, payload)
		}
	})
	if err == nil && damaged {
		t.member.yield(t.log)
		err = errDamaged
	}
	return err
}

// propose puts into entries what waits.
func (t *Term) propose() {
	defer close(t.flight)
	number := uint64(0)
	send := func(kind byte, ops []byte) raft.ApplyFuture {
		number++
		return t.log.Apply(append(newEntry(kind, t.office, number, len(ops)), ops...), 0)
	}
	var ops []byte
	for range t.wake {
		t.mu.Lock()
		waiting, closing := t.waiting, t.closing
		t.waiting = nil
		t.mu.Unlock()
		for len(waiting) > 0 {
			ops = ops[:0]
			n := 0
			for ; n < len(waiting) && len(ops) < maxEntry; n++ {
				size := len(ops)
				if ops = store.AppendOps(ops, waiting[n].ops); len(ops) > maxEntry && size > 0 {
					ops = ops[:size]
					break
				}
			}
			p := proposal{changes: waiting[:n:n]}
			rest := ops
			for ; len(rest) > maxEntry; rest = rest[maxEntry:] {
				p.entries = append(p.entries, send(entryPart, rest[:maxEntry]))
			}
			if len(rest) > 0 {
				p.entries = append(p.entries, send(entryWhole, rest))
			}
			t.flight <- p
			waiting = waiting[n:]
		}
		if cap(ops) > 4*maxEntry {
			ops = nil
		}
		if closing {
			return
		}
	}
}

// answer says what became of the proposals, in their order.
func (t *Term) answer() {
	defer close(t.over)
	var failed error
	for p := range t.flight {
		for _, e := range p.entries {
			err := e.Error()
			if err == nil {
				err, _ = e.Response().(error)
			}
			if err != nil && failed == nil {
				failed = err
				t.ended()
			}
		}
		for _, c := range p.changes {
			c.done(failed)
		}
	}
}
