package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/diskio"
)

// flushJournal writes the net changes of a journal to the file, and resets the journal for reuse. last is the number of its last
// commit. It first cancels backups that could block the flush or make it fill the disk. On a full disk it flushes the removals
// separately and tries again, and backups are refused until a flush succeeds.
func (s *Store) flushJournal(j *journal, last uint64) error {
	if err := s.opt.Fault(StepCarry); err != nil {
		return err
	}
	s.cancelHarmfulBackups(j.fileGrowth.Load())
	err := s.flushAtomically(j, last)
	if diskio.IsNoSpace(err) {
		s.backups.refuse(errBackupSpace) // the file is about to have only a part of some commits
		if err = s.flushRemovals(j); err == nil {
			err = s.flushAtomically(j, last)
		}
	}
	if err != nil {
		return err
	}
	s.backups.refuse(nil)
	s.journalMu.Lock()
	j.reset()
	s.journalMu.Unlock()
	return nil
}

// flushAtomically writes all changes of a journal in one transaction, with its mark and last, the number of its last commit.
func (s *Store) flushAtomically(j *journal, last uint64) error {
	return j.viewWritten(func(data []byte) error {
		return s.file.update(func(tx *bbolt.Tx) error {
			if err := dropStaleSummaries(tx); err != nil {
				return err
			}
			payloads := s.payloadFlusher(tx, data)
			for id, qc := range j.changes {
				if id == payloadQueue {
					continue
				}
				c := payloads.forQueue(id)
				if err := c.withSummaries(func() error { return c.flush(qc) }); err != nil {
					return err
				}
			}
			if err := payloads.flushPayloads(j.changes[payloadQueue]); err != nil {
				return err
			}
			if j.mark != nil {
				if err := tx.Bucket(bucketMeta).Put(keyMark, j.mark); err != nil {
					return err
				}
			}
			meta, number := tx.Bucket(bucketMeta), binary.BigEndian.AppendUint64(nil, last)
			return errors.Join(meta.Put(keyJournal, number), meta.Put(keySummarized, number))
		})
	})
}

// flushRemovals removes the journal's dequeued messages from the file in transactions that are small enough for a full disk: each
// reuses the pages that the previous one freed. After a crash the replay repeats them without effect.
func (s *Store) flushRemovals(j *journal) error {
	s.spaceWaiters.Add(1)
	defer s.spaceWaiters.Add(-1)
	for id, qc := range j.changes {
		if qc.deleted { // to rewrite the counts of all its shared payloads at once could take too much space
			qc.removed = nil
			err := s.file.view(func(tx *bbolt.Tx) error {
				forEachCopy(tx, id, func(seq, _ queue.Seq) { qc.removed = append(qc.removed, seq) })
				return nil
			})
			if err != nil {
				return err
			}
		}
		slices.Sort(qc.removed)
		for step := 256; len(qc.removed) > 0; {
			some := qc.removed[:min(step, len(qc.removed))]
			err := s.file.update(func(tx *bbolt.Tx) error {
				payloads := s.payloadFlusher(tx, nil)
				c := payloads.forQueue(id)
				if err := c.withSummaries(func() error { return c.removeMessages(some) }); err != nil {
					return err
				}
				return payloads.flushPayloads(nil)
			})
			switch {
			case err == nil:
				qc.removed = qc.removed[len(some):]
			case diskio.IsNoSpace(err) && step > 1:
				step /= 4
			default:
				return err
			}
		}
	}
	return nil
}

// A queueFlusher writes the changes of one queue to the file.
type queueFlusher struct {
	store *Store
	tx    *bbolt.Tx
	queue queue.ID
	data  []byte // contents of the journal

	copies  copyChanges // of all flushers of the transaction
	summary summary     // scratch buffer
}

// payloadFlusher returns the flusher of payloadQueue, from which the other flushers of a transaction are derived.
func (s *Store) payloadFlusher(tx *bbolt.Tx, data []byte) queueFlusher {
	return queueFlusher{store: s, tx: tx, queue: payloadQueue, data: data, copies: copyChanges{}}
}

// forQueue returns the flusher of another queue in the same transaction.
func (c *queueFlusher) forQueue(id queue.ID) queueFlusher {
	return queueFlusher{store: c.store, tx: c.tx, queue: id, data: c.data, copies: c.copies}
}

