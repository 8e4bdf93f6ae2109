package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"

	"qdrouter/broker/internal/raftlog"
	"qdrouter/broker/store"
	"qdrouter/internal/files/diskio"
)

// A Report describes the data directory of a member that is not running.
type Report struct {
	Cluster  string // cluster id; "" = the store belongs to no cluster
	Shutdown string // shutdown id, if the last entry is a stop of all members; "" = the store is dirty
	Applied  uint64 // index of the last entry that the store has applied
	Last     uint64 // index of the last entry in the log
	Term     uint64 // term of the entry Last
	store.Contents
}

// String formats the report for qdcluster.
func (r Report) String() string {
	var b strings.Builder
	line := func(name string, value any) { fmt.Fprintf(&b, "%12s: %v\n", name, value) }
	switch {
	case r.Damaged > 0:
		line("Store Status", "damaged")
	case r.Cluster == "" && r.Queues == 0:
		line("Store Status", "empty")
	case r.Cluster == "":
		line("Store Status", "clean (it can bootstrap a cluster or serve a standalone router)")
	case r.Incomplete:
		line("Store Status", "incomplete (it has quarantined damaged messages, which other members may still have)")
	case r.Shutdown == "":
		line("Store Status", "dirty (other members may have later data)")
	default:
		line("Store Status", "clean")
		line("Shutdown ID", r.Shutdown)
	}
	if r.Cluster != "" {
		line("Cluster ID", r.Cluster)
		line("Last Entry", fmt.Sprintf("%d, of term %d; the queues are at %d", r.Last, r.Term, r.Applied))
	}
	line("Queues", r.Queues)
	line("Messages", r.Messages)
	line("Damaged", r.Damaged)
	line("Digest", fmt.Sprintf("%016x", r.Digest))
	return b.String()
}

// HasLog reports whether dir belongs to a cluster member. If so, its store alone may lack accepted
// messages.
func HasLog(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "snapshot.json"))
	return err == nil
}

// Inspect verifies the store and the log in a directory. It creates and changes nothing, so dir may
// be read-only.
func Inspect(dir string) (r Report, err error) {
	contents, stored, err := store.Inspect(dir)
	if err != nil {
		return r, err
	}
	m := &Member{fsm: &fsm{dir: dir}}
	if m.fsm.mark, err = parseMark(stored); err != nil {
		return r, fmt.Errorf("%s: %w", dir, err)
	}
	m.fsm.publishMark()
	if m.logs, err = openLogReadOnly(dir); err != nil {
		return r, err
	}
	r, err = m.report(contents)
	return r, errors.Join(err, m.logs.Close())
}

// MarkClean prepares a directory for bootstrapping a new cluster: it applies the whole log to the
// store, and then removes the log and the cluster id. The report describes the state between these
// two steps. MarkClean can be repeated after a crash.
func MarkClean(dir string) (r Report, err error) {
	err = withOfflineMember(dir, func(m *Member) error {
		first, err := m.firstUnapplied()
		if err != nil {
			return err
		}
		last := m.lastEntry().Index
		for i := first; i <= last && m.fsm.applyErr == nil; i++ {
			var l raft.Log
			if err := m.logs.GetLog(i, &l); err != nil {
				return fmt.Errorf("%s: %w; to discard entries %d to %d, move log.db away and try again", dir, err, i, last)
			}
			m.fsm.Apply(&l)
		}
		if err := errors.Join(m.fsm.applyErr, m.fsm.store.Load().Checkpoint()); err != nil {
			return err
		}
		contents, err := m.fsm.store.Load().Verify()
		if err != nil {
			return err
		}
		if r, err = m.report(contents); err != nil {
			return err
		}
		for _, name := range []string{raftlog.HeaderFile, raftlog.SegmentDir, logReserveFile, "snapshot.json"} {
			if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
				return err
			}
		}
		if err := diskio.SyncDir(dir); err != nil {
			return err
		}
		return m.fsm.setMark(mark{})
	})
	return r, err
}

// withOfflineMember opens dir as a member without goroutines, network or Raft, calls do with it,
// and closes it. It fails if the store is missing or belongs to another user.
func withOfflineMember(dir string, do func(*Member) error) error {
	info, err := os.Stat(filepath.Join(dir, "queues.db"))
	if err != nil {
		return fmt.Errorf("%s is not the dataDir of a broker: %w", dir, err)
	}
	if owner := int(info.Sys().(*syscall.Stat_t).Uid); owner != os.Geteuid() {
		return fmt.Errorf("%s belongs to the user with the id %d: run this command as that user, or the router may not be able to open the files afterwards", dir, owner)
	}
	_, err = os.Stat(filepath.Join(dir, raftlog.HeaderFile))
	m, hasEntries := &Member{opt: Options{Dir: dir}}, err == nil
	m.fsm = m.newFSM(func() (*store.Store, error) { return store.Open(dir, store.Options{Replica: hasEntries}) })
	m.fsm.fail = func(error) {} // fsm.applyErr records the error
	if err := m.fsm.openStore(); err != nil {
		return err
	}
	if m.logs, err = openLogReadOnly(dir); err != nil {
		return errors.Join(fmt.Errorf("%w; to discard the log, move log.db away and try again", err), m.fsm.store.Load().Close())
	}
	return errors.Join(do(m), m.closeData())
}

// report builds the member's Report from the contents of its store. Unapplied log entries that are
// unreadable count as damaged.
func (m *Member) report(contents store.Contents) (r Report, err error) {
	at, last := m.fsm.mark, m.lastEntry()
	r = Report{Cluster: at.Cluster, Shutdown: m.shutdownID(), Applied: at.Index, Last: max(last.Index, at.Index), Term: max(last.Term, at.Term)}
	first, err := m.firstUnapplied()
	if err != nil {
		return r, err
	}
	r.Contents = contents
	for i := first; i <= last.Index; i++ {
		if m.logs.GetLog(i, new(raft.Log)) != nil {
			r.Damaged++
		}
	}
	return r, nil
}

// firstUnapplied returns the index of the first entry that the store lacks. The log may have gaps
// before its snapshot.
func (m *Member) firstUnapplied() (uint64, error) {
	at, err := snapshotStore{m.fsm}.read()
	if m.fsm.mark.Index < at.Stored { // queues.db is from an earlier moment than the other files
		return m.fsm.mark.Index + 1, err
	}
	return max(at.Index, m.fsm.mark.Index) + 1, err
}

// lastEntry returns the last entry of the log. Only Index is set if the entry is unreadable, and
// nothing if the log is empty.
func (m *Member) lastEntry() (l raft.Log) {
	index, err := m.logs.LastIndex()
	if err != nil || m.logs.GetLog(index, &l) != nil {
		return raft.Log{Index: index}
	}
	return l
}

// shutdownID returns the random id that the leader logs when it stops all members, if that is the
// last entry of the log and the store has applied it, and otherwise "". Such a store is clean: it
// has everything up to the stop. There is no flag to reset: the next entry makes the store dirty.
func (m *Member) shutdownID() string {
	l := m.lastEntry()
	e := entry(l.Data)
	if l.Type != raft.LogCommand || len(e) < entryHeader || e.kind() != entryDigest || l.Index != m.fsm.index.Load() {
		return ""
	}
	return string(e.ops())
}
