package cluster

import (
	"errors"
	"fmt"
	"os"

	"github.com/hashicorp/raft"

	"qdrouter/internal/raftlog"
)

// A logReader is a Raft log in the current or the previous format.
type logReader interface {
	GetLog(index uint64, l *raft.Log) error
	LastIndex() (uint64, error)
	Close() error
}

// noLog stands for a log that does not exist or cannot be opened.
type noLog struct{}

func (noLog) GetLog(uint64, *raft.Log) error { return raft.ErrLogNotFound }
func (noLog) LastIndex() (uint64, error)     { return 0, nil }
func (noLog) Close() error                   { return nil }

// openLog opens the member's log, after creating or migrating it if necessary. The store is open.
func (m *Member) openLog() (*raftlog.Log, error) {
	log, err := raftlog.Open(m.opt.Dir)
	switch {
	case errors.Is(err, os.ErrNotExist): // the votes are lost too, so the member has to join as a new one
		if err = os.RemoveAll(snapshots{m.state}.path()); err == nil {
			err = raftlog.Create(m.opt.Dir, nil)
		}
	case errors.Is(err, raftlog.ErrOtherFormat):
		err = m.migrateLog()
	default:
		return log, err
	}
	if err != nil {
		return nil, err
	}
	return raftlog.Open(m.opt.Dir)
}

// openLogReadOnly opens the log in dir without creating, changing or migrating a file.
func openLogReadOnly(dir string) (logReader, error) {
	log, err := raftlog.OpenReadOnly(dir)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return noLog{}, nil
	case errors.Is(err, raftlog.ErrOtherFormat):
		return openBoltLog(dir)
	}
	return log, err
}

// keyCurrentTerm is where Raft stores its term.
const keyCurrentTerm = "CurrentTerm"

// fits returns an error if the member's files contradict each other. Its log could otherwise win an election while its store
// lacks messages, and Raft panics at a gap.
func (m *Member) fits() error {
	at, err := snapshots{m.state}.read()
	if err != nil {
		return err
	}
	mark, last := m.state.mark, m.lastEntry()
	if (at.Index > 0 && mark.Cluster == "") || mark.Index < at.Stored {
		return fmt.Errorf("%w: queues.db is older than snapshot.json", errMisfit)
	}
	if last.Index > at.Index && m.logs.GetLog(at.Index+1, new(raft.Log)) == raft.ErrLogNotFound {
		return fmt.Errorf("%w: snapshot.json is missing, or older than the Raft log", errMisfit)
	}
	if term, err := m.segments.Load().GetUint64([]byte(keyCurrentTerm)); err != nil || term < last.Term {
		return fmt.Errorf("%w: log.db is older than the entries of the Raft log", errMisfit)
	}
	var applied raft.Log
	if m.logs.GetLog(min(mark.Index, last.Index), &applied) == nil && applied.Term > mark.Term {
		return mark.check(applied.Index, applied.Term)
	}
	return nil
}

// dropStale deletes the entries up to the snapshot, unless the log has the snapshot's last entry. They may be uncommitted entries
// of a former leader, which Raft would keep and later send to other members.
func (m *Member) dropStale(log raft.LogStore) error {
	at, err := snapshots{m.state}.read()
	if err != nil {
		return err
	}
	var l raft.Log
	if err := m.logs.GetLog(at.Index, &l); errors.Is(err, errLogDamaged) || (err == nil && l.Term == at.Term) {
		return nil
	}
	return log.DeleteRange(0, at.Index)
}

// GetLog is raft's. A damaged entry that has taken effect is as one that was cut from the log: who lacks it gets a copy of the store.
// Any other costs the member its part. Raft would end the process for an error then, so it gets an empty entry, which the store
// refuses and no other member is sent.
func (w *watched) GetLog(index uint64, l *raft.Log) error {
	err := w.LogStore.GetLog(index, l)
	if err == raft.ErrLogNotFound {
		return w.m.snapshotEntry(index, l)
	}
	if !errors.Is(err, errLogDamaged) {
		return err
	}
	if log := w.m.log.Load(); log != nil && index <= log.AppliedIndex() {
		w.m.hole.Store(index)
		return raft.ErrLogNotFound
	}
	w.m.damaged.Store(true)
	w.m.fail(err)
	*l = raft.Log{Index: index, Type: raft.LogCommand}
	return nil
}

// isStandIn reports whether an entry is one that GetLog has returned in place of a damaged or deleted one.
func isStandIn(l *raft.Log) bool { return l.Type == raft.LogCommand && len(l.Data) == 0 }

// snapshotEntry gives a follower the term of the entry that its snapshot ends with. Once it has later ones, raft looks for that in
// the log only: it would refuse what follows the snapshot, and be sent the same snapshot for ever. No store takes the empty entry.
func (m *Member) snapshotEntry(index uint64, l *raft.Log) error {
	if log := m.log.Load(); log == nil || log.State() != raft.Follower {
		return raft.ErrLogNotFound
	}
	at, err := snapshots{m.state}.read()
	if err != nil || at.Index != index {
		return raft.ErrLogNotFound
	}
	*l = raft.Log{Index: index, Term: at.Term, Type: raft.LogCommand}
	return nil
}

// passHole has a snapshot taken behind a damaged entry, so that nobody needs that any more.
func (m *Member) passHole(log *raft.Raft) {
	index := m.hole.Swap(0)
	if index == 0 {
		return
	}
	m.opt.Logf("member %s: entry %d of its log is damaged; who lacks it gets a copy of its store", m.opt.Member, index)
	log.Snapshot() // if that fails, the entry is asked for again
}
