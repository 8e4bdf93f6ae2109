package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
)

const (
	loadBatch   = 1024    // operations per call of Load's apply
	loadBuffers = 8       // batches that the loader rotates
	loadHead    = 1 << 16 // at most this many messages of a queue get their payloads; a queue keeps no more in memory
)

// Load passes apply, in batches, the operations that rebuild the state in the file. Call it before
// the first Apply, or after a [Store.Checkpoint]. apply may keep payloads, annotations and
// definitions; all other memory is reused.
//
// Payloads are omitted once [Options.Memory] is used up, and are then available from Read. Damaged
// messages are quarantined. Copies of a shared payload get the same slice. Each counts against the
// limit, as it does in the cache of its queue.
func (s *Store) Load(apply func([]queue.Op) error) error {
	l := loader{store: s, apply: apply, memory: s.opt.Memory, batchSize: loadBatch, headOnly: true, shared: map[uint64][]byte{}}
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

	headOnly bool              // only the first messages of each queue get their payloads
	summary  summary           // metadata of the current block of messages, read instead of their records
	shared   map[uint64][]byte // the shared payloads that were read, by id; nil = do not keep them

	// The buffers are a ring of batches. The batch that is being filled runs from start to n.
	ops      [loadBuffers * loadBatch]queue.Op
	messages [loadBuffers * loadBatch]queue.Message
	start, n int
}

// loadAhead is load with the file read in another goroutine, so that reading and applying overlap.
func (l *loader) loadAhead() error {
	apply := l.apply
	ready := make(chan []queue.Op, loadBuffers-2) // one more batch is being filled, and one is being applied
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

// load passes the operations of all queues in the file to l.apply, within one read transaction. It
// collects damaged messages in l.damaged.
func (l *loader) load() error {
	return l.store.viewPinned(func(tx *bbolt.Tx) error {
		err := tx.Bucket(bucketQueues).ForEach(func(key, record []byte) error {
			return l.loadQueue(tx, queue.ID(binary.BigEndian.Uint32(key)), record)
		})
		l.store.file.releaseMappedPages()
		return errors.Join(err, l.flush())
	})
}

// add adds an operation to the batch, and flushes the batch if it is full. The operation's message,
// if it has one, is l.messages[l.n].
func (l *loader) add(op queue.Op) error {
	l.ops[l.n] = op
	l.n++
	if l.n-l.start < l.batchSize {
		return nil
	}
	return l.flush()
}

// flush passes the current batch, unless it is empty, to l.apply, and moves to the next buffer of
// the ring.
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
	q, err := l.store.parseStoredQueue(id, b)
	if err != nil {
		return err
	}
	if err := l.add(queue.Op{Kind: queue.Declare, Queue: id, Seq: q.Last + 1, Definition: q.Definition}); err != nil {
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
	digest                            uint64 // sum of the digests of the messages loaded so far
}

// loadMessages loads the messages of a queue, interleaved with the duplicate-detection ids of
// dequeued messages.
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
	if messages := bucketOf(tx, frameMessage, id); messages != nil && messages.Sequence() != r.digest {
		return fmt.Errorf("%s: %w", l.store.file.path, errIncomplete(id)) // the file was damaged after Open had checked it
	}
	return l.loadIDsBefore(r, math.MaxUint64)
}

// wantsPayload reports whether the queue's next message should get its payload: the memory budget
// is not exceeded, and with headOnly, the message is among the first loadHead.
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

// advancePast moves the cursor past seq, and returns the record of seq, or nil if it did not pass
// one.
func (c *cursor) advancePast(seq queue.Seq) (record []byte) {
	for ; c.key != nil && seqOf(c.key) <= seq; c.next() {
		if seqOf(c.key) == seq {
			record = c.record
		}
	}
	return record
}

// loadIDsBefore loads the duplicate-detection ids that precede seq. The id of seq itself is in its
// message. Damaged ids are reported and skipped.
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

// loadSummaryBlock loads a block of messages from l.summary, a compact list of their metadata,
// without reading their records or payloads. It also loads the duplicate-detection ids that precede
// them.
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

// loadRecord loads the message at the cursor, after the duplicate-detection ids that precede it. It
// includes the payload if that is wanted and fits in l.memory, from which it subtracts the size.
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
		m.Payload, err = l.readPayload(r, seq, m)
	} else {
		m.Payload = nil
	}
	m.Shared = 0
	return l.finishMessage(r, seq, err)
}

// readPayload returns the payload of m, and reads a shared one only once.
func (l *loader) readPayload(r *queueReader, seq queue.Seq, m *queue.Message) ([]byte, error) {
	if !isReference(m) || l.shared == nil {
		return filePayload(r.tx, m, r.id, seq)
	}
	if payload, ok := l.shared[m.Shared]; ok {
		return payload, nil
	}
	payload, err := filePayload(r.tx, m, r.id, seq)
	if err == nil {
		l.shared[m.Shared] = payload
	}
	return payload, err
}

// finishMessage gives l.messages[l.n] its latest stored delivery-count and annotations, and adds
// its Enqueue. err is the error, if any, from reading the message. A damaged message is added to
// l.damaged instead, without an error; a record in a newer format fails the load.
func (l *loader) finishMessage(r *queueReader, seq queue.Seq, err error) error {
	m := &l.messages[l.n]
	r.count++
	r.digest += digest(r.id, seq)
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
	case errors.Is(err, errNewer):
		return fmt.Errorf("%s: %w", l.store.file.path, err)
	}
	l.damaged = append(l.damaged, messageRef{r.id, seq})
	return nil
}
