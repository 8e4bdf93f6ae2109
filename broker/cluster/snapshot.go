package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/files/format"
)

// A snapshotStore implements raft.SnapshotStore. Its only snapshot is the live store, which is
// never older than the position in snapshot.json.
type snapshotStore struct{ *fsm }

func (s snapshotStore) path() string { return filepath.Join(s.dir, "snapshot.json") }

// Create implements raft.SnapshotStore. The snapshot is of this member's own store, unless Raft
// writes the leader's to the sink.
func (s snapshotStore) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &snapshotSink{owner: s, meta: raft.SnapshotMeta{Version: v, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term, Configuration: c, ConfigurationIndex: at}}, nil
}

// A snapshotRecord is the content of snapshot.json.
type snapshotRecord struct {
	raft.SnapshotMeta
	Stored uint64 // lower bound of the store's log position, which not every entry advances; 0 = unknown
}

// snapshotChecksum is the key under which snapshot.json holds its checksum. It reuses a field that
// Raft does not need in this file, because readers of this format refuse unknown keys.
const snapshotChecksum checksumKey = "Size"

func (s snapshotStore) write(at snapshotRecord) error {
	return diskio.Replace(s.path(), snapshotChecksum.fill(mustMarshal(at)), diskio.ReplaceOptions{Durable: true})
}

// read returns the content of snapshot.json. The index is 0 if the file does not exist. A malformed
// file gives errInconsistentFiles, and one of a newer release format.ErrNewer.
func (s snapshotStore) read() (at snapshotRecord, err error) {
	b, err := os.ReadFile(s.path())
	if errors.Is(err, os.ErrNotExist) {
		return at, nil
	}
	if err != nil {
		return at, err
	}
	checked, damaged := snapshotChecksum.check(b)
	err = format.UnmarshalJSON(s.path(), b, &at, snapshotVersion)
	var plain struct{ Version uint64 }
	switch {
	case damaged:
		return snapshotRecord{}, fmt.Errorf("%w: %s has a wrong checksum", errInconsistentFiles, s.path())
	case errors.Is(err, format.ErrNewer) && (checked || (json.Unmarshal(b, &plain) == nil && plain.Version > snapshotVersion)):
		return snapshotRecord{}, err
	case errors.Is(err, format.ErrNewer):
		return snapshotRecord{}, fmt.Errorf("%w: %s has a damaged key", errInconsistentFiles, s.path())
	case err != nil:
		return snapshotRecord{}, fmt.Errorf("%w: %s: %w", errInconsistentFiles, s.path(), err)
	}
	at.Version, at.Size = raft.SnapshotVersionMax, 0 // the key Version is the version of the file
	return at, nil
}

// List returns the snapshot, if there is one.
func (s snapshotStore) List() ([]*raft.SnapshotMeta, error) {
	at, err := s.read()
	if err != nil || at.Index == 0 {
		return nil, err
	}
	return []*raft.SnapshotMeta{&at.SnapshotMeta}, nil
}

// latest returns the snapshot, or an error if there is none.
func (s snapshotStore) latest() (*raft.SnapshotMeta, error) {
	list, err := s.List()
	if err != nil || len(list) == 0 {
		return nil, errors.Join(err, errors.New("there is no snapshot"))
	}
	return list[0], nil
}

// Open implements raft.SnapshotStore. It returns a temporary copy of the store, so that a slow
// follower does not block the store. While a received snapshot waits for Restore, the reader is
// empty. Open fails if there is no snapshot, or no disk space for the copy.
func (s snapshotStore) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if _, err := os.Stat(s.incomingPath()); err == nil {
		return ownSnapshot{s}.Open(id) // Restore installs the file itself
	}
	s.copyMu.Lock()
	defer s.copyMu.Unlock()
	if damage := s.unusable.Load(); damage != nil {
		return nil, nil, *damage
	}
	if err := s.store.Load().RoomForCopy(); err != nil { // a failed attempt would fill the disk that the Raft log needs
		return nil, nil, fmt.Errorf("%w: free disk space, or transfer leadership to another member", err)
	}
	f, err := os.CreateTemp(s.dir, "copy.*")
	if err != nil {
		return nil, nil, err
	}
	os.Remove(f.Name()) // the space is freed when f is closed
	s.copying.Add(1)
	defer s.copying.Add(-1)
	s.takeSnapshot() // the follower needs all entries after snapshot.json, even those that the copy has
	meta, err := s.latest()
	if err == nil {
		meta.Size, err = s.copyChecked(f)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return meta, f, nil
}

