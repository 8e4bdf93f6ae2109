package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
)

// recoverJournals replays and flushes the commits that the journals have and the file lacks.
func (c *committer) recoverJournals() error {
	s := c.store
	s.current.reset()
	s.other.reset()
	return s.current.viewAll(func(a []byte) error {
		return s.other.viewAll(func(b []byte) error {
			return c.replay(scanCommits(a, c.salt, c.number), scanCommits(b, c.salt, c.number))
		})
	})
}

// replay flushes the commits of the two journals, the older journal first. It stops at a commit that was torn by a crash or power
// failure: neither that commit nor a later one was reported as durable.
func (c *committer) replay(current, other []commit) error {
	s := c.store
	if err := refuseNewer(slices.Concat(current, other)); err != nil {
		return fmt.Errorf("%s: %w", s.dir, err)
	}
	synced, newest := c.synced, c.number
	for _, cm := range slices.Concat(current, other) {
		synced, newest = max(synced, cm.synced), max(newest, cm.number)
	}
	if newest == c.number {
		return nil
	}
	if len(current) > 0 && (len(other) == 0 || current[0].number < other[0].number) {
		s.current, s.other = s.other, s.current
		current, other = other, current
	}
	if err := c.refuseOutdatedFile(other); err != nil {
		return err
	}
	for _, part := range []struct {
		journal *journal
		commits []commit
	}{{s.other, other}, {s.current, current}} {
		part.journal.end.Store(part.journal.size)
		for _, cm := range part.commits {
			next := c.number + 1
			if whole := cm.intact && cm.number == next; !whole && next > synced {
				s.opt.Logf("%s: commit %d is incomplete and was skipped", s.dir, next)
				c.number = newest
				break
			} else if cm.number != next {
				s.reportDamage("%d commits before commit %d cannot be read", cm.number-next, cm.number)
			}
			c.number = cm.number
			c.replayCommit(part.journal, cm)
		}
		c.captureQueues(part.journal.changes)
		if err := s.flushJournal(part.journal, c.number); err != nil {
			return err
		}
	}
	c.synced = c.number
	return nil
}

// replayCommit tracks the frames of a commit. If the commit was damaged after it was written, its intact frames still count.
func (c *committer) replayCommit(j *journal, cm commit) {
	at := cm.at
	for data := cm.frames; len(data) > 0; {
		f, rest, ok := cutFrame(data)
		if !ok {
			c.store.reportDamage("%d bytes of commit %d cannot be read", len(data), cm.number)
			return
		}
		if (!cm.intact && !f.intact()) || c.trackFrame(f, j, at) != nil {
			c.store.reportDamage("an operation of commit %d is damaged and was skipped", cm.number)
		}
		at += int64(len(f))
		data = rest
	}
}

// readFile reads the queues, and the number of the last commit that is in the file.
func (c *committer) readFile() error {
	c.queues = map[queue.ID]*queueRecord{}
	c.store.queues = c.queues
	return c.store.file.view(func(tx *bbolt.Tx) error {
		meta := tx.Bucket(bucketMeta)
		c.fileVersion, _ = fileVersion(meta.Get(keyFormat)) // openFile has checked it
		if b := meta.Get(keyJournal); len(b) == 8 {
			c.number = binary.BigEndian.Uint64(b)
		}
		c.synced = c.number
		c.store.mark = bytes.Clone(meta.Get(keyMark))
		c.readIdentity(meta)
		return tx.Bucket(bucketQueues).ForEach(func(key, record []byte) error {
			id := queue.ID(binary.BigEndian.Uint32(key))
			b, err := contentOf(record, frameQueue, id, 0)
			if err != nil {
				return fmt.Errorf("queue %d: %w", id, err)
			}
			c.queues[id], err = parseQueue(b)
			return err
		})
	})
}

const (
	loadBatch   = 1024    // operations per call of Load's apply
	loadBuffers = 8       // batches that the loader rotates
	loadHead    = 1 << 16 // at most this many messages of a queue get their payloads; a queue keeps no more in memory
)

