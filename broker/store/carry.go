package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
)

// carry puts what the journal says on balance into the file; last is the number of its last commit. Then the journal
// can be written again.
func (s *Store) carry(j *journal, last uint64) error {
	if err := s.opt.Fault(StepCarry); err != nil {
		return err
	}
	s.yieldBackups(j.growth.Load())
	err := s.carryAtOnce(j, last)
	if isNoSpace(err) {
		s.backups.refuse(errBackupSpace) // the file is about to have only a part of some commits
		if err = s.carryRemovals(j); err == nil {
			err = s.carryAtOnce(j, last)
		}
	}
	if err != nil {
		return err
	}
	s.backups.refuse(nil)
	s.journals.Lock()
	j.reset()
	s.journals.Unlock()
	return nil
}

func (s *Store) carryAtOnce(j *journal, last uint64) error {
	return j.written(func(data []byte) error {
		return s.file.update(func(tx *bbolt.Tx) error {
			if err := dropStaleSummaries(tx); err != nil {
				return err
			}
			for id, qc := range j.changes {
				c := carrier{store: s, tx: tx, queue: id, data: data}
				if err := c.summarized(func() error { return c.carry(qc) }); err != nil {
					return err
				}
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

// carryRemovals removes the journal's dequeued messages from the file in transactions that are small enough for a full
// disk: each reuses the pages that the previous one freed. After a crash the replay repeats them without effect.
func (s *Store) carryRemovals(j *journal) error {
	s.exhausted.Add(1)
	defer s.exhausted.Add(-1)
	for id, qc := range j.changes {
		slices.Sort(qc.gone)
		for step := 256; len(qc.gone) > 0; {
			some := qc.gone[:min(step, len(qc.gone))]
			err := s.file.update(func(tx *bbolt.Tx) error {
				c := carrier{store: s, tx: tx, queue: id}
				return c.summarized(func() error { return c.remove(some) })
			})
			switch {
			case err == nil:
				qc.gone = qc.gone[len(some):]
			case isNoSpace(err) && step > 1:
				step /= 4
			default:
				return err
			}
		}
	}
	return nil
}

// A carrier puts the changes of one queue into the file.
type carrier struct {
	store *Store
	tx    *bbolt.Tx
	queue queue.ID
	data  []byte // the journal

	summary summary // a buffer
}

func (c *carrier) carry(qc *queueChanges) error {
	if qc.deleted {
		return c.delete()
	}
	f, _, _ := cut(appendQueue(nil, c.queue, qc.record))
	if err := c.tx.Bucket(bucketQueues).Put(queueKey(c.queue), f.record()); err != nil {
		return err
	}
	for _, seq := range qc.damaged {
		if err := c.setAside(seq); err != nil {
			return err
		}
	}
	if err := c.remove(qc.gone); err != nil {
		return err
	}
	if err := c.add(qc.added[qc.first:]); err != nil {
		return err
	}
	if err := c.change(qc.changed); err != nil {
		return err
	}
	return c.remember(qc.ids, qc.record.Definition.DuplicateWindow)
}

// fillPercent is how full bbolt makes its pages: messages come in order, so there is nothing to leave room for.
const fillPercent = 0.95

// bucket returns the bucket with the records of that kind, or nil if the queue has none.
func (c *carrier) bucket(k kind) *bbolt.Bucket {
	b := bucketOf(c.tx, k, c.queue)
	if b != nil {
		b.FillPercent = fillPercent
	}
	return b
}

func (c *carrier) makeBucket(k kind) (*bbolt.Bucket, error) {
	if b := c.bucket(k); b != nil {
		return b, nil
	}
	name := nameOf(k, c.queue)
	b, err := c.tx.CreateBucket(name[:])
	if err == nil {
		b.FillPercent = fillPercent
	}
	return b, err
}

func (c *carrier) delete() error {
	for _, k := range []kind{frameMessage, framePiece, frameChange, recordID, recordSummary} {
		if err := c.deleteBucket(k); err != nil {
			return err
		}
	}
	return c.tx.Bucket(bucketQueues).Delete(queueKey(c.queue))
}

func (c *carrier) deleteBucket(k kind) error {
	if c.bucket(k) == nil {
		return nil
	}
	name := nameOf(k, c.queue)
	return c.tx.DeleteBucket(name[:])
}

// add puts messages from the journal into the file.
func (c *carrier) add(all []added) error {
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
		if a.at == went {
			continue
		}
		f, rest, ok := cut(c.data[a.at:])
		if !ok || !f.sound() {
			if err := c.putAside(a.seq, f); err != nil {
				return err
			}
			continue
		}
		if err := messages.Put(f.key(), f.record()); err != nil {
			return err
		}
		sum += digest(c.queue, a.seq)
		if f.inPieces() {
			if err := c.addPieces(a.seq, rest); err != nil {
				return err
			}
		}
	}
	return messages.SetSequence(sum)
}

// addPieces puts the pieces of a message into the file, which are the next frames.
func (c *carrier) addPieces(seq queue.Seq, data []byte) error {
	pieces, err := c.makeBucket(framePiece)
	if err != nil {
		return err
	}
	for i := uint32(0); ; i++ {
		f, rest, ok := cut(data)
		if !ok || f.kind() != framePiece || f.seq() != seq || f.queue() != c.queue {
			return nil
		}
		if err := pieces.Put(pieceKey(seq, i), f.record()); err != nil {
			return err
		}
		data = rest
	}
}

// remove takes messages away that were in the file.
func (c *carrier) remove(gone []queue.Seq) error {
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
		if found, _ := at.Seek(key); bytes.Equal(found, key) { // it may not be durable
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

// change puts down what has changed of messages that are in the file by now: in order, since bbolt moves all that comes behind in
// the same transaction.
func (c *carrier) change(all map[queue.Seq]int64) error {
	messages := c.bucket(frameMessage)
	if len(all) == 0 || messages == nil {
		return nil
	}
	changes, err := c.makeBucket(frameChange)
	if err != nil {
		return err
	}
	for _, seq := range slices.Sorted(maps.Keys(all)) {
		f, _, ok := cut(c.data[all[seq]:])
		if !ok || messages.Get(keyOf(seq)) == nil {
			continue // the message is not durable
		}
		if err := changes.Put(f.key(), f.record()); err != nil {
			return err
		}
	}
	return nil
}

// remember puts down the ids by which duplicates are told, and lets go of those that are too old.
func (c *carrier) remember(ids []id, window int) error {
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
		f, _, _ := cut(appendID(nil, c.queue, id))
		if err := remembered.Put(f.key(), f.record()); err != nil {
			return err
		}
	}
	// The bucket's own number says how many it has.
	n := int(remembered.Sequence()) + len(ids)
	for ; n > window; n-- {
		oldest, _ := remembered.Cursor().First()
		if err := remembered.Delete(oldest); err != nil {
			return err
		}
	}
	return remembered.SetSequence(uint64(n))
}

// setAside moves a damaged message of the file to a bucket where it can be looked at.
func (c *carrier) setAside(seq queue.Seq) error {
	messages := c.bucket(frameMessage)
	if messages == nil {
		return nil
	}
	record := messages.Get(keyOf(seq))
	if record == nil {
		return nil
	}
	if err := c.putAside(seq, record); err != nil {
		return err
	}
	if err := errors.Join(messages.Delete(keyOf(seq)), c.summarizeRemovals([]queue.Seq{seq})); err != nil {
		return err
	}
	return messages.SetSequence(messages.Sequence() - digest(c.queue, seq))
}

func (c *carrier) putAside(seq queue.Seq, record []byte) error {
	c.store.damage("message %d of queue %d is damaged; it is set aside", seq, c.queue)
	return c.tx.Bucket(bucketDamaged).Put(append(queueKey(c.queue), keyOf(seq)...), slices.Clone(record))
}

// damage counts and reports a damaged record.
func (s *Store) damage(format string, args ...any) {
	s.mu.Lock()
	s.stats.Damaged++
	s.mu.Unlock()
	s.opt.Logf("%s: "+format, append([]any{s.dir}, args...)...)
}

// digest is a number for a message in its place. The sum of those of a queue is the bucket's own number.
func digest(q queue.ID, seq queue.Seq) uint64 {
	x := uint64(seq) + uint64(q)<<40 + 0x9e3779b97f4a7c15 // splitmix64
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

func queueKey(q queue.ID) []byte { return binary.BigEndian.AppendUint32(nil, uint32(q)) }
func keyOf(seq queue.Seq) []byte { return binary.BigEndian.AppendUint64(nil, uint64(seq)) }
func seqOf(key []byte) queue.Seq { return queue.Seq(binary.BigEndian.Uint64(key)) }

func pieceKey(seq queue.Seq, i uint32) []byte {
	return binary.BigEndian.AppendUint32(keyOf(seq), i)
}
