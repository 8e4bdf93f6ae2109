package cluster

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// A broker has some messages only in memory. They stay valid until a later epoch commits an operation, so a process that leads again can go on
// with them, and a new leader lets it (QUEUE 13.5).

// A legacy is what this process has in memory of its last epoch.
type legacy struct {
	mu          sync.Mutex
	cluster     string
	epoch, term uint64 // epoch is 0 if there is nothing
	value       any    // see Term.Keep; nil while the epoch runs
}

// begin records a new epoch. It returns the value of the last one, unless previous is in a later epoch.
func (l *legacy) begin(previous *mark, epoch, term uint64) (inherited any) {
	l.dropIfBefore(previous)
	l.mu.Lock()
	defer l.mu.Unlock()
	inherited = l.value
	l.cluster, l.epoch, l.term, l.value = previous.Cluster, epoch, term, nil
	return inherited
}

// end records what the epoch has left, which may be nil.
func (l *legacy) end(value any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.value = value
	if value == nil {
		l.epoch = 0
	}
}

// dropIfBefore forgets the legacy if a mark is in a later epoch, or of another cluster.
func (l *legacy) dropIfBefore(at *mark) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if at.Cluster != l.cluster || at.Epoch > l.epoch {
		l.epoch, l.value = 0, nil
	}
}

// claim returns Status.Holds. A member does not ask for a term back that it has handed over.
func (l *legacy) claim(resignedTerm uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.term == resignedTerm {
		return 0
	}
	return l.epoch
}

// maxReturns is how often a member returns the leadership while no epoch is in progress.
const maxReturns = 3

// returnLeadership hands over to the member with the latest legacy, if that answers promptly.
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

// Keep leaves a value for [Term.Inherit]. Options.Lead calls it before it returns, if its broker has nodes only in memory.
func (t *Term) Keep(value any) { t.kept = value }

// Inherit returns, once, the value that this process has kept of its last epoch. It is nil if a later one has committed an operation.
func (t *Term) Inherit() (value any) {
	value, t.inherited = t.inherited, nil
	return value
}

// Epochs returns the ids of the last epoch that has committed an operation, or 0, and of this one.
func (t *Term) Epochs() (previous, current uint64) { return t.previous.Epoch, t.epoch }

// An inDoubt is the error of operations that a later leader may still commit.
type inDoubt struct {
	error
	epoch, number uint64 // of their entry
}

func (e inDoubt) Unwrap() error { return e.error }

// WasCommitted reports whether operations that had this result in the inherited epoch have taken effect.
func (t *Term) WasCommitted(result error) bool {
	e, ok := errors.AsType[inDoubt](result)
	return result == nil || (ok && e.epoch == t.previous.Epoch && e.number <= t.previous.Number)
}
