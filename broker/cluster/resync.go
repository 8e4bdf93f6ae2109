package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"qdrouter/broker/internal/raftlog"
	"qdrouter/broker/store"
	"qdrouter/internal/files/diskio"
)

var (
	errLogDamaged         = raftlog.ErrDamaged
	errInconsistentFiles  = errors.New("its data files do not belong together")
	errDiverged           = errors.New("its store contradicts the cluster's Raft log, as happens after a member was restored from a backup")
	errStoreDiffers       = errors.New("its store is damaged or differs from the others")
	errNoSpaceForSnapshot = errors.New("its outdated store leaves no disk space for a snapshot")
)

// needsResync reports whether a failure is repaired by discarding the member's data and copying the
// leader's (a resync): its log or store is damaged, inconsistent or different from the others', or
// leaves no space for a snapshot. Data of a newer release is not such a failure.
func needsResync(err error) bool {
	for _, cause := range []error{errLogDamaged, store.ErrDamaged, errInconsistentFiles, errDiverged, errStoreDiffers, errNoSpaceForSnapshot} {
		if errors.Is(err, cause) {
			return true
		}
	}
	return false
}

// discardData quarantines the data of a member that is told to discard it, and opens an empty store
// and log. If the member has a failure that needs a resync, that failure replaces reason and the
// old data may be deleted to free space. Raft must not be running.
func (m *Member) discardData(reason string) error {
	if failed := m.failure(); needsResync(failed) {
		return m.replaceData(failed.Error(), true)
	}
	return m.replaceData(reason, false)
}

// replaceData quarantines the member's data and opens an empty store and log. An error also fails
// the member. If expendable is set, the quarantined data may be deleted to free space; set it only
// for a faulty replica of this cluster's queues.
func (m *Member) replaceData(reason string, expendable bool) error {
	if err := m.closeData(); err != nil {
		m.opt.Logf("member %s: %v", m.opt.Member, err)
	}
	folder, err := quarantine(m.opt.Dir)
	if err == nil {
		m.opt.Logf("member %s resynchronizes because %s; its previous data is in %s", m.opt.Member, reason, folder)
		if expendable {
			m.markExpendable(folder)
		}
		err = m.openData()
		for diskio.IsNoSpace(err) && m.deleteQuarantine() {
			err = m.openData()
		}
	}
	if err != nil {
		m.fail(err)
	}
	return err
}

const (
	quarantinePrefix = "_cluster.bak."
	expendableFile   = "expendable" // an empty file in a quarantine folder that the member may delete
	maxExpendable    = 3
)

// quarantine moves a member's data to a new folder, whose number is higher than those of the
// others.
func quarantine(dir string) (string, error) {
	n := 0
	for _, folder := range quarantines(dir) {
		fmt.Sscanf(filepath.Base(folder), quarantinePrefix+"%d", &n)
	}
	folder := filepath.Join(dir, fmt.Sprintf("%s%04d", quarantinePrefix, n+1))
	if err := os.Mkdir(folder, 0o700); err != nil {
		return "", err
	}
	// The store is moved before the log. After a crash in between, the member finds a log without
	// its store, and resyncs again.
	for _, name := range []string{"incoming.db", "queues.db", "journal.0", "journal.1", "confirmed", raftlog.HeaderFile, raftlog.SegmentDir, "snapshot.json"} {
		if err := os.Rename(filepath.Join(dir, name), filepath.Join(folder, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return folder, err
		}
	}
	return folder, errors.Join(diskio.SyncDir(folder), diskio.SyncDir(dir))
}

// quarantines returns the quarantine folders in dir, oldest first.
func quarantines(dir string) (folders []string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if is, _ := filepath.Match(quarantinePrefix+"[0-9][0-9][0-9][0-9]", e.Name()); is {
			folders = append(folders, filepath.Join(dir, e.Name()))
		}
	}
	return folders
}

func expendableQuarantines(dir string) (folders []string) {
	for _, folder := range quarantines(dir) {
		if _, err := os.Stat(filepath.Join(folder, expendableFile)); err == nil {
			folders = append(folders, folder)
		}
	}
	return folders
}

// markExpendable marks a quarantine folder as safe to delete, and deletes the oldest such folders
// beyond maxExpendable.
func (m *Member) markExpendable(folder string) {
	if err := os.WriteFile(filepath.Join(folder, expendableFile), nil, 0o600); err != nil {
		m.opt.Logf("member %s: %v", m.opt.Member, err)
	}
	for len(expendableQuarantines(m.opt.Dir)) > maxExpendable && m.deleteQuarantine() {
	}
}

// deleteQuarantine deletes the oldest expendable quarantine folder, and reports whether it did.
func (m *Member) deleteQuarantine() bool {
	folders := expendableQuarantines(m.opt.Dir)
	if len(folders) == 0 || os.RemoveAll(folders[0]) != nil {
		return false
	}
	m.opt.Logf("member %s: deleted the quarantined data in %s to free disk space", m.opt.Member, folders[0])
	return true
}

// freeSpaceForSnapshot deletes an expendable quarantine folder to make space for an incoming
// snapshot, and reports whether it did. If there is none and the member's own store is large, it
// fails the member with an error that needs a resync.
func (m *Member) freeSpaceForSnapshot() bool {
	if m.deleteQuarantine() {
		return true
	}
	if info, err := os.Stat(filepath.Join(m.opt.Dir, "queues.db")); err == nil && info.Size() > raftlog.SegmentSize {
		m.fail(errNoSpaceForSnapshot)
	}
	return false
}
