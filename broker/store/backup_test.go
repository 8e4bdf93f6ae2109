package store

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/internal/backupfile"
	"qdrouter/internal/files/format"
)

// A pausedBackup is a backup whose client has stopped reading at the first chunk.
type pausedBackup struct {
	file           bytes.Buffer
	paused, resume chan struct{}
	once           sync.Once
	result         chan error
}

func pauseBackup(t *testing.T, s *Store) *pausedBackup {
	t.Helper()
	p := &pausedBackup{paused: make(chan struct{}), resume: make(chan struct{}), result: make(chan error, 1)}
	go func() { p.result <- s.Backup(t.Context(), backupfile.Header{}, p) }()
	select {
	case <-p.paused:
	case err := <-p.result:
		t.Fatalf("the backup ended before its first chunk: %v", err)
	}
	return p
}

func (p *pausedBackup) Write(b []byte) (int, error) {
	p.once.Do(func() { close(p.paused); <-p.resume })
	return p.file.Write(b)
}

func (p *pausedBackup) finish() error {
	close(p.resume)
	return <-p.result
}

func saveBackup(t *testing.T, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "backup")
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// restored restores a backup and opens the result.
func restored(t *testing.T, content []byte) *Store {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "new")
	if _, _, err := Restore(saveBackup(t, content), dir); err != nil {
		t.Fatal(err)
	}
	s := open(t, dir, Options{Memory: 1 << 30})
	t.Cleanup(func() { s.Close() })
	return s
}

func checkpointed(t *testing.T, s *Store, ops ...queue.Op) {
	t.Helper()
	apply(t, s, ops...)
	if err := s.Checkpoint(); err != nil {
		t.Fatal(err)
	}
}

// megabytes returns the operations that enqueue, and that dequeue, messages of 1 MiB in queue 1.
func megabytes(first, last queue.Seq) (enqueues, dequeues []queue.Op) {
	for seq := first; seq <= last; seq++ {
		enqueues = append(enqueues, enqueue(1, seq, durable(strings.Repeat(string(rune('A'+seq)), 1<<20))))
		dequeues = append(dequeues, queue.Op{Kind: queue.Dequeue, Queue: 1, Seq: seq})
	}
	return enqueues, dequeues
}

// The file grows to many times its size, and then becomes worth compacting, while the client reads nothing.
func TestSlowBackupIsConsistentAndBlocksNothing(t *testing.T) {
	t.Parallel()
	s := open(t, t.TempDir(), Options{Memory: 1 << 30})
	defer s.Close()
	window := declare(2, "window", true)
	window.Definition.DuplicateWindow = 10
	unique := durable("unique")
	unique.Duplicate = 77
	backlog, consume := megabytes(1, 2)
	checkpointed(t, s, append([]queue.Op{declare(1, "orders", true), window, enqueue(2, 1, unique), enqueue(2, 2, durable("failed")),
		{Kind: queue.Dequeue, Queue: 2, Seq: 1}, {Kind: queue.Redeliver, Queue: 2, Seq: 2, DeliveryCount: 3}}, backlog...)...)
	apply(t, s, enqueue(2, 3, durable("only in the journal")))

	p := pauseBackup(t, s)
	var want []queue.Op
	s.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if op.Message != nil {
				op.Message = new(*op.Message)
			}
			want = append(want, op)
		}
		return nil
	})
	wantDigest, _ := s.Digest()
	more, consumeMore := megabytes(3, 36)
	checkpointed(t, s, more...)
	checkpointed(t, s, slices.Concat(consume, consumeMore, []queue.Op{{Kind: queue.Delete, Queue: 2}})...)
	if err := p.finish(); err != nil {
		t.Fatal(err)
	}

	if _, summary, err := backupfile.Read(bytes.NewReader(p.file.Bytes()), backupfile.Visitor{}); err != nil || summary != (backupfile.Summary{Queues: 2, Messages: 4}) {
		t.Errorf("the backup has %+v, %v; want 2 queues and 4 messages", summary, err)
	}
	r, i := restored(t, p.file.Bytes()), 0
	r.Load(func(ops []queue.Op) error {
		for _, op := range ops {
			if i >= len(want) || !reflect.DeepEqual(op, want[i]) {
				t.Errorf("operation %d of the restored store is %.200s", i, text(op))
			}
			i++
		}
		return nil
	})
	if digest, _ := r.Digest(); i != len(want) || digest != wantDigest {
		t.Errorf("the restored store has %d operations and digest %x, want %d and %x", i, digest, len(want), wantDigest)
	}
}

