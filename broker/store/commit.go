package store

import (
	"cmp"
	"hash/crc32"
	"slices"
	"time"

	"qdrouter/broker/queue"
)

// A committer is the state of the goroutine that writes the journals. No other goroutine uses its
// fields.
type committer struct {
	store  *Store
	queues map[queue.ID]*queueRecord // the same map as Store.queues
	failed error                     // the first disk error

	salt   uint64   // random id of queues.db, repeated in each commit to tell it from another store's
	salted bool     // the file had a random id (salt) when it was opened
	state  runState // whether the store had been closed cleanly, as read when the file was opened
	number uint64   // number of the last commit
	synced uint64   // number of the last commit that was synced
	buffer []byte   // holds the encoded commit; reused for each commit

	newNames []byte // entries of namesFile for the queues that this commit declares

	spilled    int64  // bytes of this commit that are written already
	spilledSum uint32 // checksum of the frames that are written already

	fileVersion   int // the format version recorded in the file
	neededVersion int // the highest format version that a commit has used

	replicated uint64 // operations of this commit that arrived already encoded

	dirtySince        time.Time // time of the current journal's first change; zero = it has none
	syncDue           time.Time // when to sync the written commits; zero = all are synced
	checkDue          time.Time // when to measure the disk
	lastCommit        time.Time
	backgroundRunning bool          // a goroutine is flushing the other journal
	backgroundDone    chan error    // receives the result of the background flush
	checkpoints       []func(error) // callbacks that wait for the background flush
}

// run commits until the store is closed.
func (c *committer) run() {
	s := c.store
	defer close(s.stopped)
	timer := time.NewTimer(0)
	for {
		batches, ended := s.takeBatches()
		if ended {
			s.closeErr = c.close()
			return
		}
		if len(batches) > 0 {
			c.lastCommit = time.Now()
			var err error
			batches, err = c.makeSpace(batches)
			c.fail(err)
			if c.failed == nil {
				c.fail(c.commit(batches))
			}
			s.recordCommit(batches, c.replicated, c.failed, time.Since(c.lastCommit))
			c.replicated = 0
			for _, b := range batches {
				if b.checkpoint {
					c.checkpoint(b.done)
				} else if b.awaitsFlush && c.backgroundRunning {
					c.checkpoints = append(c.checkpoints, b.done)
				} else {
					b.done(c.failed)
				}
			}
		}
		due := c.runTimers(time.Now())
		if len(batches) > 0 {
			continue
		}
		if due > 0 {
			timer.Reset(due)
		}
		select {
		case <-s.wake:
		case <-timer.C:
		case err := <-c.backgroundDone:
			c.fail(c.finishBackground(err))
		}
	}
}

// fail records and logs the first disk error. It ignores nil.
func (c *committer) fail(err error) {
	if err != nil && c.failed == nil {
		c.failed = err
		c.store.mu.Lock()
		c.store.stats.Failed = err
		c.store.mu.Unlock()
		c.store.StopWaiting() // this also ends a compaction
		c.store.opt.Logf("%s: the store has failed and accepts no more writes: %v", c.store.dir, err)
	}
}

// takeBatches removes the batches of the next commit from the queue. ended means that the store is
// closing and none are left.
func (s *Store) takeBatches() (taken []batch, ended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, ops, size := 0, 0, 0
	for n < len(s.waiting) && ops < maxCommitOps && size < maxCommitBytes {
		ops += len(s.waiting[n].ops)
		size += int(s.waiting[n].demand.journal)
		n++
	}
	taken, s.waiting = s.waiting[:n:n], s.waiting[n:]
	s.ended = n == 0 && s.closing
	return taken, s.ended
}

// recordCommit updates the count of queued bytes and, after a successful commit, the statistics.
func (s *Store) recordCommit(batches []batch, replicated uint64, err error, took time.Duration) {
	for i := range batches {
		s.queued.Add(-batches[i].demand.journal)
	}
	if err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stats.Commits++
	s.stats.Ops += replicated
	s.latency.Add(took)
	for _, b := range batches {
		s.stats.Ops += uint64(len(b.ops))
	}
}

