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

// snapshots knows one snapshot, which is the store as it is: it is never older than what snapshot.json says of it.
type snapshots struct{ *state }

func (s snapshots) path() string { return filepath.Join(s.dir, "snapshot.json") }

// Create begins a snapshot: of our own store, or of another's when something is written to it.
func (s snapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	return &sink{of: s, meta: raft.SnapshotMeta{Version: v, ID: fmt.Sprintf("%d-%d", term, index), Index: index, Term: term, Configuration: c, ConfigurationIndex: at}}, nil
}

// A snapshot is what snapshot.json has.
type snapshot struct {
	raft.SnapshotMeta
	Stored uint64 // how far the store was at least, which not each entry moves; 0 = not known
}

// read returns the snapshot, whose index is 0 when there is none.
func (s snapshots) read() (at snapshot, err error) {
	b, err := os.ReadFile(s.path())
	if errors.Is(err, os.ErrNotExist) {
		return at, nil
	}
	if err != nil {
		return at, err
	}
	if err := format.UnmarshalJSON(s.path(), b, &at, snapshotVersion); errors.Is(err, format.ErrNewer) {
		return snapshot{}, err
	} else if err != nil {
		return snapshot{}, fmt.Errorf("%w: %s: %w", errMisfit, s.path(), err)
	}
	at.Version = raft.SnapshotVersionMax // the key Version is the version of the file
	return at, nil
}

// List returns the snapshot, if there is one.
func (s snapshots) List() ([]*raft.SnapshotMeta, error) {
	at, err := s.read()
	if err != nil || at.Index == 0 {
		return nil, err
	}
	return []*raft.SnapshotMeta{&at.SnapshotMeta}, nil
}

// Open returns a copy of the store, which a slow member may take its time to read.
func (s snapshots) Open(string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	list, err := s.List()
	if err != nil || len(list) == 0 {
		return nil, nil, errors.Join(err, errors.New("there is no snapshot"))
	}
	if _, err := os.Stat(s.incoming()); err == nil {
		return list[0], io.NopCloser(eof{}), nil // Restore takes the file
	}
	s.copying.Lock()
	defer s.copying.Unlock()
	if err := s.store.Load().RoomForCopy(); err != nil { // to try would leave none for the log
		return nil, nil, fmt.Errorf("%w: make room, or have another member lead", err)
	}
	f, err := os.CreateTemp(s.dir, "copy.*")
	if err != nil {
		return nil, nil, err
	}
	os.Remove(f.Name()) // it goes with f
	if list[0].Size, err = s.store.Load().Copy(f); err == nil {
		_, err = f.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	s.copied.Store(true)
	return list[0], f, nil
}

type eof struct{}

func (eof) Read([]byte) (int, error) { return 0, io.EOF }

// A sink takes a snapshot in.
type sink struct {
	of     snapshots
	meta   raft.SnapshotMeta
	stored uint64   // how far our own store is
	file   *os.File // nil: it is our own store
}

// ID is raft's.
func (k *sink) ID() string { return k.meta.ID }

// Write takes in the store of another member.
func (k *sink) Write(b []byte) (n int, err error) {
	if k.file == nil {
		if err := k.of.applied.Load().check(k.meta.Index, k.meta.Term); err != nil {
			k.of.fail(err) // quarantine the store instead of overwriting it: it has messages that the others have lost
			return 0, err
		}
		if k.file, err = createFile(k.of.partial()); err != nil {
			return 0, err
		}
	}
	for {
		written, err := k.file.Write(b[n:])
		if n += written; !outOfSpace(err) || !k.of.makeRoom() {
			return n, err
		}
	}
}

// errOldSnapshot refuses a snapshot of our own store that would move snapshot.json back, to entries that may be deleted.
var errOldSnapshot = errors.New("a later snapshot exists")

// Close makes the snapshot the one that counts.
func (k *sink) Close() error {
	k.of.snapshotting.Lock()
	defer k.of.snapshotting.Unlock()
	if k.file != nil {
		if err := k.accept(); err != nil {
			os.Remove(k.file.Name())
			return err
		}
	} else if at, _ := k.of.read(); at.Index > k.meta.Index {
		return errOldSnapshot
	}
	err := replaceFile(k.of.path(), text(snapshot{k.meta, min(k.stored, k.meta.Index)}))
	if err != nil && k.file != nil {
		k.of.fail(err) // the copy stays for its next start, and until then Open would give others an empty one
	}
	return err
}

// accept makes a received store the one to install, unless it is damaged.
func (k *sink) accept() error {
	if err := errors.Join(k.file.Sync(), k.file.Close()); err != nil {
		return err
	}
	if err := store.Probe(k.file.Name()); err != nil {
		return fmt.Errorf("the leader has sent an unusable snapshot: %w", err)
	}
	return os.Rename(k.file.Name(), k.of.incoming())
}

// Cancel forgets it.
func (k *sink) Cancel() error {
	if k.file == nil {
		return nil
	}
	return errors.Join(k.file.Close(), os.Remove(k.file.Name()))
}

// createFile is os.Create for a file that only the router's user may read.
func createFile(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}

// replaceFile makes the file have that content, or leaves it as it is.
func replaceFile(path string, content []byte) error {
	f, err := createFile(path + ".new")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(path+".new", path); err != nil {
		return err
	}
	return syncDir(filepath.Dir(path))
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
