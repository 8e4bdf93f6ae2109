package cluster

import (
	"os"
	"sync/atomic"
	"testing"

	"qdrouter/broker/store"
)

// A snapshot for another member is not started if it would fill the disk.
func TestSnapshotNeedsDiskSpace(t *testing.T) {
	t.Parallel()
	var free atomic.Int64
	s := snapshotStore{&fsm{dir: t.TempDir(), takeSnapshot: func() {}}}
	opened, err := store.Open(s.dir, store.Options{Free: func(string) (int64, error) { return free.Load(), nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer opened.Close()
	s.store.Store(opened)
	if err := os.WriteFile(s.path(), []byte(`{"Index": 1}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for available, fits := range map[int64]bool{16 << 20: false, 17 << 20: true} {
		free.Store(available)
		_, f, err := s.Open("")
		if err == nil {
			f.Close()
		}
		if fits != (err == nil) {
			t.Errorf("with %d bytes free: %v", available, err)
		}
	}
}