// commit writes batches to the journal, with one write unless they are large. It syncs once before
// it returns, unless all batches are lazy or Options.Interval is set; then it only schedules the
// sync. It does not call the batches' done functions.
func (c *committer) commit(batches []batch) error {
	s := c.store
	c.spilled, c.spilledSum = 0, 0
	b := append(c.buffer[:0], zeros[:commitHeaderSize]...)
	s.journalMu.Lock()
	for _, batch := range batches {
		b = c.trackAppended(b, appendVersion(b, versionOf(batch.ops)))
		for i := range batch.ops {
			b = c.spill(c.appendTracked(b, &batch.ops[i]))
		}
		if batch.frames != nil {
			for frames, err := range batch.frames {
				c.fail(err)
				if c.failed != nil {
					break
				}
				b = c.appendFrames(b, frames)
			}
		}
		if batch.mark != nil && c.failed == nil {
			b = c.trackAppended(b, appendMark(b, batch.mark))
		}
		for _, p := range batch.damaged {
			if p.queue != payloadQueue && c.queues[p.queue] == nil {
				continue // the queue was deleted after the read
			}
			qc := s.current.changes.forQueue(p.queue)
			qc.damaged = append(qc.damaged, p.seq)
		}
		if batch.complete && s.incomplete.Swap(false) && c.dirtySince.IsZero() {
			c.dirtySince = time.Now()
		}
	}
	s.journalMu.Unlock()
	if c.failed != nil {
		return c.failed
	}
	s.addNames(c.newNames)
	c.newNames = nil
	if err := c.raiseVersion(); err != nil {
		return err
	}
	empty := c.spilled == 0 && len(b) == commitHeaderSize
	if c.dirtySince.IsZero() && (!empty || len(s.current.changes) > 0) {
		c.dirtySince = time.Now()
	}
	if empty {
		return nil
	}
	c.number++
	if err := c.writeRest(b); err != nil {
		return err
	}
	if s.opt.Interval == 0 && slices.ContainsFunc(batches, func(b batch) bool { return !b.lazy }) {
		if err := c.sync(); err != nil {
			return err
		}
	} else if c.syncDue.IsZero() {
		c.syncDue = time.Now().Add(cmp.Or(s.opt.Interval, lazySyncDelay))
	}
	return s.opt.Fault(StepDone)
}

// spillSize is how many bytes of a commit are buffered before they are written to the journal, so
// that a large message or transaction is not copied whole.
const spillSize = 1 << 20

// spill writes b to the journal if it is large, and returns the buffer for what follows. The caller
// holds the journals' lock, which is released during the write.
func (c *committer) spill(b []byte) []byte {
	if len(b) < spillSize {
		return b
	}
	c.store.journalMu.Unlock()
	defer c.store.journalMu.Lock()
	if c.failed == nil {
		c.fail(c.writePart(b))
	}
	return b[:0]
}

// writePart writes the next bytes of a commit. The first part begins with space for the header.
func (c *committer) writePart(b []byte) error {
	frames := b
	if c.spilled == 0 {
		frames = b[commitHeaderSize:]
	}
	c.spilledSum = crc32.Update(c.spilledSum, castagnoli, frames)
	err := c.write(b, c.spilled)
	c.spilled += int64(len(b))
	return err
}

// writeRest completes a commit with b. If parts are written already, the header comes last.
func (c *committer) writeRest(b []byte) error {
	j := c.store.current
	if c.spilled == 0 {
		c.buffer = sealCommit(b, c.salt, c.number, c.synced)
		if err := c.write(c.buffer, 0); err != nil {
			return err
		}
		return j.advance(int64(len(c.buffer)))
	}
	c.buffer = b
	if err := c.writePart(b); err != nil {
		return err
	}
	padding := zeros[:-c.spilled&(pageSize-1)]
	header := make([]byte, commitHeaderSize)
	putHeader(header, c.salt, c.number, c.synced, c.spilled-commitHeaderSize, c.spilledSum)
	if err := c.write(padding, c.spilled); err != nil {
		return err
	}
	if err := c.write(header, 0); err != nil {
		return err
	}
	return j.advance(c.spilled + int64(len(padding)))
}

// write writes b at offset within the commit in progress. If the disk is full, it retries until
// there is space; that happens only on a file system that does not honour preallocation.
func (c *committer) write(b []byte, offset int64) error {
	s := c.store
	return s.retryTemporary(func() error {
		if err := s.opt.Fault(StepWrite); err != nil {
			return err
		}
		return s.current.writeAt(b, offset)
	})
}

// sync makes all written commits durable.
func (c *committer) sync() error {
	if err := c.store.opt.Fault(StepSync); err != nil {
		return err
	}
	if err := c.store.current.sync(); err != nil {
		return err
	}
	c.synced, c.syncDue = c.number, time.Time{}
	c.store.watermark.Set(c.salt, c.synced)
	return nil
}