// Load passes apply, in batches, the operations that rebuild the state in the file. Call it before the first Apply, or after a
// [Store.Checkpoint]. apply may keep payloads, annotations and definitions; all other memory is reused.
//
// Payloads are omitted once [Options.Memory] is used up, and are then available from Read. Damaged messages are quarantined.
func (s *Store) Load(apply func([]queue.Op) error) error {
	l := loader{store: s, apply: apply, memory: s.opt.Memory, batchSize: loadBatch, headOnly: true}
	err := l.loadAhead()
	s.skipped.Store(int64(len(l.damaged)))
	s.quarantine(l.damaged)
	return err
}

// Skipped returns how many damaged messages the last Load has skipped.
func (s *Store) Skipped() int { return int(s.skipped.Load()) }

// quarantine asks the committer to move damaged messages to the bucket "damaged".
func (s *Store) quarantine(damaged []messageRef) {
	if len(damaged) > 0 {
		s.enqueue(batch{damaged: damaged, done: func(error) {}})
	}
}

// A loader turns the records of the file into operations.
type loader struct {
	store     *Store
	apply     func([]queue.Op) error
	memory    int64 // remaining budget for payloads, in bytes
	batchSize int   // operations per call of apply
	damaged   []messageRef

	headOnly bool    // only the first messages of each queue get their payloads
	summary  summary // of the current block

	// The buffers are a ring of batches. The batch that is being filled runs from start to n.
	ops      [loadBuffers * loadBatch]queue.Op
	messages [loadBuffers * loadBatch]queue.Message
	start, n int
}

// loadAhead is load with the file read in another goroutine, so that reading and applying overlap.
func (l *loader) loadAhead() error {
	apply := l.apply
	ready := make(chan []queue.Op, loadBuffers-2) // one more is being filled, and one applied
	refused := make(chan struct{})
	l.apply = func(ops []queue.Op) error {
		select {
		case ready <- ops:
			return nil
		case <-refused:
			return ErrClosed
		}
	}
	read := make(chan error, 1)
	go func() {
		read <- l.load()
		close(ready)
	}()
	for ops := range ready {
		if err := apply(ops); err != nil {
			close(refused)
			<-read
			return err
		}
	}
	return <-read
}

func (l *loader) load() error {
	return l.store.file.view(func(tx *bbolt.Tx) error {
		err := tx.Bucket(bucketQueues).ForEach(func(key, record []byte) error {
			return l.loadQueue(tx, queue.ID(binary.BigEndian.Uint32(key)), record)
		})
		l.store.file.releaseMappedPages()
		return errors.Join(err, l.flush())
	})
}

// add adds an operation, whose message, if it has one, is l.messages[l.n].
func (l *loader) add(op queue.Op) error {
	l.ops[l.n] = op
	l.n++
	if l.n-l.start < l.batchSize {
		return nil
	}
	return l.flush()
}

func (l *loader) flush() error {
	ops := l.ops[l.start:l.n]
	if len(ops) == 0 {
		return nil
	}
	l.start = (l.start + l.batchSize) % (loadBuffers * l.batchSize)
	l.n = l.start
	return l.apply(ops)
}

// loadQueue loads one queue: its definition, then its messages, then its stored flow state.
func (l *loader) loadQueue(tx *bbolt.Tx, id queue.ID, record []byte) error {
	b, err := contentOf(record, frameQueue, id, 0)
	if err != nil {
		return err
	}
	q, err := parseQueue(b)
	if err != nil {
		return err
	}
	if err := l.add(queue.Op{Kind: queue.Declare, Queue: id, Seq: q.Last + 1, Definition: &q.Definition}); err != nil {
		return err
	}
	if err := l.loadMessages(tx, id); err != nil {
		return err
	}
	return l.add(queue.Op{Kind: queue.SetFlow, Queue: id, Stopped: q.Stopped, StoppedCount: q.StoppedCount})
}

// A queueReader is the position of the loader in the buckets of one queue.
type queueReader struct {
	tx                                *bbolt.Tx
	id                                queue.ID
	messages, summaries, changes, ids cursor
	seed                              uint32 // the checksum of the part of a message's prefix that precedes the key
	count                             int    // messages loaded so far
}