// copyChecked copies the store to f, rewinds f and returns its size. It checks the copy, so that
// damage does not spread unnoticed.
func (s snapshotStore) copyChecked(f *os.File) (int64, error) {
	size, err := s.store.Load().Copy(f)
	if err != nil {
		return 0, err
	}
	_, damaged, err := store.CheckCopy(f)
	if err != nil && !errors.Is(err, store.ErrDamaged) {
		return 0, err
	}
	if err != nil {
		err = fmt.Errorf("queues.db: %w", err)
		s.unusable.Store(&err)
		s.noteDamage(damagedStructure) // the member must not fail: the follower that needs the snapshot may have no vote
		return 0, err
	}
	if damaged > 0 {
		s.noteDamage(damagedRecords)
	}
	_, err = f.Seek(0, io.SeekStart)
	return size, err
}

// takeSnapshot asks Raft, if it runs, for a snapshot. Raft logs a failure.
func (m *Member) takeSnapshot() {
	if node := m.raft.Load(); node != nil {
		m.awaitCommit(node.Snapshot())
	}
}

type emptyReader struct{}

func (emptyReader) Read([]byte) (int, error) { return 0, io.EOF }

// A snapshotSink implements raft.SnapshotSink.
type snapshotSink struct {
	owner  snapshotStore
	meta   raft.SnapshotMeta
	stored uint64   // index of the last entry that the store has applied
	file   *os.File // receives the leader's store; nil for a snapshot of this member's own
}

// ID implements raft.SnapshotSink.
func (k *snapshotSink) ID() string { return k.meta.ID }

// Write appends a part of the leader's store to a temporary file, and tries to free space if the
// disk is full. The first call fails the member if its own store has diverged from the leader's.
func (k *snapshotSink) Write(b []byte) (n int, err error) {
	if k.file == nil {
		if err := k.owner.applied.Load().checkDivergence(k.meta.Index, k.meta.Term); err != nil {
			k.owner.fail(err) // quarantine the store instead of overwriting it: it has messages that the others have lost
			return 0, err
		}
		if k.file, err = os.OpenFile(k.owner.partialPath(), os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600); err != nil {
			return 0, err
		}
	}
	for {
		written, err := k.file.Write(b[n:])
		if n += written; !diskio.IsNoSpace(err) || !k.owner.freeSpace() {
			return n, err
		}
	}
}

// errOldSnapshot refuses a local snapshot that would move snapshot.json back, to entries that may
// be deleted.
var errOldSnapshot = errors.New("a later snapshot exists")

// Close commits the snapshot: it stages a received store as incoming.db, and writes snapshot.json.
// It returns errOldSnapshot for a local snapshot that is older than the current one. If that write
// fails for a received store, or a sync fails, it fails the member.
func (k *snapshotSink) Close() error {
	k.owner.snapshotMu.Lock()
	defer k.owner.snapshotMu.Unlock()
	if k.file != nil {
		if err := k.stageReceived(); err != nil {
			if os.Remove(k.file.Name()); errors.Is(err, diskio.ErrSync) {
				k.owner.fail(err)
			}
			return err
		}
	} else if at, _ := k.owner.read(); at.Index > k.meta.Index {
		return errOldSnapshot
	}
	err := k.owner.write(snapshotRecord{k.meta, min(k.stored, k.meta.Index)})
	if (err != nil && k.file != nil) || errors.Is(err, diskio.ErrSync) {
		k.owner.fail(err) // incoming.db stays until the next start, and until then Open would send followers an empty snapshot
	}
	return err
}

// stageReceived syncs and checks a received store, notes its position, and renames it to
// incoming.db.
func (k *snapshotSink) stageReceived() error {
	stored, _, unusable := store.CheckCopy(k.file)
	if err := errors.Join(diskio.Sync(k.file), k.file.Close()); err != nil {
		return err
	}
	if unusable != nil && !errors.Is(unusable, format.ErrNewer) { // a snapshot in a newer format is kept for after the upgrade
		return fmt.Errorf("the leader has sent an unusable snapshot: %w", unusable)
	}
	if at, err := parseMark(stored); err == nil {
		k.stored = at.Index
	}
	return diskio.RenameDurably(k.file.Name(), k.owner.incomingPath()) // before snapshot.json refers to it
}

// Cancel discards a partly received snapshot.
func (k *snapshotSink) Cancel() error {
	if k.file == nil {
		return nil
	}
	return errors.Join(k.file.Close(), os.Remove(k.file.Name()))
}
