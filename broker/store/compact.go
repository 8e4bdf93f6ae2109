package store

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"go.etcd.io/bbolt"
)

const (
	compactAbove = 32 << 20    // a smaller file is compacted only when the disk has less than the reserve
	compactRetry = time.Minute // the pause after a compaction that failed
)

// compactionDue reports whether a compaction would return enough space, and the disk has the space for it. It is false during a
// backup, and for compactRetry after a failure.
func (s *Store) compactionDue() bool {
	end, live := s.file.end.Load(), s.file.live.Load()
	worthwhile := (end >= compactAbove && live <= end/4) || (s.available.Load() < s.opt.Reserve && end-live >= 1<<20 && live <= end/2)
	if !worthwhile || time.Now().Before(s.compactAfter) || s.backups.active() {
		return false
	}
	available, err := s.opt.Free(s.dir)
	if live <= s.fileReserve()/4 {
		available += max(0, s.file.reserved.Load()-end) // see compact
	} else {
		available -= s.fileReserve() // commits and a Raft log continue meanwhile
	}
	return err == nil && available >= compactedSize(live)
}

// compactedSize is an upper estimate of the space that a copy of live bytes needs while it is written.
func compactedSize(live int64) int64 { return live + live/8 + 256<<10 }

// compact replaces the file with a copy that has no free pages, if that is due. Compaction is optional: while the old file is in
// place, a failure is only logged. It returns an error only if syncing the directory or closing the old file fails afterwards.
func (s *Store) compact() error {
	if !s.compactionDue() || !s.backups.pinned.TryLock() {
		return nil
	}
	defer s.backups.pinned.Unlock()
	f, before := s.file, s.file.end.Load()
	if available, _ := s.opt.Free(s.dir); available < compactedSize(f.live.Load()) {
		_ = f.trim(0) // the file has enough free pages to lend its reserve; if this fails, the copy does
	}
	db, mapped, err := f.copyCompacted(s.opt.Fault)
	if err != nil {
		s.compactAfter = time.Now().Add(compactRetry)
		s.opt.Logf("%s: compaction failed and is tried again later; no data is lost: %v", s.dir, err)
		return nil
	}
	old := f.swap(db)
	f.mapped = mapped
	// Until the rename is durable, a power failure would bring back the old file, without the commits that follow.
	if err := errors.Join(syncDir(filepath.Dir(f.path)), old.Close()); err != nil {
		return fmt.Errorf("after compaction: %w", err)
	}
	_ = f.reserve(s.current.fileGrowth.Load(), s.fileReserve()) // the next commit tries again
	s.opt.Logf("%s: compacted queues.db from %d MiB to %d MiB", s.dir, before>>20, f.end.Load()>>20)
	return nil
}

// copyCompacted writes a compact copy, renames it to the file's path, and returns it open, with the size of its memory map in
// bytes. After an error the copy is gone. fault is [Options.Fault].
func (f *dbFile) copyCompacted(fault func(Step) error) (db *bbolt.DB, mapped int64, err error) {
	path := f.path + ".new"
	if db, mapped, err = openMapped(path); err != nil {
		return nil, 0, errors.Join(err, os.RemoveAll(path))
	}
	err = Guarded(func() error { return bbolt.Compact(db, f.db, maxCommitBytes) })
	if err == nil {
		err = fault(StepCompact)
	}
	if err == nil {
		err = os.Rename(path, f.path)
	}
	if err != nil {
		return nil, 0, errors.Join(err, db.Close(), os.Remove(path))
	}
	return db, mapped, nil
}

// swap makes db the file, measures it, and resets the reserved disk space to 0. It returns the previous database, which the caller
// must close.
func (f *dbFile) swap(db *bbolt.DB) (old *bbolt.DB) {
	f.mu.Lock()
	old, f.db = f.db, db
	f.mu.Unlock()
	f.measure()
	f.reserving.Lock()
	defer f.reserving.Unlock()
	f.reserved.Store(0)
	return old
}
