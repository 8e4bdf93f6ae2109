package store

import (
	"cmp"
	"hash/crc32"
	"slices"
	"time"

	"qdrouter/broker/queue"
)

// journalSize is from where on the other journal is taken; carryAfter is when, if that is earlier. So is it with
// journalLoad messages to put into the file or take out: bbolt needs several hundred octets of memory for each meanwhile.
const (
	journalLoad = 1 << 14
	journalSize = 16 << 20
	carryAfter  = time.Second
)

// A committer is the goroutine that writes to journals. It alone has what is in here.
type committer struct {
	store  *Store
	queues map[queue.ID]*stored // durable ones, as they are now
	failed error                // the first error of the disk

	salt   uint64
	salted bool     // the file had a salt when it was opened
	state  runState // and this state
	number uint64   // of the last commit
	synced uint64   // and of the last that is on the disk
	buffer []byte   // of a commit, used again

	spilled    int64  // bytes of this commit that are written already
	spilledSum uint32 // checksum of their frames

	fileVersion   int // the format version recorded in the file
	neededVersion int // the highest one that a commit has used

	replicated uint64 // operations of this commit that were encoded elsewhere

	since      time.Time // the current journal has changes since then; zero = it has none
	syncDue    time.Time // when written commits are to be synced; zero = they are
	checkDue   time.Time // when to measure the disk
	lastCommit time.Time
	carrying   bool          // a goroutine carries the other journal over
	carried    chan error    // how that ended
	awaiting   []func(error) // told when it has
}

// run commits until the store is closed.
func (c *committer) run() {
	s := c.store
	defer close(s.stopped)
	timer := time.NewTimer(0)
	for {
		batches, ended := s.take()
		if ended {
			s.closed = c.close()
			return
		}
		if len(batches) > 0 {
			c.lastCommit = time.Now()
			var err error
			batches, err = c.makeSpace(batches)
			if c.fail(err); c.failed == nil {
				c.fail(c.commit(batches))
			}
			s.count(batches, c.replicated, c.failed, time.Since(c.lastCommit))
			c.replicated = 0
			for _, b := range batches {
				if b.checkpoint {
					c.checkpoint(b.done)
				} else {
					b.done(c.failed)
				}
			}
		}
		due := c.upkeep(time.Now())
		if len(batches) > 0 {
			continue
		}
		if due > 0 {
			timer.Reset(due)
		}
		select {
		case <-s.wake:
		case <-timer.C:
		case err := <-c.carried:
			c.fail(c.settled(err))
		}
	}
}

// fail remembers the first error of the disk.
func (c *committer) fail(err error) {
	if err != nil && c.failed == nil {
		c.failed = err
		c.store.mu.Lock()
		c.store.stats.Failed = err
		c.store.mu.Unlock()
		c.store.opt.Logf("%s: nothing is stored any more: %v", c.store.dir, err)
	}
}

// take returns what the next commit is to have, and whether there will be none.
func (s *Store) take() (taken []batch, ended bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, ops, size := 0, 0, 0
	for n < len(s.waiting) && ops < maxOps && size < maxBytes {
		ops += len(s.waiting[n].ops)
		size += int(s.waiting[n].demand.journal)
		n++
	}
	taken, s.waiting = s.waiting[:n:n], s.waiting[n:]
	s.ended = n == 0 && s.closing
	return taken, s.ended
}

func (s *Store) count(batches []batch, replicated uint64, err error, took time.Duration) {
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
	s.latency.add(took)
	for _, b := range batches {
		s.stats.Ops += uint64(len(b.ops))
	}
}

