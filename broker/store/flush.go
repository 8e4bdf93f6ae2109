package store

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
)

// flushJournal writes the net changes of a journal to the file, and resets the journal for reuse.
// last is the number of its last commit. It first cancels backups that could block the flush or
// make it fill the disk. On a full disk it flushes the removals separately and tries again, and
// backups are refused until a flush succeeds.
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
	s.latent.prune(s.file)
	s.backups.refuse(nil)
	s.journalMu.Lock()
	j.reset()
	s.journalMu.Unlock()
	return nil
}

// flushAtomically writes all changes of a journal in one transaction, with its replication position
// (mark) and last, the number of its last commit.
func (s *Store) flushAtomically(j *journal, last uint64) error {
	return j.viewWritten(func(data []byte) error {
		return s.file.update(func(tx *writeTx) error {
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
			incomplete := []byte{0}
			if s.Incomplete() {
				incomplete[0] = 1
			}
			return errors.Join(meta.Put(keyJournal, number), meta.Put(keySummarized, number), meta.Put(keyIncomplete, incomplete))
		})
	})
}

// flushRemovals removes the journal's dequeued messages from the file in transactions that are
// small enough for a full disk: each reuses the pages that the previous one freed. After a crash
// the replay repeats them without effect.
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
			err := s.file.update(func(tx *writeTx) error {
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
	tx    *writeTx
	queue queue.ID
	name  string // the queue's name, for the log
	data  []byte // contents of the journal

	copies  copyChanges // changes to payload reference counts, shared by the transaction's flushers
	summary summary     // scratch buffer
}

// payloadFlusher returns the writer for payloads that several queues share, which are stored once
// in a pseudo-queue. The writers for the real queues of the transaction are derived from it, and
// share its reference counts.
func (s *Store) payloadFlusher(tx *writeTx, data []byte) queueFlusher {
	return queueFlusher{store: s, tx: tx, queue: payloadQueue, data: data, copies: copyChanges{}}
}

// forQueue returns the flusher of another queue in the same transaction.
func (c *queueFlusher) forQueue(id queue.ID) queueFlusher {
	return queueFlusher{store: c.store, tx: c.tx, queue: id, data: c.data, copies: c.copies}
}

// flush writes the queue's record and all its changes to the file. If the queue was deleted, flush
// removes it first, because a new queue may have reused its id.
func (c *queueFlusher) flush(qc *queueChanges) error {
	if qc.deleted {
		if err := c.deleteQueue(); err != nil || qc.record == nil {
			return err
		}
	}
	c.name = qc.record.Definition.Name
	f, _, _ := cutFrame(appendQueue(nil, c.queue, qc.record))
	if err := c.tx.open(bucketQueues).put(queueKey(c.queue), f.record()); err != nil {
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

// bucket returns the bucket with the queue's records of kind k, or nil if there is none.
func (c *queueFlusher) bucket(k kind) *trackedBucket {
	name := bucketNameOf(k, c.queue)
	return c.tx.open(name[:])
}

// makeBucket returns the bucket with the queue's records of kind k, and creates it if necessary.
func (c *queueFlusher) makeBucket(k kind) (*trackedBucket, error) {
	name := bucketNameOf(k, c.queue)
	return c.tx.create(name[:])
}

// deleteQueue deletes the queue's record and buckets, and releases its references to shared
// payloads.
func (c *queueFlusher) deleteQueue() error {
	forEachCopy(c.tx.Tx, c.queue, func(_, id queue.Seq) { c.copies[id]-- })
	for _, k := range []kind{frameMessage, framePiece, frameChange, recordID, recordSummary} {
		if err := c.deleteBucket(k); err != nil {
			return err
		}
	}
	_, err := c.tx.open(bucketQueues).remove(queueKey(c.queue))
	return err
}

// deleteBucket deletes the bucket with the queue's records of kind k, if it exists.
func (c *queueFlusher) deleteBucket(k kind) error {
	name := bucketNameOf(k, c.queue)
	return c.tx.drop(name[:])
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
	sum, appending := messages.sequence(), messages.seek(keyOf(all[0].seq)) == nil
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
		if appending || messages.get(f.key()) == nil {
			sum += digest(c.queue, a.seq)
		}
		if err := messages.put(f.key(), f.record()); err != nil {
			return err
		}
		c.copies.count(f.record(), c.queue, a.seq, 1)
		if f.inPieces() {
			if err := c.addPieces(a.seq, rest); err != nil {
				return err
			}
		}
	}
	return messages.setSequence(sum)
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
		if err := pieces.put(pieceKey(seq, i), f.record()); err != nil {
			return err
		}
		data = rest
	}
}

// removeMessages deletes messages from the file, with their changes and pieces, and releases their
// references to shared payloads. It sorts gone in place.
func (c *queueFlusher) removeMessages(gone []queue.Seq) error {
	messages, changes, pieces := c.bucket(frameMessage), c.bucket(frameChange), c.bucket(framePiece)
	if messages == nil {
		return nil
	}
	slices.Sort(gone)
	if err := c.summarizeRemovals(gone); err != nil {
		return err
	}
	sum := messages.sequence()
	for _, seq := range gone {
		key := keyOf(seq)
		record, err := messages.remove(key)
		if record != nil { // a message that is not durable was never stored
			c.copies.count(record, c.queue, seq, -1)
			sum -= digest(c.queue, seq)
		}
		if changes != nil && err == nil {
			_, err = changes.remove(key)
		}
		for i, more := uint32(0), pieces != nil; more && err == nil; i++ {
			record, err = pieces.remove(pieceKey(seq, i))
			more = record != nil
		}
		if err != nil {
			return err
		}
	}
	return messages.setSequence(sum)
}

// putChanges stores the new delivery-counts and annotations of messages that are in the file. all
// has the journal offset of each change. It writes them in key order, because each insert makes
// bbolt move all later keys of the same transaction.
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
		if !ok || messages.get(keyOf(seq)) == nil {
			continue // the message is not durable
		}
		if err := changes.put(f.key(), f.record()); err != nil {
			return err
		}
	}
	return nil
}

