package cluster

import (
	"errors"
	"sync"

	"github.com/hashicorp/raft"

	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

const (
	// maxAppend is how many entries one request to a follower carries.
	maxAppend = 16

	// inFlight is how many entries wait for a majority at once; operations that arrive meanwhile share the next entry. It is below
	// maxAppend, because a pipeline sends what does not fit into one request only after Raft's CommitTimeout.
	inFlight = 12
)

// A Term is the time in which this member leads: the store of the broker that it opens then. Its methods are those of
// [store.Store]; what was applied is done when a majority has it on their disks. After the first error nothing is applied
// any more: the broker is to be closed.
type Term struct {
	*store.Store // of this member
	member       *Member
	log          *raft.Raft
	office       uint64
	ended        func() // is told of the first error
	number       uint64 // of the last entry that propose has sent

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
	size int64 // bytes of durable messages in ops
}

// A proposal is an entry in flight, with the changes that it completes.
type proposal struct {
	entry   raft.ApplyFuture // nil if the changes have nothing to store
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
		size := durableSize(ops)
		t.member.space.pending.Add(size)
		t.waiting = append(t.waiting, change{ops, done, size})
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
		return t.checked(err)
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
		return errDamaged
	}
	return t.checked(err)
}

// checked takes the member out of the cluster if a read has met a damaged page, so that it resynchronizes.
func (t *Term) checked(err error) error {
	if errors.Is(err, store.ErrDamaged) && len(t.member.peers()) > 1 {
		t.member.fail(err)
	}
	return err
}

// Fits reports whether the leader and a majority have disk space for size more bytes of messages, in the store and in the log.
func (t *Term) Fits(size int64) bool {
	space := &t.member.space
	size += size / 2
	return t.Store.Fits(size+space.pending.Load()) && size <= space.remaining()
}

// Full reports whether the leader or a majority is short of disk space. The margin is for messages that senders already have credit for.
func (t *Term) Full() bool {
	space := &t.member.space
	return t.Store.Full() || space.full.Load() || space.remaining() < t.Reserve()/8
}

// Stats returns the statistics of the leader's store, which counts as full while a majority is.
func (t *Term) Stats() store.Stats {
	stats := t.Store.Stats()
	stats.Full = stats.Full || t.member.space.full.Load()
	return stats
}

// propose puts into entries what waits.
func (t *Term) propose() {
	defer close(t.flight)
	var ops []byte
	for range t.wake {
		t.mu.Lock()
		waiting, closing := t.waiting, t.closing
		t.waiting = nil
		t.mu.Unlock()
		for len(waiting) > 0 {
			ops = ops[:0]
			n := 0
			for ; n < len(waiting) && len(ops) < maxEntry && !isLarge(waiting[n].ops); n++ {
				ops = store.AppendOps(ops, waiting[n].ops)
			}
			switch {
			case n == 0:
				n = 1
				t.proposeLarge(waiting[:n:n])
			case len(ops) == 0:
				t.flight <- proposal{changes: waiting[:n:n]}
			default:
				t.send(entryWhole, ops, waiting[:n:n])
			}
			waiting = waiting[n:]
		}
		if closing {
			return
		}
	}
}

// isLarge reports whether the encoding of ops may exceed maxEntry.
func isLarge(ops []queue.Op) bool {
	const overhead = 64 // of most operations
	return int64(overhead*len(ops))+durableSize(ops) > maxEntry
}

// durableSize returns the bytes of payloads and annotations that ops store.
func durableSize(ops []queue.Op) (size int64) {
	for i := range ops {
		size += int64(len(ops[i].Annotations))
		if m := ops[i].Message; m != nil && m.Durable {
			size += int64(len(m.Payload) + len(m.Annotations))
		}
	}
	return size
}

// proposeLarge encodes one change part by part, as fast as the parts are committed. An empty entry completes it.
func (t *Term) proposeLarge(one []change) {
	for part := range store.EncodeOps(one[0].ops) {
		t.send(entryPart, part, nil)
	}
	t.send(entryWhole, nil, one)
}

func (t *Term) send(kind byte, ops []byte, changes []change) {
	t.number++
	t.flight <- proposal{t.log.Apply(append(newEntry(kind, t.office, t.number, len(ops)), ops...), 0), changes}
}

// answer says what became of the proposals, in their order.
func (t *Term) answer() {
	defer close(t.over)
	var failed error
	for p := range t.flight {
		if p.entry != nil {
			err := p.entry.Error()
			if err == nil {
				err, _ = p.entry.Response().(error)
			}
			if err != nil && failed == nil {
				failed = err
				t.ended()
			}
		}
		for _, c := range p.changes {
			t.member.space.pending.Add(-c.size)
			c.done(failed)
		}
		clear(p.changes) // the slice is shared with later proposals, and would keep the messages in memory
	}
}
