package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
	"qdrouter/internal/timing"
)

// The store allocates disk space before it needs it, so that another program that fills the disk
// cannot take it:
//
//   - Each journal owns journalReserve bytes, which it reuses. They are enough to keep recording
//     acknowledgements.
//   - The file owns fileReserve bytes behind its last page, for the pages that bbolt rewrites when
//     messages are removed.
//   - A commit is written only when its journal has space for it and the file has space for its
//     messages.
func (s *Store) journalReserve() int64 { return s.fileReserve() / 4 }
func (s *Store) fileReserve() int64    { return max(min(s.opt.Reserve, FullReserve)/8, 2<<20) }

const (
	checkEvery = time.Second            // how often the free space is measured
	retryEvery = 100 * time.Millisecond // how often a write that lacks space is tried again, at most
	trimAfter  = 5 * time.Second        // how long the store is idle before it returns surplus space
)

// shrink sets a file's length and frees the disk space beyond it. It truncates twice, because a
// truncation that extends the file keeps preallocated space.
func shrink(f *os.File, length int64) error {
	return errors.Join(f.Truncate(length), f.Truncate(length))
}

// A spaceDemand is an upper estimate of the bytes that operations add to a journal and to the file.
type spaceDemand struct{ journal, file int64 }

// add counts a frame of size bytes. The estimate for the file is higher, because bbolt may leave
// part of a page unused after each record.
func (d *spaceDemand) add(k kind, size int) {
	d.journal += int64(size)
	if k != frameDequeue && k != frameDelete && k != frameFlow && k != frameAdvance {
		d.file += int64(size + min(size, 2*pageSize) + size/32)
	}
}

func (d *spaceDemand) addFrames(frames []byte) {
	for f, rest, ok := cutFrame(frames); ok; f, rest, ok = cutFrame(rest) {
		d.add(f.kind(), len(f))
	}
}

// messageOverhead is the size of a message's frame with all optional fields, apart from its payload
// and annotations.
const messageOverhead = 80

// demandOf estimates the disk space that committing ops needs. Non-durable messages need none.
func demandOf(ops []queue.Op) (d spaceDemand) {
	const definition = 1024 // bytes allowed for a typical definition, as JSON
	for i := range ops {
		switch op := &ops[i]; op.Kind {
		case queue.Enqueue:
			if m := op.Message; m.Durable {
				d.add(frameMessage, messageOverhead*(1+len(m.Payload)/pieceSize)+len(m.Payload)+len(m.Annotations))
			}
		case queue.Redeliver, queue.Offer:
			d.add(frameChange, messageOverhead+len(op.Annotations))
		case queue.Declare, queue.Set:
			d.add(frameQueue, definition)
		case queue.SetFlow:
			d.add(frameFlow, definition)
		default:
			d.add(frameDequeue, headerSize+checksumSize)
		}
	}
	return d
}

// Full reports whether the disk is short of space, or a file of the store has been deleted. The
// caller must accept no more durable messages then; there is still space to remove messages, and
// for those in flight.
func (s *Store) Full() bool { return s.full.Load() || s.deleted.Load() || s.spaceWaiters.Load() > 0 }

// Fits reports whether the disk has space for size more bytes of messages, besides those that wait
// to be committed. A store that is not [Store.Full] may still lack the space for a large message or
// transaction.
func (s *Store) Fits(size int64) bool { return size <= s.Capacity() }

// Capacity returns how many more bytes of messages the disk can take, besides those that wait to be
// committed. It is negative if the disk is nearly full.
func (s *Store) Capacity() int64 { return s.capacity.Load() - s.queued.Load() }

// LiveBytes returns how much of queues.db is in use.
func (s *Store) LiveBytes() int64 { return s.file.live.Load() }

// Reserve returns the number of bytes that should stay free on the disk.
func (s *Store) Reserve() int64 { return s.opt.Reserve }

// WaitsForSpace reports whether a write is blocked because the disk is completely full.
func (s *Store) WaitsForSpace() bool { return s.spaceWaiters.Load() > 0 }