// commit puts batches on the disk with one sync, and with one write unless they are large.
func (c *committer) commit(batches []batch) error {
	s := c.store
	c.spilled, c.spilledSum = 0, 0
	b := append(c.buffer[:0], zeros[:commitHeader]...)
	s.journals.Lock()
	for _, batch := range batches {
		b = c.keep(b, appendVersion(b, queue.Version(batch.ops)))
		for i := range batch.ops {
			b = c.spill(c.append(b, &batch.ops[i]))
		}
		if batch.frames != nil {
			for frames, err := range batch.frames {
				if c.fail(err); c.failed != nil {
					break
				}
				b = c.appendFrames(b, frames)
			}
		}
		if batch.mark != nil && c.failed == nil {
			b = c.keep(b, appendMark(b, batch.mark))
		}
		for _, p := range batch.damaged {
			qc := s.current.changes.of(p.queue)
			qc.damaged = append(qc.damaged, p.seq)
		}
	}
	s.journals.Unlock()
	if c.failed != nil {
		return c.failed
	}
	if err := c.raiseVersion(); err != nil {
		return err
	}
	if c.since.IsZero() && (len(s.current.changes) > 0 || s.current.mark != nil) {
		c.since = time.Now()
	}
	if c.spilled == 0 && len(b) == commitHeader {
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
		c.syncDue = time.Now().Add(cmp.Or(s.opt.Interval, lazySync))
	}
	return s.opt.Fault(StepDone)
}

// spillSize is how much of a commit is buffered, so that a large message or transaction is not copied whole.
const spillSize = 1 << 20

// spill writes b to the journal if it is large, and returns the buffer for what follows. The caller holds the journals'
// lock, which is released during the write.
func (c *committer) spill(b []byte) []byte {
	if len(b) < spillSize {
		return b
	}
	c.store.journals.Unlock()
	defer c.store.journals.Lock()
	if c.failed == nil {
		c.fail(c.writePart(b))
	}
	return b[:0]
}

// writePart writes the next bytes of a commit. The first part begins with the place for the header.
func (c *committer) writePart(b []byte) error {
	frames := b
	if c.spilled == 0 {
		frames = b[commitHeader:]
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
		c.buffer = seal(b, c.salt, c.number, c.synced)
		if err := c.write(c.buffer, 0); err != nil {
			return err
		}
		return j.advance(int64(len(c.buffer)))
	}
	c.buffer = b
	if err := c.writePart(b); err != nil {
		return err
	}
	padding := zeros[:-c.spilled&(page-1)]
	header := make([]byte, commitHeader)
	putHeader(header, c.salt, c.number, c.synced, c.spilled-commitHeader, c.spilledSum)
	if err := c.write(padding, c.spilled); err != nil {
		return err
	}
	if err := c.write(header, 0); err != nil {
		return err
	}
	return j.advance(c.spilled + int64(len(padding)))
}

// write writes a part of a commit. Only a file system that does not honour preallocation lacks the space.
func (c *committer) write(b []byte, offset int64) error {
	s := c.store
	return s.whenSpace(func() error {
		if err := s.opt.Fault(StepWrite); err != nil {
			return err
		}
		return s.current.writeAt(b, offset)
	})
}

// sync has everything on the disk that was written.
func (c *committer) sync() error {
	if err := c.store.opt.Fault(StepSync); err != nil {
		return err
	}
	if err := c.store.current.sync(); err != nil {
		return err
	}
	c.synced, c.syncDue = c.number, time.Time{}
	return nil
}

// append appends what op changes, if that must survive, as frames, and notes it.
func (c *committer) append(b []byte, op *queue.Op) []byte {
	q := c.queues[op.Queue]
	if q == nil && (op.Kind != queue.Declare || !op.Definition.Durable) {
		return b
	}
	switch op.Kind {
	case queue.Declare:
		return c.keep(b, appendQueue(b, op.Queue, &stored{Definition: *op.Definition, Last: max(op.Seq, 1) - 1}))
	case queue.Set:
		now := *q
		now.Definition = *op.Definition
		return c.keep(b, appendQueue(b, op.Queue, &now))
	case queue.SetFlow:
		now := *q
		now.Stopped, now.StoppedCount = op.Stopped, op.StoppedCount
		return c.keep(b, appendQueue(b, op.Queue, &now))
	}
	if isPieced(op) {
		b = c.keep(b, appendHead(b, op.Queue, op.Seq, op.Message))
		return appendPieces(b, op.Queue, op.Seq, op.Message.Payload, c.spill)
	}
	return c.keep(b, appendOp(b, op))
}

// keep notes the first frame that has come to b, if any has; those behind it belong to it.
func (c *committer) keep(b, longer []byte) []byte {
	if len(longer) == len(b) {
		return longer
	}
	f, _, _ := cut(longer[len(b):])
	c.fail(c.note(f, c.store.current, c.store.current.end.Load()+c.spilled+int64(len(b))))
	return longer
}