// loadMessages loads the messages of a queue, interleaved with the duplicate-detection ids of dequeued messages.
func (l *loader) loadMessages(tx *bbolt.Tx, id queue.ID) error {
	r := &queueReader{tx: tx, id: id,
		messages: newCursor(bucketOf(tx, frameMessage, id)), summaries: newCursor(summariesOf(tx, id)),
		changes: newCursor(bucketOf(tx, frameChange, id)), ids: newCursor(bucketOf(tx, recordID, id)),
		seed: checksum(appendPrefix(nil, frameMessage, id, 0)[:prefixSize-8], nil),
	}
	for r.messages.key != nil {
		seq := seqOf(r.messages.key)
		if record := r.summaries.advancePast(blockOf(seq)); record != nil && !l.wantsPayload(r) {
			l.summary = l.summary.parse(record, id, blockOf(seq))
			if len(l.summary) > 0 {
				if err := l.loadSummaryBlock(r); err != nil {
					return err
				}
				r.messages.key, r.messages.record = r.messages.c.Seek(keyOf(blockOf(seq) + blockSpan))
				continue
			}
		}
		if err := l.loadRecord(r, seq); err != nil {
			return err
		}
		r.messages.next()
	}
	return l.loadIDsBefore(r, math.MaxUint64)
}

func (l *loader) wantsPayload(r *queueReader) bool {
	return l.memory >= 0 && (r.count < loadHead || !l.headOnly)
}

// A cursor is at a record of a bucket; its key is nil at the end, or without a bucket.
type cursor struct {
	key, record []byte
	c           *bbolt.Cursor
}

func newCursor(b *bbolt.Bucket) (c cursor) {
	if b != nil {
		c.c = b.Cursor()
		c.key, c.record = c.c.First()
	}
	return c
}

func (c *cursor) next() { c.key, c.record = c.c.Next() }

// advancePast moves the cursor past seq, and returns the record of seq if it passed one.
func (c *cursor) advancePast(seq queue.Seq) (record []byte) {
	for ; c.key != nil && seqOf(c.key) <= seq; c.next() {
		if seqOf(c.key) == seq {
			record = c.record
		}
	}
	return record
}

// loadIDsBefore loads the duplicate-detection ids that precede seq. The id of seq itself is in its message.
func (l *loader) loadIDsBefore(r *queueReader, seq queue.Seq) error {
	for ; r.ids.key != nil && seqOf(r.ids.key) <= seq; r.ids.next() {
		if seqOf(r.ids.key) == seq {
			continue
		}
		b, err := contentOf(r.ids.record, recordID, r.id, seqOf(r.ids.key))
		if err != nil || len(b) != 8 {
			l.store.reportDamage("a duplicate-detection id of queue %d is damaged and was skipped", r.id)
			continue
		}
		m := &l.messages[l.n]
		*m = queue.Message{Duplicate: binary.BigEndian.Uint64(b)}
		if err := l.add(queue.Op{Kind: queue.Remember, Queue: r.id, Message: m}); err != nil {
			return err
		}
	}
	return nil
}

// loadSummaryBlock loads the messages that l.summary lists.
func (l *loader) loadSummaryBlock(r *queueReader) error {
	for i := range l.summary {
		e := &l.summary[i]
		if err := l.loadIDsBefore(r, e.seq); err != nil {
			return err
		}
		e.fill(&l.messages[l.n])
		if err := l.finishMessage(r, e.seq, nil); err != nil {
			return err
		}
	}
	return nil
}

// loadRecord loads the message at the cursor.
func (l *loader) loadRecord(r *queueReader, seq queue.Seq) error {
	if err := l.loadIDsBefore(r, seq); err != nil {
		return err
	}
	m, record, err := &l.messages[l.n], r.messages.record, ErrDamaged
	if len(record) >= checksumSize && // contentOf would allocate
		binary.BigEndian.Uint32(record) == crc32.Update(crc32.Update(r.seed, castagnoli, r.messages.key), castagnoli, record[checksumSize:]) {
		err = parseMessage(record[checksumSize:], m)
	}
	wanted := err == nil && l.wantsPayload(r)
	if wanted {
		l.memory -= int64(m.Size)
	}
	if wanted && l.memory >= 0 {
		m.Payload, err = payloadOf(m, func(i uint32) []byte { return pieceOf(r.tx, r.id, seq, i) }, r.id, seq)
	} else {
		m.Payload = nil
	}
	return l.finishMessage(r, seq, err)
}