// putDuplicateIDs stores duplicate-detection ids, and deletes the oldest so that at most window
// remain.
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
		if err := remembered.put(f.key(), f.record()); err != nil {
			return err
		}
	}
	// The bucket's sequence counter holds the number of its ids.
	n := remembered.sequence() + uint64(len(ids))
	for ; n > uint64(window); n-- {
		oldest := remembered.seek(nil)
		if oldest == nil { // the counter is damaged
			return remembered.setSequence(0)
		}
		if _, err := remembered.remove(oldest); err != nil {
			return err
		}
	}
	return remembered.setSequence(n)
}

// quarantineStored moves a damaged message of the file to the bucket "damaged", where it can be
// inspected, and deletes its other records.
func (c *queueFlusher) quarantineStored(seq queue.Seq) error {
	messages := c.bucket(frameMessage)
	if messages == nil {
		return nil
	}
	record := messages.get(keyOf(seq))
	if record == nil {
		return nil
	}
	return errors.Join(c.quarantineRecord(seq, record), c.removeMessages([]queue.Seq{seq}))
}

// quarantineRecord reports a damaged message and copies its record to the bucket "damaged".
func (c *queueFlusher) quarantineRecord(seq queue.Seq, record []byte) error {
	c.store.incomplete.Store(true)
	if c.queue == payloadQueue {
		c.store.reportDamage("shared payload %d is damaged and was quarantined", seq)
	} else {
		c.store.reportDamage("message %d of queue %q is damaged and was quarantined", seq, c.name)
	}
	return c.tx.open(bucketDamaged).put(append(queueKey(c.queue), keyOf(seq)...), slices.Clone(record))
}

// reportDamage counts and logs a damaged record.
func (s *Store) reportDamage(format string, args ...any) {
	s.mu.Lock()
	s.stats.Damaged++
	s.mu.Unlock()
	s.opt.Logf("%s: "+format, append([]any{s.dir}, args...)...)
}

// digest hashes a queue id and a sequence number. A bucket of messages keeps the sum of their
// digests in its sequence counter, so that a missing message can be detected.
func digest(q queue.ID, seq queue.Seq) uint64 { return mix(uint64(seq) + uint64(q)<<40) }

// mix is splitmix64.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}