// note notes what a frame at that place of a journal changes.
func (c *committer) note(f frame, j *journal, at int64) error {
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
		if before := c.queues[id]; before != nil {
			q.Last = max(q.Last, before.Last)
		}
		if before := c.queues[id]; before == nil || before.Definition != q.Definition {
			c.store.declared.Add(1)
		}
		c.queues[id] = q
		j.changes.of(id)
		return nil
	}
	q := c.queues[id]
	if q == nil {
		return nil // it was deleted
	}
	qc := j.changes.of(id)
	switch f.kind() {
	case frameDelete:
		c.store.declared.Add(1)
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
			qc.remember(seq, m.Duplicate)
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
		qc.change(seq, at)
	case framePiece:
	default:
		return ErrDamaged
	}
	return nil
}

// upkeep does what is due, and says when it has to be called again: 0 = when something has happened.
func (c *committer) upkeep(now time.Time) time.Duration {
	if c.failed != nil {
		return 0
	}
	if !c.syncDue.IsZero() && !now.Before(c.syncDue) {
		c.fail(c.sync())
	}
	if !now.Before(c.checkDue) && c.failed == nil {
		if c.checkDue = now.Add(checkEvery); c.carrying {
			c.store.checkSpace()
		} else {
			c.tend(now)
		}
	}
	if !c.since.IsZero() && now.Sub(c.since) >= carryAfter && !c.carrying {
		c.fail(c.turn(true))
	}
	due := c.checkDue
	if !c.syncDue.IsZero() && c.syncDue.Before(due) {
		due = c.syncDue
	}
	if carry := c.since.Add(carryAfter); !c.since.IsZero() && !c.carrying && carry.Before(due) {
		due = carry
	}
	return max(due.Sub(now), time.Microsecond)
}

// turn takes the other journal, and has the one that was current until now carried over to the file, which is then made shorter
// if that is worth it and there is time.
func (c *committer) turn(compact bool) error {
	s := c.store
	if err := c.settle(); err != nil {
		return err
	}
	if !c.syncDue.IsZero() {
		if err := c.sync(); err != nil {
			return err
		}
	}
	s.journals.Lock()
	c.complete(s.current.changes)
	s.current, s.other = s.other, s.current
	s.journals.Unlock()
	c.since = time.Time{}
	j, last := s.other, c.number
	c.background(func() error {
		err := s.whenSpace(func() error { return s.carry(j, last) })
		if err == nil && compact {
			err = s.compact()
		}
		return err
	})
	return nil
}

// background runs work on the file while commits continue. The previous work must have been settled.
func (c *committer) background(work func() error) {
	c.carrying = true
	go func() { c.carried <- work() }()
}

// settle waits until nothing is carried over.
func (c *committer) settle() error {
	if !c.carrying {
		return nil
	}
	return c.settled(<-c.carried)
}

// settled passes on how it ended that a journal was carried over.
func (c *committer) settled(err error) error {
	awaiting := c.awaiting
	c.carrying, c.awaiting = false, nil
	c.store.checkSpace()
	for _, done := range awaiting {
		done(err)
	}
	return err
}

// checkpoint calls done when everything committed is in the file.
func (c *committer) checkpoint(done func(error)) {
	if c.failed == nil && !c.since.IsZero() {
		c.fail(c.turn(false)) // somebody waits
	}
	if c.failed != nil || !c.carrying {
		done(c.failed)
		return
	}
	c.awaiting = append(c.awaiting, done)
}

// complete gives the changes the state of their queues.
func (c *committer) complete(all changes) {
	for id, qc := range all {
		if before := c.queues[id]; before != nil {
			q := *before
			q.Last = max(q.Last, qc.last)
			c.queues[id], qc.record = &q, &q
		}
	}
}

// close leaves nothing in the journals.
func (c *committer) close() error {
	if c.failed == nil && !c.since.IsZero() {
		c.fail(c.turn(true))
	}
	c.fail(c.settle())
	if c.failed == nil {
		c.fail(c.putState(stateClosed))
	}
	if c.failed == nil {
		c.fail(c.store.current.clear())
		c.fail(c.store.other.clear())
		c.store.replenish() // the next start may find the disk full
	}
	err := c.store.release()
	if c.failed != nil {
		return c.failed
	}
	return err
}