// finishMessage applies the last change to l.messages[l.n] and adds its Enqueue. err is the error, if any, from reading the
// message.
func (l *loader) finishMessage(r *queueReader, seq queue.Seq, err error) error {
	m := &l.messages[l.n]
	r.count++
	if record := r.changes.advancePast(seq); record != nil && err == nil {
		var b []byte
		if b, err = contentOf(record, frameChange, r.id, seq); err == nil {
			err = parseChange(b, m)
		}
	}
	switch {
	case err == nil:
		m.Annotations = bytes.Clone(m.Annotations)
		return l.add(queue.Op{Kind: queue.Enqueue, Queue: r.id, Seq: seq, Message: m})
	case errors.Is(err, ErrNewer):
		return fmt.Errorf("%s: %w", l.store.file.path, err)
	}
	l.damaged = append(l.damaged, messageRef{r.id, seq})
	return nil
}

func parseRecord(record []byte, q queue.ID, seq queue.Seq, m *queue.Message) error {
	b, err := contentOf(record, frameMessage, q, seq)
	if err != nil {
		return err
	}
	return parseMessage(b, m)
}

func pieceOf(tx *bbolt.Tx, q queue.ID, seq queue.Seq, i uint32) []byte {
	if pieces := bucketOf(tx, framePiece, q); pieces != nil {
		return pieces.Get(pieceKey(seq, i))
	}
	return nil
}

// payloadOf returns a copy of the payload of m, which parseMessage has decoded. piece returns the record of a piece.
func payloadOf(m *queue.Message, piece func(uint32) []byte, q queue.ID, seq queue.Seq) ([]byte, error) {
	if m.Payload != nil {
		return append(make([]byte, 0, m.Size), m.Payload...), nil
	}
	var payload []byte
	for i := uint32(0); len(payload) < int(m.Size); i++ {
		b, err := contentOf(piece(i), framePiece, q, seq)
		if err != nil || len(b) <= 4 || binary.BigEndian.Uint32(b) != i {
			return nil, ErrDamaged
		}
		if payload == nil {
			payload = make([]byte, 0, m.Size)
		}
		payload = append(payload, b[4:]...)
	}
	return payload, nil
}

// Read calls f with the payload of each message in seqs, in that order, and skips messages that the store does not have. f may keep
// the payload. A nil payload means that the record is damaged: the store quarantines it, and the caller must dequeue it.
func (s *Store) Read(q queue.ID, seqs []queue.Seq, f func(queue.Seq, []byte)) error {
	payloads := make([][]byte, len(seqs))
	found := make([]bool, len(seqs))
	var damaged []messageRef
	keep := func(i int, payload []byte, err error) {
		found[i], payloads[i] = true, payload
		if err != nil {
			damaged = append(damaged, messageRef{q, seqs[i]})
		}
	}
	// The journals are read first: a message that has left them is in the file by then.
	if err := s.readJournals(q, seqs, keep); err != nil {
		return err
	}
	err := s.file.view(func(tx *bbolt.Tx) error {
		messages := bucketOf(tx, frameMessage, q)
		for i, seq := range seqs {
			if found[i] || messages == nil {
				continue
			}
			if record := messages.Get(keyOf(seq)); record != nil {
				var m queue.Message
				err := parseRecord(record, q, seq, &m)
				var payload []byte
				if err == nil {
					payload, err = payloadOf(&m, func(i uint32) []byte { return pieceOf(tx, q, seq, i) }, q, seq)
				}
				keep(i, payload, err)
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	s.quarantine(damaged)
	for i, seq := range seqs {
		if found[i] {
			f(seq, payloads[i])
		}
	}
	return nil
}

// readJournals calls keep for each payload that is in a journal.
func (s *Store) readJournals(q queue.ID, seqs []queue.Seq, keep func(int, []byte, error)) error {
	s.journalMu.RLock()
	defer s.journalMu.RUnlock()
	for i, seq := range seqs {
		for _, j := range []*journal{s.current, s.other} {
			at, ok := j.changes.offsetOf(q, seq)
			if !ok {
				continue
			}
			payload, err := j.readPayload(at, q, seq)
			if err != nil && !errors.Is(err, ErrDamaged) {
				return err
			}
			keep(i, payload, err)
		}
	}
	return nil
}