// checkPresence sets s.deleted, and logs once, while a file that the store has open is deleted or
// moved. Messages accepted after that would be gone after a restart. The store counts as full
// rather than failed, so that consumers and a backup can still read the messages.
func (s *Store) checkPresence() {
	for _, name := range [...]string{fileName, journalNames[0], journalNames[1]} {
		path := filepath.Join(s.dir, name)
		if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			if !s.deleted.Swap(true) {
				s.opt.Logf("%s has been deleted or moved: senders to durable queues are paused. The stored messages will be lost at the next restart "+
					"unless you consume them or take a backup (qdcluster --backup) now", path)
			}
			return
		}
	}
	s.deleted.Store(false)
}

// checkSpace calls checkPresence, measures the disk, and updates the store's free space, capacity
// and full flag. It logs a change of the flag. Space that the store's own files can reuse counts as
// free, as long as the disk itself has a quarter of the reserve.
func (s *Store) checkSpace() {
	s.checkPresence()
	// The measurements are taken in this order so that, if a compaction ends meanwhile, its bytes
	// count twice rather than not at all.
	_, live := s.file.usage()
	owned := diskio.AllocatedAt(s.file.path) + diskio.AllocatedAt(s.current.file.Name()) + diskio.AllocatedAt(s.other.file.Name())
	borrowed := s.file.borrowed()
	available, err := s.opt.Free(s.dir)
	if err != nil {
		return // the next write reports the fault
	}
	borrowed = max(borrowed, s.file.borrowed()) // the copy may have grown
	usable := available + max(0, owned+borrowed-live-s.fileReserve()-2*s.journalReserve())
	reserve := s.opt.Reserve
	s.available.Store(available)
	// For a moment a message is in a Raft log, in a journal and in the file. Only the file can use
	// its free pages.
	s.capacity.Store(min((usable-reserve/2)/3, (available-reserve/8)/2))
	full := usable < reserve || available < reserve/4
	if s.full.Swap(full) == full {
		return
	}
	if full {
		s.opt.Logf("%s: the disk is full (%d MiB free, reserve %d MiB): senders to durable queues are paused until consumers or an operator free space",
			s.dir, available>>20, reserve>>20)
	} else {
		s.opt.Logf("%s: the disk has space again: durable messages are accepted", s.dir)
	}
}

// reserve preallocates the space for a commit of batches in the current journal and in the file. If
// the disk lacks it, the error satisfies diskio.IsNoSpace. Batches that add nothing to the file
// need only journal space.
func (c *committer) reserve(batches []batch) error {
	s := c.store
	var d spaceDemand
	for i := range batches {
		d.journal += batches[i].demand.journal + int64(len(batches[i].mark))
		d.file += batches[i].demand.file
	}
	if d.journal == 0 {
		return nil
	}
	d.journal += 2 * pageSize // headers and padding
	before := s.current.reserved + s.file.reserved.Load()
	if err := s.current.reserve(s.current.end.Load() + d.journal); err != nil {
		return err
	}
	// If the disk is full, messages in flight may use three quarters of the file's own reserve.
	pending := d.file + s.current.fileGrowth.Load() + s.other.fileGrowth.Load()
	err := s.file.reserve(pending, s.fileReserve())
	if err != nil || s.current.reserved+s.file.reserved.Load() != before {
		s.checkSpace()
	}
	if diskio.IsNoSpace(err) && d.file == 0 {
		return nil
	} else if diskio.IsNoSpace(err) {
		err = s.file.reserve(pending, s.fileReserve()/4)
	}
	if err == nil {
		s.current.fileGrowth.Add(d.file)
	}
	return err
}

// replenishReserves allocates the reserves of the journals and the file, as far as the disk allows,
// and measures it.
func (s *Store) replenishReserves() {
	_ = s.current.reserve(s.journalReserve()) // a shortage shows in checkSpace
	_ = s.other.reserve(s.journalReserve())
	_ = s.file.reserve(0, s.fileReserve())
	s.checkSpace()
}

