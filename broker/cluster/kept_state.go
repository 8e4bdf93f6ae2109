package cluster

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// A broker keeps some messages only in memory, such as those of temporary queues. They stay valid
// after the loss of the leadership, until a later epoch commits an operation. A process that leads
// again before then can continue with them, so a new leader hands the leadership back to that
// process (QUEUE 13.5).

// A keptState holds the in-memory broker state from the last epoch that this process led, so that the
// state can be reused if the process leads again.
type keptState struct {
	mu          sync.Mutex
	cluster     string
	epoch, term uint64 // the epoch and Raft term that the state is from; epoch is 0 if there is none
	value       any    // the state passed to Term.Keep; nil while the epoch runs
}

// begin records the start of a new epoch (run of the leader's broker), and returns the in-memory
// state kept from this process's last epoch. previous is the position of the last committed
// operation. If it is in a later epoch than the kept value, the value is outdated and begin returns
// nil.
func (l *keptState) begin(previous *mark, epoch, term uint64) (inherited any) {
	l.dropIfBefore(previous)
	l.mu.Lock()
	defer l.mu.Unlock()
	inherited = l.value
	l.cluster, l.epoch, l.term, l.value = previous.Cluster, epoch, term, nil
	return inherited
}

// end stores the broker's in-memory state from the epoch (run of the broker) that has just ended.
// value may be nil.
func (l *keptState) end(value any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.value = value
	if value == nil {
		l.epoch = 0
	}
}

// dropIfBefore discards the saved in-memory broker state if the log position at belongs to a later
// epoch (run of a leader's broker), or to another cluster.
func (l *keptState) dropIfBefore(at *mark) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at.Cluster != l.cluster || at.Epoch > l.epoch {
		l.epoch, l.value = 0, nil
	}
}

// claim returns the id of the broker run (epoch) whose in-memory state this process holds, or 0.
// Members report it as Status.Holds, so that a new leader can hand the leadership back. It is 0 if
// the member handed over the leadership of that run's Raft term voluntarily.
func (l *keptState) claim(resignedTerm uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == resignedTerm {
		return 0
	}
	return l.epoch
}

// maxReturns limits how many times a member hands the leadership back (see returnLeadership) before
// another epoch commits an operation.
const maxReturns = 3

// returnLeadership hands the leadership back to the member that still has the broker's most recent
// in-memory state, such as temporary queues (see keptState), if the state is still valid and the
// member answers promptly.
func (m *Member) returnLeadership(node *raft.Raft) {
	used := m.fsm.used.Load().Epoch
	if used != m.returnedEpoch {
		m.returnedEpoch, m.returns = used, 0
	}
	holder := slices.MaxFunc(append(m.Others(), m.Status()), func(a, b Status) int { return cmp.Compare(a.Holds, b.Holds) })
	if holder.Member == m.opt.Member || holder.Holds < max(used, 1) || m.returns == maxReturns {
		return
	}
	id := raft.ServerID(holder.Member)
	s, err := m.statusWithin(m.opt.ElectionTimeout/2, m.peerOf(id, raft.ServerAddress(holder.Address)))
	if err != nil || s.Holds < holder.Holds || s.Full || s.Why == whyDiskHung || m.checkSuccessor(node, id) != nil {
		return
	}
	m.returns++
	m.opt.Logf("member %s: returning the leadership to member %s, which still has the temporary queues and non-durable subscriptions", m.opt.Member, id)
	if m.handOver(node, id) != nil && m.staysLeader(node) {
		m.resignedTerm.Store(0)
	}
}

// Keep saves value, the broker's in-memory state, so that [Term.Inherit] can return it if this
// process becomes the leader again. Options.Lead calls it before returning, if the broker has
// queues or topics that exist only in memory.
func (t *Term) Keep(value any) { t.kept = value }

// Inherit returns the in-memory broker state that this process passed to [Term.Keep] when it was
// last the leader. It returns nil if a later run of the broker has committed an operation, which
// makes that state outdated, and on every call after the first.
func (t *Term) Inherit() (value any) {
	value, t.inherited = t.inherited, nil
	return value
}

// Epochs returns the ids of two epochs, which are runs of a leader's broker. previous is the last
// earlier epoch that committed an operation, or 0 if there is none. current is the epoch of t.
func (t *Term) Epochs() (previous, current uint64) { return t.previous.Epoch, t.epoch }

// An inDoubt is the error of operations whose Raft log entry has failed at this leader, but which a
// later leader may still commit.
type inDoubt struct {
	error
	epoch, number uint64 // the epoch and sequence number of the operations' log entry
}

func (e inDoubt) Unwrap() error { return e.error }

// WasCommitted reports whether operations that this process submitted when it was last the leader
// (see [Term.Inherit]) have taken effect, which they may have despite an error. result is the
// error, or nil, with which [Term.Apply] completed them.
func (t *Term) WasCommitted(result error) bool {
	e, ok := errors.AsType[inDoubt](result)
	return result == nil || (ok && e.epoch == t.previous.Epoch && e.number <= t.previous.Number)
}
