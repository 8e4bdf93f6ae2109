package store

import "time"

// The journals are rotated when the current one reaches any of these limits.
const (
	maxJournalLoad = 1 << 14     // messages to add to or remove from the file; bbolt needs several hundred bytes of memory for each
	maxJournalSize = 16 << 20    // the length of a journal, in bytes
	flushAfter     = time.Second // the age of a journal's oldest change
)

// runTimers does the sync, disk check and rotation that are due; an error in them fails the store.
// It returns the time until the next one, or 0 if the store had already failed.
func (c *committer) runTimers(now time.Time) time.Duration {
	if c.failed != nil {
		return 0
	}
	if !c.syncDue.IsZero() && !now.Before(c.syncDue) {
		c.fail(c.sync())
	}
	if !now.Before(c.checkDue) && c.failed == nil {
		c.checkDue = now.Add(checkEvery)
		if c.backgroundRunning {
			c.store.checkSpace()
		} else {
			c.maintainSpace(now)
		}
		c.store.compactIfDue()
	}
	if !c.dirtySince.IsZero() && now.Sub(c.dirtySince) >= flushAfter && !c.backgroundRunning {
		c.fail(c.rotateJournals())
	}
	due := c.checkDue
	if !c.syncDue.IsZero() && c.syncDue.Before(due) {
		due = c.syncDue
	}
	if flush := c.dirtySince.Add(flushAfter); !c.dirtySince.IsZero() && !c.backgroundRunning && flush.Before(due) {
		due = flush
	}
	return max(due.Sub(now), time.Microsecond)
}

// rotateJournals waits for background work, syncs the unsynced commits, swaps the journals, and
// starts to flush the previous one in the background.
func (c *committer) rotateJournals() error {
	s := c.store
	if err := c.awaitBackground(); err != nil {
		return err
	}
	if !c.syncDue.IsZero() {
		if err := c.sync(); err != nil {
			return err
		}
	}
	s.journalMu.Lock()
	c.captureQueues(s.current.changes)
	s.current, s.other = s.other, s.current
	s.journalMu.Unlock()
	c.dirtySince = time.Time{}
	j, last := s.other, c.number
	c.backgroundRunning = true
	go func() {
		s.updateNames() // first, because the journal is reused after the flush
		c.backgroundDone <- s.retryTemporary(func() error { return s.flushJournal(j, last) })
	}()
	return nil
}

// awaitBackground waits for a running flush, and passes its result through finishBackground. It
// returns nil if none is running.
func (c *committer) awaitBackground() error {
	if !c.backgroundRunning {
		return nil
	}
	return c.finishBackground(<-c.backgroundDone)
}

// finishBackground records that a flush has ended with err, rechecks the disk space, and passes err
// to the waiting checkpoints. It returns err.
func (c *committer) finishBackground(err error) error {
	awaiting := c.checkpoints
	c.backgroundRunning, c.checkpoints = false, nil
	c.store.checkSpace()
	for _, done := range awaiting {
		done(err)
	}
	return err
}

// checkpoint starts a flush if one is needed. It calls done, possibly at once, when everything
// committed is in the file, or with the error if the store fails.
func (c *committer) checkpoint(done func(error)) {
	if c.failed == nil && !c.dirtySince.IsZero() {
		c.fail(c.rotateJournals())
	}
	if c.failed != nil || !c.backgroundRunning {
		done(c.failed)
		return
	}
	c.checkpoints = append(c.checkpoints, done)
}

// captureQueues adds the current definition and state of each changed queue to a journal's changes,
// before they are flushed. It also updates the record's last sequence number in c.queues.
func (c *committer) captureQueues(all journalChanges) {
	for id, qc := range all {
		if before := c.queues[id]; before != nil {
			q := *before
			q.Last, q.textHash = max(q.Last, qc.last), 0
			c.queues[id], qc.record = &q, &q
		}
	}
}