// flush writes the queue's record and all its changes to the file, or deletes the queue.
func (c *queueFlusher) flush(qc *queueChanges) error {
	if qc.deleted {
		return c.deleteQueue()
	}
	f, _, _ := cutFrame(appendQueue(nil, c.queue, qc.record))
	if err := c.tx.Bucket(bucketQueues).Put(queueKey(c.queue), f.record()); err != nil {
		return err
	}
	for _, seq := range qc.damaged {
		if err := c.quarantineStored(seq); err != nil {
			return err
		}
	}
	if err := c.removeMessages(qc.removed); err != nil {
		return err
	}
	if err := c.addMessages(qc.added[qc.first:]); err != nil {
		return err
	}
	if err := c.putChanges(qc.changed); err != nil {
		return err
	}
	return c.putDuplicateIDs(qc.ids, qc.record.Definition.DuplicateWindow)
}

// fillPercent is how full bbolt makes its pages. Messages arrive in key order, so pages need no space for later inserts.
const fillPercent = 0.95

// bucket returns the bucket with the records of that kind, or nil if the queue has none.
func (c *queueFlusher) bucket(k kind) *bbolt.Bucket {
	b := bucketOf(c.tx, k, c.queue)
	if b != nil {
		b.FillPercent = fillPercent
	}
	return b
}

// makeBucket is bucket, but creates the bucket if it does not exist.
func (c *queueFlusher) makeBucket(k kind) (*bbolt.Bucket, error) {
	if b := c.bucket(k); b != nil {
		return b, nil
	}
	name := bucketNameOf(k, c.queue)
	b, err := c.tx.CreateBucket(name[:])
	if err == nil {
		b.FillPercent = fillPercent
	}
	return b, err
}

// deleteQueue deletes the queue's record and buckets, and releases its references to shared payloads.
func (c *queueFlusher) deleteQueue() error {
	forEachCopy(c.tx, c.queue, func(_, id queue.Seq) { c.copies[id]-- })
	for _, k := range []kind{frameMessage, framePiece, frameChange, recordID, recordSummary} {
		if err := c.deleteBucket(k); err != nil {
			return err
		}
	}
	return c.tx.Bucket(bucketQueues).Delete(queueKey(c.queue))
}

// deleteBucket deletes the queue's bucket of that kind, if it exists.
func (c *queueFlusher) deleteBucket(k kind) error {
	if c.bucket(k) == nil {
		return nil
	}
	name := bucketNameOf(k, c.queue)
	return c.tx.DeleteBucket(name[:])
}

// addMessages copies messages from the journal to the file, and quarantines the damaged ones.
func (c *queueFlusher) addMessages(all []addedMessage) error {
	if len(all) == 0 {
		return nil
	}
	messages, err := c.makeBucket(frameMessage)
	if err != nil {
		return err
	}
	if err := c.summarizeAdditions(messages, all); err != nil {
		return err
	}
	sum := messages.Sequence()
	for _, a := range all {
		if a.at == offsetDequeued {
			continue
		}
		f, rest, ok := cutFrame(c.data[a.at:])
		if !ok || !f.intact() {
			if err := c.quarantineRecord(a.seq, f); err != nil {
				return err
			}
			continue
		}
		if err := messages.Put(f.key(), f.record()); err != nil {
			return err
		}
		sum += digest(c.queue, a.seq)
		c.copies.count(f.record(), c.queue, a.seq, 1)
		if f.inPieces() {
			if err := c.addPieces(a.seq, rest); err != nil {
				return err
			}
		}
	}
	return messages.SetSequence(sum)
}

// addPieces copies the pieces of a message, which are the frames at the start of data, to the file.
func (c *queueFlusher) addPieces(seq queue.Seq, data []byte) error {
	pieces, err := c.makeBucket(framePiece)
	if err != nil {
		return err
	}
	for i := uint32(0); ; i++ {
		f, rest, ok := cutFrame(data)
		if !ok || f.kind() != framePiece || f.seq() != seq || f.queue() != c.queue {
			return nil
		}
		if err := pieces.Put(pieceKey(seq, i), f.record()); err != nil {
			return err
		}
		data = rest
	}
}

