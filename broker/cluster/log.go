package cluster

import (
	"errors"
	"fmt"
	"os"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/raftlog"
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

// openLog opens the member's log, after creating or migrating it if necessary. If the log is
// missing, it also deletes snapshot.json. The store must be open.
func (m *Member) openLog() (*raftlog.Log, error) {
	log, err := raftlog.Open(m.opt.Dir)
	switch {
	case errors.Is(err, os.ErrNotExist): // the votes are lost too, so the member has to join as a new one
		if err = os.RemoveAll(snapshotStore{m.fsm}.path()); err == nil {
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

// openLogReadOnly opens the log in dir without creating, changing or migrating a file. A missing
// log yields noLog.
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

// checkConsistency returns an error if the member's files contradict each other. Its log could
// otherwise win an election while its store lacks messages, and Raft panics at a gap.
func (m *Member) checkConsistency() error {
	at, err := snapshotStore{m.fsm}.read()
	if err != nil {
		return err
	}
	mark, last := m.fsm.mark, m.lastEntry()
	if (at.Index > 0 && mark.Cluster == "") || mark.Index < at.Stored {
		return fmt.Errorf("%w: queues.db is older than snapshot.json", errInconsistentFiles)
	}
	if last.Index > at.Index && m.logs.GetLog(at.Index+1, new(raft.Log)) == raft.ErrLogNotFound {
		return fmt.Errorf("%w: snapshot.json is missing, or older than the Raft log", errInconsistentFiles)
	}
	if term, err := m.segments.Load().GetUint64([]byte(keyCurrentTerm)); err != nil || term < last.Term {
		return fmt.Errorf("%w: log.db is older than the entries of the Raft log", errInconsistentFiles)
	}
	var applied raft.Log
	if m.logs.GetLog(min(mark.Index, last.Index), &applied) == nil && applied.Term > mark.Term {
		return mark.checkDivergence(applied.Index, applied.Term)
	}
	return nil
}

// dropStaleEntries deletes the entries up to the snapshot, unless the log has the snapshot's last
// entry. They may be uncommitted entries of a former leader, which Raft would keep and later send
// to other members.
func (m *Member) dropStaleEntries(log raft.LogStore) error {
	at, err := snapshotStore{m.fsm}.read()
	if err != nil {
		return err
	}
	var l raft.Log
	if err := m.logs.GetLog(at.Index, &l); errors.Is(err, errLogDamaged) || (err == nil && l.Term == at.Term) {
		return nil
	}
	return log.DeleteRange(0, at.Index)
}
