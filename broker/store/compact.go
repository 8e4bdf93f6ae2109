package store

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/internal/files/diskio"
)

// bbolt never shrinks a file, so the store replaces it by a copy without free pages. The copy is
// written in steps, in a goroutine of its own, while flushes continue; see compact_copy.go. No
// commit or flush waits for the copy's disk writes.

const (
	compactAbove = 32 << 20         // a smaller file is compacted only when the disk has less than the reserve
	compactRetry = time.Minute      // the pause after a compaction that failed
	maxYield     = 10 * time.Second // how long a compaction may be postponed to leave disk space to senders

	// finishPause is how long a flush initially waits for a compaction's last step, so that the
	// copy can catch up with a busy store.
	finishPause       = 100 * time.Millisecond
	maxFinishAttempts = 10
)

var (
	errCopyTooSlow = errors.New("the store changes faster than the disk can copy it")
	errYielded     = errors.New("senders may need the disk space")
)

// A finishAttempt is one try at the last step of a compaction, which replaces queues.db with its
// compacted copy. Flushes pause briefly meanwhile, so that the copy can catch up.
type finishAttempt struct {
	pause time.Duration // how long a flush waits for the attempt to end
	ended chan struct{}
}

// compactions runs one compaction at a time.
type compactions struct {
	running atomic.Bool
	done    sync.WaitGroup
	after   time.Time // no compaction starts before this; owned by the compaction while running is set

	// yieldingSince is when a compaction was first postponed (see Store.yields) since the file was
	// last replaced, or nil if none was.
	yieldingSince atomic.Pointer[time.Time]
}

// compactionDue reports whether a compaction would return enough space, and the disk has the space
// for it. It is false during a backup, and while the compaction is postponed to leave disk space to
// senders.
func (s *Store) compactionDue() bool {
	end, live := s.file.usage()
	worthwhile := (end >= compactAbove && live <= end/4) || (s.available.Load() < s.opt.Reserve && end-live >= 1<<20 && live <= end/2)
	if !worthwhile || s.backups.active() {
		return false
	}
	free, err := s.opt.Free(s.dir)
	available := free
	if s.copyIsSmall() {
		available += max(0, s.file.reserved.Load()-end) // compact can free the file's preallocated space
	} else {
		available -= s.fileReserve() // commits and a Raft log continue meanwhile
	}
	return err == nil && available >= compactedSize(live) && !s.yields(free)
}

// yields reports whether a compaction should be postponed and its partial copy discarded, given the
// free bytes on the disk. That is the case if finishing the copy would leave less than half of
// Options.Reserve free, which may pause senders. During the delay, senders may refill the file, or
// consumers may empty it.
//
// Compaction is postponed for at most maxYield, because a snapshot or a large message may need the
// space of the free pages. That period starts at the first postponement, and only a completed
// compaction resets it.
func (s *Store) yields(available int64) bool {
	rest := max(0, compactedSize(s.file.live.Load())-s.file.borrowed())
	if s.Full() || s.copyIsSmall() || available-rest >= s.opt.Reserve/2 {
		return false
	}
	if since := s.compactions.yieldingSince.Load(); since != nil {
		return time.Since(*since) < maxYield
	}
	s.compactions.yieldingSince.Store(new(time.Now()))
	return true
}

// copyIsSmall reports whether the data in use takes at most a quarter of the space that is
// preallocated for queues.db, so that a compacted copy fits even on a full disk.
func (s *Store) copyIsSmall() bool { return s.file.live.Load() <= s.fileReserve()/4 }

// compactedSize is an upper estimate of the space that a copy of live bytes needs while it is
// written.
func compactedSize(live int64) int64 { return live + live/8 + 256<<10 }

// compactIfDue starts a compaction if one is due and Options.CompactionTurn allows it. Only the
// committer calls it.
func (s *Store) compactIfDue() {
	all := &s.compactions
	if all.running.Load() || time.Now().Before(all.after) || !s.compactionDue() {
		return
	}
	endTurn, ok := s.opt.CompactionTurn()
	if !ok {
		return
	}
	all.running.Store(true)
	all.done.Go(func() {
		defer all.running.Store(false)
		defer endTurn()
		if err := s.compact(); err != nil && !errors.Is(err, ErrClosed) && !errors.Is(err, errYielded) {
			all.after = time.Now().Add(compactRetry)
			s.logIncident("%s: compaction failed and is tried again later; no data is lost: %v", s.dir, err)
		}
	})
}