// appendTracked encodes op into b for the journal, and records its effect in the changes that the
// next flush writes to queues.db. It skips operations on queues that are not durable.
func (c *committer) appendTracked(b []byte, op *queue.Op) []byte {
	q := c.queues[op.Queue]
	if q == nil && op.Queue != payloadQueue && (op.Kind != queue.Declare || !op.Definition.Durable) {
		return b
	}
	switch op.Kind {
	case queue.Declare:
		c.newNames = appendName(c.newNames, op.Definition)
		return c.appendTrackedQueue(b, op.Queue, &queueRecord{Definition: op.Definition, Last: max(op.Seq, 1) - 1})
	case queue.Set:
		now := *q
		now.Definition = op.Definition
		return c.appendTrackedQueue(b, op.Queue, &now)
	case queue.SetFlow:
		now := *q
		now.Stopped, now.StoppedCount = op.Stopped, op.StoppedCount
		return c.appendTrackedQueue(b, op.Queue, &now)
	}
	if isPieced(op) {
		b = c.trackAppended(b, appendHead(b, op.Queue, op.Seq, op.Message))
		return appendPieces(b, op.Queue, op.Seq, op.Message.Payload, c.spill)
	}
	return c.trackAppended(b, appendOp(b, op))
}

// appendTrackedQueue appends the frame of a queue's record to b and tracks its effect. The record
// kept in c.queues shares q's Definition instead of holding a copy, because a definition is a
// quarter of an idle queue's memory.
func (c *committer) appendTrackedQueue(b []byte, id queue.ID, q *queueRecord) []byte {
	b = c.trackAppended(b, appendQueue(b, id, q))
	if tracked := c.queues[id]; tracked != nil && *tracked.Definition == *q.Definition {
		shared := *tracked
		shared.Definition = q.Definition
		c.queues[id] = &shared
	}
	return b
}

// trackAppended records the effect of a journal frame that was just appended, for the next flush to
// queues.db; see trackFrame. b is the buffer before the append, and longer is the buffer after it.
// Only the first new frame is tracked, because any further frames are pieces of the same message.
// It returns longer.
func (c *committer) trackAppended(b, longer []byte) []byte {
	if len(longer) == len(b) {
		return longer
	}
	f, _, _ := cutFrame(longer[len(b):])
	c.fail(c.trackFrame(f, c.store.current, c.store.current.end.Load()+c.spilled+int64(len(b))))
	return longer
}

// trackFrame records the effect of the frame at offset at of a journal, in the journal's changes
// and in the state of the queues.
func (c *committer) trackFrame(f frame, j *journal, at int64) error {
	id, seq := f.queue(), f.seq()
	if f.kind() == frameVersion {
		c.neededVersion = max(c.neededVersion, int(seq))
		return nil
	}
	if f.kind() == frameMark {
		j.mark = slices.Clone(f.content())
		c.store.mark = j.mark
		return nil
	}
	if f.kind() == frameQueue {
		q, err := parseQueue(f.content())
		if err != nil {
			return err
		}
		before := c.queues[id]
		if before != nil {
			q.Last = max(q.Last, before.Last)
		}
		if before == nil || *before.Definition != *q.Definition {
			if before != nil {
				c.store.definitions.remove(id, before.Definition)
			}
			c.store.definitions.add(id, q.Definition)
			c.store.noteChange(q.Definition.Name)
		}
		c.queues[id] = q
		j.changes.forQueue(id)
		return nil
	}
	if id == payloadQueue && f.kind() == frameMessage {
		j.changes.forQueue(id).add(seq, at)
		return nil
	}
	q := c.queues[id]
	if q == nil {
		return nil // the queue was deleted
	}
	qc := j.changes.forQueue(id)
	switch f.kind() {
	case frameDelete:
		c.store.definitions.remove(id, q.Definition)
		c.store.noteChange(q.Definition.Name)
		delete(c.queues, id)
		*qc = queueChanges{deleted: true}
	case frameMessage:
		qc.add(seq, at)
		j.load++
		if q.Definition.DuplicateWindow > 0 {
			var m queue.Message
			if err := parseMessage(f.content(), &m); err != nil {
				return err
			}
			qc.addDuplicateID(seq, m.Duplicate)
		}
	case frameDequeue:
		if qc.remove(seq) {
			j.load--
		} else {
			j.load++
		}
	case frameAdvance:
		qc.last = max(qc.last, seq)
	case frameChange:
		qc.setChange(seq, at)
	case framePiece:
	default:
		return ErrDamaged
	}
	return nil
}

// close flushes and empties the journals, marks the store as cleanly closed, and closes its files.
func (c *committer) close() error {
	c.store.compactions.done.Wait() // Close has cancelled any running compaction
	if c.failed == nil && !c.dirtySince.IsZero() {
		c.fail(c.rotateJournals())
	}
	c.fail(c.awaitBackground())
	if c.failed == nil {
		c.fail(c.putState(stateClosed))
	}
	if c.failed == nil {
		c.fail(c.store.current.clear())
		c.fail(c.store.other.clear())
		c.store.replenishReserves() // the next start may find the disk full
	}
	err := c.store.closeFiles()
	if c.failed != nil {
		return c.failed
	}
	return err
}
