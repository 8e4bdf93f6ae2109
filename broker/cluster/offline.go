package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
	"qdrouter/internal/raftlog"
)

// A Report says what the directory of a member has that does not run.
type Report struct {
	Cluster  string // its id; "" = the store is part of none
	Shutdown string // id of the stop of all members that was the last thing it heard of; "" = it is dirty
	Applied  uint64 // last entry of the log that its store has
	Last     uint64 // and that its log has
	Term     uint64 // of that
	store.Contents
}

// String is the report as qdcluster shows it.
func (r Report) String() string {
	var b strings.Builder
	line := func(name string, value any) { fmt.Fprintf(&b, "%12s: %v\n", name, value) }
	switch {
	case r.Damaged > 0:
		line("Store Status", "damaged")
	case r.Cluster == "" && r.Queues == 0:
		line("Store Status", "empty")
	case r.Cluster == "":
		line("Store Status", "clean (a cluster can begin with it, or a router have it alone)")
	case r.Shutdown == "":
		line("Store Status", "dirty (other members may have more)")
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

// HasLog reports whether a directory is that of a member. Its store alone may lack messages that were accepted.
func HasLog(dir string) bool {
	_, err := os.Stat(filepath.Join(dir, "snapshot.json"))
	return err == nil
}

// Inspect verifies the store and the log in a directory. It creates and changes nothing, so dir may be read-only.
func Inspect(dir string) (r Report, err error) {
	contents, stored, err := store.Inspect(dir)
	if err != nil {
		return r, err
	}
	m := &Member{state: &state{dir: dir}}
	if m.state.mark, err = parseMark(stored); err != nil {
		return r, fmt.Errorf("%s: %w", dir, err)
	}
	m.state.publish()
	if m.logs, err = openLogReadOnly(dir); err != nil {
		return r, err
	}
	r, err = m.report(contents)
	return r, errors.Join(err, m.logs.Close())
}

// MarkClean makes a directory one that a new cluster can begin with: its store gets all that its log has, and is part of no
// cluster any more. The report is of the moment between both. After a crash it can be done again.
func MarkClean(dir string) (r Report, err error) {
	err = offline(dir, func(m *Member) error {
		first, err := m.firstUnapplied()
		if err != nil {
			return err
		}
		last := m.lastEntry().Index
		for i := first; i <= last && m.state.broken == nil; i++ {
			var l raft.Log
			if err := m.logs.GetLog(i, &l); err != nil {
				return fmt.Errorf("%s: %w; to do without entries %d to %d, move log.db away and try again", dir, err, i, last)
			}
			m.state.Apply(&l)
		}
		if err := errors.Join(m.state.broken, m.state.store.Load().Checkpoint()); err != nil {
			return err
		}
		contents, err := m.state.store.Load().Verify()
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
		if err := syncDir(dir); err != nil {
			return err
		}
		return m.state.setMark(mark{})
	})
	return r, err
}

// offline opens a directory for a member that does nothing by itself.
func offline(dir string, do func(*Member) error) error {
	info, err := os.Stat(filepath.Join(dir, "queues.db"))
	if err != nil {
		return fmt.Errorf("%s is not the dataDir of a broker: %w", dir, err)
	}
	if owner := int(info.Sys().(*syscall.Stat_t).Uid); owner != os.Geteuid() {
		return fmt.Errorf("%s belongs to the user with the id %d: do this as that user, or its router may not be able to open the files afterwards", dir, owner)
	}
	m := &Member{opt: Options{Dir: dir}}
	m.state = m.newState(func() (*store.Store, error) { return store.Open(dir, store.Options{}) })
	m.state.fail = func(error) {} // state.broken has the error
	if err := m.state.start(); err != nil {
		return err
	}
	if m.logs, err = openLogReadOnly(dir); err != nil {
		return errors.Join(fmt.Errorf("%w; to do without the log, move log.db away and try again", err), m.state.store.Load().Close())
	}
	return errors.Join(do(m), m.shut())
}

func (m *Member) report(contents store.Contents) (r Report, err error) {
	at, last := m.state.mark, m.lastEntry()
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

// firstUnapplied returns from where on the log has what the store has not. Before its snapshot it may have gaps.
func (m *Member) firstUnapplied() (uint64, error) {
	at, err := snapshots{m.state}.read()
	if m.state.mark.Index < at.Stored { // it was copied before the others
		return m.state.mark.Index + 1, err
	}
	return max(at.Index, m.state.mark.Index) + 1, err
}

// lastEntry returns the end of the log: only its index when it cannot be read, and nothing when there is none.
func (m *Member) lastEntry() (l raft.Log) {
	index, err := m.logs.LastIndex()
	if err != nil || m.logs.GetLog(index, &l) != nil {
		return raft.Log{Index: index}
	}
	return l
}

// shutdownID returns the id with which all members were stopped, if that is the last entry of the log and the store has it. Such
// a store is clean. It needs no mark that could be forgotten: the next entry makes it dirty.
func (m *Member) shutdownID() string {
	l := m.lastEntry()
	e := entry(l.Data)
	if l.Type != raft.LogCommand || len(e) < entryHeader || e.kind() != entryNotes || l.Index != m.state.index.Load() {
		return ""
	}
	return string(e.ops())
}
