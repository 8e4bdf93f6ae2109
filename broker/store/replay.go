package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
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

// replay flushes the commits of the two journals, the older journal first, and advances the commit number. It stops at a commit
// that was torn by a crash or power failure: neither that commit nor a later one was reported as durable. Missing commits that had
// been synced are reported as damage. It fails if a newer release wrote the commits, or if the file ends before the journals begin.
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

// replayCommit adds the frames of a commit to j's changes. If the commit was damaged after it was written, its intact frames still
// count, and the others are reported as damage.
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

// readFile loads from the file the queue records, the format version, the mark, the store's identity and the number of the last
// flushed commit.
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