// makeSpace reserves disk space for a commit, rotating the journals if necessary, and returns the
// batches to commit. If only the first ones fit, it puts the others back in s.waiting. If none
// fits, it waits for space, and meanwhile commits waiting dequeues and runs timers. It returns an
// error if the store has failed, or closes during the wait.
func (c *committer) makeSpace(batches []batch) ([]batch, error) {
	s := c.store
	var stalled func()
	for c.failed == nil {
		if s.current.end.Load() >= maxJournalSize || s.current.load >= maxJournalLoad {
			c.fail(c.rotateJournals())
			continue
		}
		err := c.reserve(batches)
		switch {
		case !diskio.IsNoSpace(err):
			return batches, err
		case s.current.end.Load() > 0: // an empty journal has its reserve, and the estimate for the file gets exact
			c.fail(c.rotateJournals())
		case c.backgroundRunning:
			c.fail(c.awaitBackground())
		case len(batches) > 1:
			half := len(batches) / 2
			s.mu.Lock()
			s.waiting = slices.Concat(batches[half:], s.waiting)
			s.mu.Unlock()
			batches = batches[:half]
		default:
			if stalled == nil {
				stalled = s.beginSpaceWait(err)
				defer stalled()
			}
			if !s.sleepUnlessClosing(retryEvery) {
				return batches, err
			}
			c.commitAcknowledgements()
			c.runTimers(time.Now())
		}
	}
	return batches, c.failed
}

// commitAcknowledgements writes the dequeues that wait behind a commit without space, because they
// may free the space that it needs. Their batches keep their place in the order; a repeated dequeue
// has no effect.
func (c *committer) commitAcknowledgements() {
	s := c.store
	var ops []queue.Op
	s.mu.Lock()
	for i := 0; i < len(s.waiting) && len(ops) < maxCommitOps; i++ {
		if b := &s.waiting[i]; !b.dequeuesWritten && b.demand.file == 0 {
			b.dequeuesWritten = true
			for _, op := range b.ops {
				if op.Kind == queue.Dequeue && (op.Reason == queue.Taken || op.Reason == queue.Purged) {
					ops = append(ops, op)
				}
			}
		}
	}
	s.mu.Unlock()
	for ops := range slices.Chunk(ops, maxCommitOps) {
		if ahead := []batch{{ops: ops, demand: demandOf(ops)}}; c.failed == nil && c.reserve(ahead) == nil {
			c.fail(c.commit(ahead))
		}
	}
}

// retryTemporary calls write until it no longer fails for lack of space or memory, or the store is
// closing, and returns its last error. The store reports Full while it waits.
func (s *Store) retryTemporary(write func() error) error {
	err := write()
	if !diskio.IsTemporary(err) {
		return err
	}
	defer s.beginSpaceWait(err)()
	backoff := timing.Backoff{First: retryEvery, Max: checkEvery}
	for wait := backoff.First; diskio.IsTemporary(err) && s.sleepUnlessClosing(wait); wait = backoff.Next(wait) {
		err = write()
	}
	return err
}

// beginSpaceWait logs cause, and makes the store report Full and WaitsForSpace until resume is
// called.
func (s *Store) beginSpaceWait(cause error) (resume func()) {
	s.spaceWaiters.Add(1)
	lacking := "resources"
	if diskio.IsNoSpace(cause) {
		lacking = "disk space"
	}
	s.opt.Logf("%s: writing waits for %s: %v", s.dir, lacking, cause)
	return func() { s.spaceWaiters.Add(-1) }
}

// StopWaiting makes writes that lack disk space fail the store instead of waiting. [Store.Close]
// does so too; an owner that must first wait for its own operations calls this earlier.
func (s *Store) StopWaiting() { s.quitOnce.Do(func() { close(s.quit) }) }

// sleepUnlessClosing waits for d, and returns false if the store is closing.
func (s *Store) sleepUnlessClosing(d time.Duration) bool {
	select {
	case <-s.quit:
		return false
	case <-time.After(d):
		return true
	}
}

// maintainSpace frees surplus preallocated space and restores the reserves. No flush may be
// running.
func (c *committer) maintainSpace(now time.Time) {
	s := c.store
	idle := now.Sub(c.lastCommit) >= trimAfter
	journalKeep := int64(maxJournalSize + 2*maxCommitBytes) // what a busy journal reaches without a large batch
	if idle || s.available.Load() < s.opt.Reserve/4 {
		journalKeep = s.journalReserve()
	}
	err := errors.Join(s.current.trim(journalKeep), s.other.trim(journalKeep))
	if c.dirtySince.IsZero() && (idle || s.Full()) {
		err = errors.Join(err, s.file.trim(s.fileReserve()))
	}
	if err != nil {
		s.opt.Logf("%s: unused space was not returned: %v", s.dir, err)
	}
	s.replenishReserves()
}