// compact replaces the file with a copy that has no free pages. After an error the file is
// unchanged and the copy is gone.
func (s *Store) compact() error {
	f, before := s.file, s.file.end.Load()
	if available, _ := s.opt.Free(s.dir); available < compactedSize(f.live.Load()) {
		// Free the file's preallocated space for the copy; the file has enough free pages to do
		// without. If the trim fails, writing the copy reports the lack of space.
		_ = f.trim(0)
	}
	c, err := f.beginCopy()
	if err != nil {
		return err
	}
	defer c.end()
	for !c.replaced {
		if err := s.checkCompaction(); err != nil {
			return err
		}
		switch {
		case !c.complete:
			err = c.step()
		case s.isPinned():
			err = c.step()
			s.sleepUnlessClosing(finishPause)
		default:
			err = s.finishCopy(c)
		}
		if err != nil {
			return err
		}
	}
	s.compactions.yieldingSince.Store(nil)
	s.opt.Logf("%s: compacted queues.db from %d MiB to %d MiB", s.dir, before>>20, f.end.Load()>>20)
	return nil
}

// checkCompaction returns why a compaction should be abandoned, or nil.
func (s *Store) checkCompaction() error {
	select {
	case <-s.quit:
		return ErrClosed
	default:
	}
	if s.backups.active() {
		return errors.New("a backup has started")
	}
	switch available, err := s.opt.Free(s.dir); {
	case err != nil:
	case s.yields(available):
		return errYielded
	case available < s.fileReserve()/2 && !s.copyIsSmall():
		return errors.New("the store needs the remaining disk space")
	}
	return s.opt.Fault(StepCompact)
}

// isPinned reports whether a long read keeps the file from being replaced.
func (s *Store) isPinned() bool {
	if !s.backups.pinned.TryLock() {
		return true
	}
	s.backups.pinned.Unlock()
	return false
}

// flushPause returns how long writes to queues.db pause during the next attempt to replace it with
// the compacted copy, so that the copy can catch up. It doubles with every second attempt.
func (c *compactedCopy) flushPause() time.Duration { return finishPause << (c.overtaken / 2) }

// finishCopy brings a complete copy up to date, and makes it the file unless a flush or a long read
// has intervened.
func (s *Store) finishCopy(c *compactedCopy) error {
	f, attempt := s.file, &finishAttempt{c.flushPause(), make(chan struct{})}
	f.finishing.Store(attempt)
	defer close(attempt.ended)
	defer f.finishing.Store(nil)
	if err := c.step(); err != nil {
		return err
	}
	f.writing.Lock()
	defer f.writing.Unlock()
	if len(f.changes.buckets) > 0 || !s.backups.pinned.TryLock() {
		if c.overtaken++; c.overtaken == maxFinishAttempts {
			return errCopyTooSlow
		}
		return nil
	}
	defer s.backups.pinned.Unlock()
	f.unlinked.Store(diskio.AllocatedAt(f.path))
	if err := os.Rename(f.path+copySuffix, f.path); err != nil {
		return err
	}
	c.boltFile, c.replaced, f.changes = f.swap(c.boltFile), true, nil
	// Until the rename is durable, a power failure would bring back the old file, without the
	// flushes that follow.
	if err := diskio.Sync(s.dirFile); err != nil {
		f.failed = fmt.Errorf("after compaction: %w", err)
	}
	return nil
}

// swap makes next the file, which has no reserved space yet, and returns the previous one. The
// caller holds f.writing.
func (f *dbFile) swap(next boltFile) (previous boltFile) {
	f.mu.Lock()
	f.reserving.Lock()
	previous, f.boltFile = f.boltFile, next
	f.reserved.Store(0)
	f.mu.Unlock()
	f.measure()
	f.reserving.Unlock()
	return previous
}
