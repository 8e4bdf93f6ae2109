package cluster

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"qdrouter/broker/store"
	"qdrouter/internal/format"
)

// A snapshotStore implements raft.SnapshotStore. Its only snapshot is the live store, which is never older than the position in
// snapshot.json.
type snapshotStore struct{ *fsm }

func (s snapshotStore) path() string { return filepath.Join(s.dir, "snapshot.json") }

// Create implements raft.SnapshotStore. The snapshot is of this member's own store, unless Raft writes the leader's to the sink.
func (s snapshotStore) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &snapshotSink{owner: s, meta: raft.SnapshotMeta{Version: v, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term, Configuration: c, ConfigurationIndex: at}}, nil
}

// A snapshotRecord is the content of snapshot.json.
type snapshotRecord struct {
	raft.SnapshotMeta
	Stored uint64 // lower bound of the store's mark, which not every entry advances; 0 = unknown
}

// read returns the content of snapshot.json. The index is 0 if the file does not exist. A malformed file gives
// errInconsistentFiles, and one of a newer release format.ErrNewer.
func (s snapshotStore) read() (at snapshotRecord, err error) {
	b, err := os.ReadFile(s.path())
	if errors.Is(err, os.ErrNotExist) {
		return at, nil
	}
	if err != nil {
		return at, err
	}
	if err := format.UnmarshalJSON(s.path(), b, &at, snapshotVersion); errors.Is(err, format.ErrNewer) {
		return snapshotRecord{}, err
	} else if err != nil {
		return snapshotRecord{}, fmt.Errorf("%w: %s: %w", errInconsistentFiles, s.path(), err)
	}
	at.Version = raft.SnapshotVersionMax // the key Version is the version of the file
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

// Open implements raft.SnapshotStore. It returns a temporary copy of the store, so that a slow follower does not block the store,
// and sets snapshotSent. While a received snapshot waits for Restore, the reader is empty. Open fails if there is no snapshot, or
// no disk space for the copy.
func (s snapshotStore) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	list, err := s.List()
	if err != nil || len(list) == 0 {
		return nil, nil, errors.Join(err, errors.New("there is no snapshot"))
	}
	if _, err := os.Stat(s.incomingPath()); err == nil {
		return list[0], io.NopCloser(emptyReader{}), nil // Restore installs the file itself
	}
	s.copyMu.Lock()
	defer s.copyMu.Unlock()
	if err := s.store.Load().RoomForCopy(); err != nil { // a failed attempt would fill the disk that the Raft log needs
		return nil, nil, fmt.Errorf("%w: free disk space, or transfer leadership to another member", err)
	}
	f, err := os.CreateTemp(s.dir, "copy.*")
	if err != nil {
		return nil, nil, err
	}
	os.Remove(f.Name()) // the space is freed when f is closed
	if list[0].Size, err = s.store.Load().Copy(f); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	s.snapshotSent.Store(true)
	return list[0], f, nil
}

type emptyReader struct{}

func (emptyReader) Read([]byte) (int, error) { return 0, io.EOF }

// A snapshotSink implements raft.SnapshotSink.
type snapshotSink struct {
	owner  snapshotStore
	meta   raft.SnapshotMeta
	stored uint64   // index of the mark of this member's own store
	file   *os.File // receives the leader's store; nil for a snapshot of this member's own
}

// ID implements raft.SnapshotSink.
func (k *snapshotSink) ID() string { return k.meta.ID }

// Write appends a part of the leader's store to a temporary file, and tries to free space if the disk is full. The first call fails
// the member if its own store has diverged from the leader's.
func (k *snapshotSink) Write(b []byte) (n int, err error) {
	if k.file == nil {
		if err := k.owner.applied.Load().checkDivergence(k.meta.Index, k.meta.Term); err != nil {
			k.owner.fail(err) // quarantine the store instead of overwriting it: it has messages that the others have lost
			return 0, err
		}
		if k.file, err = createFile(k.owner.partialPath()); err != nil {
			return 0, err
		}
	}
	for {
		written, err := k.file.Write(b[n:])
		if n += written; !outOfSpace(err) || !k.owner.freeSpace() {
			return n, err
		}
	}
}

// errOldSnapshot refuses a local snapshot that would move snapshot.json back, to entries that may be deleted.
var errOldSnapshot = errors.New("a later snapshot exists")

// Close commits the snapshot: it stages a received store as incoming.db, and writes snapshot.json. It returns errOldSnapshot for a
// local snapshot that is older than the current one. If that write fails for a received store, it fails the member.
func (k *snapshotSink) Close() error {
	k.owner.snapshotMu.Lock()
	defer k.owner.snapshotMu.Unlock()
	if k.file != nil {
		if err := k.stageReceived(); err != nil {
			os.Remove(k.file.Name())
			return err
		}
	} else if at, _ := k.owner.read(); at.Index > k.meta.Index {
		return errOldSnapshot
	}
	err := replaceFile(k.owner.path(), mustMarshal(snapshotRecord{k.meta, min(k.stored, k.meta.Index)}))
	if err != nil && k.file != nil {
		k.owner.fail(err) // incoming.db stays until the next start, and until then Open would send followers an empty snapshot
	}
	return err
}

// stageReceived syncs and checks a received store, and renames it to incoming.db.
func (k *snapshotSink) stageReceived() error {
	if err := errors.Join(k.file.Sync(), k.file.Close()); err != nil {
		return err
	}
	if err := store.Probe(k.file.Name()); err != nil {
		return fmt.Errorf("the leader has sent an unusable snapshot: %w", err)
	}
	return os.Rename(k.file.Name(), k.owner.incomingPath())
}

// Cancel discards a partly received snapshot.
func (k *snapshotSink) Cancel() error {
	if k.file == nil {
		return nil
	}
	return errors.Join(k.file.Close(), os.Remove(k.file.Name()))
}