func TestBackupYieldsToTheStore(t *testing.T) {
	var free atomic.Int64
	free.Store(1 << 40)
	s := open(t, t.TempDir(), Options{Free: func(string) (int64, error) { return free.Load(), nil }})
	backlog, consume := megabytes(1, 2)
	checkpointed(t, s, append([]queue.Op{declare(1, "orders", true)}, backlog...)...)

	free.Store(1 << 20)
	if err := s.Backup(t.Context(), backupfile.Header{}, io.Discard); err != nil {
		t.Errorf("the backup of an idle store on a full disk fails: %v", err)
	}
	p := pauseBackup(t, s)
	checkpointed(t, s, consume[0])
	if err := p.finish(); err == nil || !strings.Contains(err.Error(), "free some space") {
		t.Errorf("a backup that competes for the last space ends with %v", err)
	}

	p = pauseBackup(t, s)
	if err := s.Close(); err != nil {
		t.Error(err)
	}
	if err := p.finish(); !errors.Is(err, ErrClosed) {
		t.Errorf("a backup of a store that closes ends with %v", err)
	}
}

func TestRestoredStoreLeavesItsClusterAndItsReplicas(t *testing.T) {
	s := open(t, t.TempDir(), Options{})
	defer s.Close()
	source, replica := declare(1, "events", true), declare(2, "replica", true)
	source.Definition.Role, source.Definition.Feed.Origin = queue.Log, "ours"
	replica.Definition.Role, replica.Definition.Feed.Origin = queue.Copy, "theirs"
	done := make(chan error, 1)
	s.Replicate(AppendOps(nil, []queue.Op{source, replica}), []byte("position in a cluster"), func(err error) { done <- err })
	var file bytes.Buffer
	if err := errors.Join(<-done, s.Backup(t.Context(), backupfile.Header{}, &file)); err != nil {
		t.Fatal(err)
	}
	r := restored(t, file.Bytes())
	origins := map[string]string{}
	for _, d := range r.Definitions() {
		origins[d.Name] = d.Feed.Origin
	}
	if r.Mark() != nil || origins["events"] == "ours" || origins["events"] == "" || origins["replica"] != "theirs" {
		t.Errorf("the mark is %q and the origins are %q; want no mark and a new origin for the source only", r.Mark(), origins)
	}
}

func TestRestoreRefuses(t *testing.T) {
	used, stopped := t.TempDir(), t.TempDir()
	s := open(t, used, Options{})
	defer s.Close()
	open(t, stopped, Options{}).Close()
	apply(t, s, declare(1, "orders", true), enqueue(1, 1, durable("payload")))
	var file, newer bytes.Buffer
	err := errors.Join(s.Backup(t.Context(), backupfile.Header{}, &file),
		backupfile.NewWriter(&newer, backupfile.Header{StoreVersion: format.Queues + 1}).Finish(backupfile.Summary{}))
	if err != nil {
		t.Fatal(err)
	}
	good, missing := file.Bytes(), filepath.Join(t.TempDir(), "missing")
	for _, tt := range []struct {
		content   []byte
		dir, want string
	}{
		{good, used, "is in use by process"},
		{good, stopped, "is not empty"},
		{good[:len(good)-1], missing, "incomplete"},
		{bytes.Replace(good, []byte("payload"), []byte("Payload"), 1), missing, "damaged"},
		{[]byte("some other file, of any length"), missing, "not a qdrouter backup"},
		{newer.Bytes(), missing, "newer release"},
	} {
		before := filesOf(t, tt.dir)
		if _, _, err := Restore(saveBackup(t, tt.content), tt.dir); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("got %v, want %q", err, tt.want)
		}
		if _, err := os.Stat(missing); err == nil || (tt.dir != used && !reflect.DeepEqual(before, filesOf(t, tt.dir))) {
			t.Errorf("the restore that fails with %q has written something", tt.want)
		}
	}
}

func TestInterruptedRestoreIsNotAnEmptyStore(t *testing.T) {
	s := open(t, t.TempDir(), Options{})
	defer s.Close()
	var file bytes.Buffer
	dir := t.TempDir()
	if err := errors.Join(s.Backup(t.Context(), backupfile.Header{}, &file), os.WriteFile(filepath.Join(dir, unfinishedName), []byte("half"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(dir, Options{}); err == nil || !strings.Contains(err.Error(), "interrupted") {
		t.Fatalf("the directory opens with %v", err)
	}
	if _, _, err := Restore(saveBackup(t, file.Bytes()), dir); err != nil {
		t.Fatal(err)
	}
	open(t, dir, Options{}).Close()
}