// removeMessages deletes messages from the file, with their changes and pieces, and releases their references to shared payloads.
// It sorts gone in place.
func (c *queueFlusher) removeMessages(gone []queue.Seq) error {
	messages, changes, pieces := c.bucket(frameMessage), c.bucket(frameChange), c.bucket(framePiece)
	if messages == nil {
		return nil
	}
	slices.Sort(gone)
	if err := c.summarizeRemovals(gone); err != nil {
		return err
	}
	sum, at := messages.Sequence(), messages.Cursor()
	for _, seq := range gone {
		key := keyOf(seq)
		if found, record := at.Seek(key); bytes.Equal(found, key) { // a message that is not durable was never stored
			c.copies.count(record, c.queue, seq, -1)
			if err := at.Delete(); err != nil {
				return err
			}
			sum -= digest(c.queue, seq)
		}
		if changes != nil {
			if err := changes.Delete(key); err != nil {
				return err
			}
		}
		for i := uint32(0); pieces != nil && pieces.Get(pieceKey(seq, i)) != nil; i++ {
			if err := pieces.Delete(pieceKey(seq, i)); err != nil {
				return err
			}
		}
	}
	return messages.SetSequence(sum)
}

// putChanges stores the new delivery-counts and annotations of messages that are in the file. all has the journal offset of each
// change. It writes them in key order, because each insert makes bbolt move all later keys of the same transaction.
func (c *queueFlusher) putChanges(all map[queue.Seq]int64) error {
	messages := c.bucket(frameMessage)
	if len(all) == 0 || messages == nil {
		return nil
	}
	changes, err := c.makeBucket(frameChange)
	if err != nil {
		return err
	}
	for _, seq := range slices.Sorted(maps.Keys(all)) {
		f, _, ok := cutFrame(c.data[all[seq]:])
		if !ok || messages.Get(keyOf(seq)) == nil {
			continue // the message is not durable
		}
		if err := changes.Put(f.key(), f.record()); err != nil {
			return err
		}
	}
	return nil
}

// putDuplicateIDs stores duplicate-detection ids, and deletes the oldest so that at most window remain.
func (c *queueFlusher) putDuplicateIDs(ids []duplicateID, window int) error {
	if window == 0 {
		return c.deleteBucket(recordID)
	}
	if len(ids) == 0 {
		return nil
	}
	remembered, err := c.makeBucket(recordID)
	if err != nil {
		return err
	}
	ids = ids[max(0, len(ids)-window):]
	for _, id := range ids {
		f, _, _ := cutFrame(appendID(nil, c.queue, id))
		if err := remembered.Put(f.key(), f.record()); err != nil {
			return err
		}
	}
	// The bucket's sequence counter holds the number of its ids.
	n := int(remembered.Sequence()) + len(ids)
	for ; n > window; n-- {
		oldest, _ := remembered.Cursor().First()
		if err := remembered.Delete(oldest); err != nil {
			return err
		}
	}
	return remembered.SetSequence(uint64(n))
}

// quarantineStored moves a damaged message of the file to the bucket "damaged", where it can be inspected.
func (c *queueFlusher) quarantineStored(seq queue.Seq) error {
	messages := c.bucket(frameMessage)
	if messages == nil {
		return nil
	}
	record := messages.Get(keyOf(seq))
	if record == nil {
		return nil
	}
	if err := c.quarantineRecord(seq, record); err != nil {
		return err
	}
	c.copies.count(record, c.queue, seq, -1) // the record is intact if the damage is in its shared payload
	if err := errors.Join(messages.Delete(keyOf(seq)), c.summarizeRemovals([]queue.Seq{seq})); err != nil {
		return err
	}
	return messages.SetSequence(messages.Sequence() - digest(c.queue, seq))
}

// quarantineRecord reports a damaged message and copies its record to the bucket "damaged".
func (c *queueFlusher) quarantineRecord(seq queue.Seq, record []byte) error {
	if c.queue == payloadQueue {
		c.store.reportDamage("shared payload %d is damaged and was quarantined", seq)
	} else {
		c.store.reportDamage("message %d of queue %d is damaged and was quarantined", seq, c.queue)
	}
	return c.tx.Bucket(bucketDamaged).Put(append(queueKey(c.queue), keyOf(seq)...), slices.Clone(record))
}

// reportDamage counts and logs a damaged record.
func (s *Store) reportDamage(format string, args ...any) {
	s.mu.Lock()
	s.stats.Damaged++
	s.mu.Unlock()
	s.opt.Logf("%s: "+format, append([]any{s.dir}, args...)...)
}

// digest hashes a queue id and a sequence number. A bucket of messages keeps the sum of their digests in its sequence counter.
func digest(q queue.ID, seq queue.Seq) uint64 {
	x := uint64(seq) + uint64(q)<<40 + 0x9e3779b97f4a7c15 // splitmix64
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
