package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/maphash"
	"path/filepath"
	"slices"

	"go.etcd.io/bbolt"

	"qdrouter/broker/queue"
	"qdrouter/internal/files/diskio"
)

// recoverJournals replays and flushes the commits that the journals have and the file lacks.
func (c *committer) recoverJournals() error {
	s := c.store
	s.current.reset()
	s.other.reset()
	confirmed, err := diskio.ReadWatermark(filepath.Join(s.dir, watermarkName), c.salt)
	if err != nil {
		return err
	}
	return s.current.viewAll(func(a []byte) error {
		return s.other.viewAll(func(b []byte) error {
			return c.replay(scanCommits(a, c.salt, c.number), scanCommits(b, c.salt, c.number), confirmed)
		})
	})
}

// replay flushes the commits of the two journals, the older journal first, and advances the commit
// number. confirmed is the last commit that is known to be synced, from the file of that name. It
// fails if a newer release wrote the commits, or if the file ends before the journals begin.
func (c *committer) replay(current, other []commit, confirmed uint64) error {
	s := c.store
	if err := refuseNewer(slices.Concat(current, other)); err != nil {
		return fmt.Errorf("%s: %w", s.dir, err)
	}
	synced, newest := max(c.synced, confirmed), max(c.number, confirmed)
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
		if err := c.replayJournal(part.journal, part.commits, synced, newest); err != nil {
			return err
		}
		if part.journal == s.current && c.number < newest {
			c.reportLostCommits(newest)
			c.number = newest
		}
		c.captureQueues(part.journal.changes)
		if err := s.flushJournal(part.journal, c.number); err != nil {
			return err
		}
	}
	c.synced = c.number
	return nil
}

// replayJournal adds commits to j's changes, and advances the commit number. synced is the last
// commit known to be synced, and newest is the highest commit number seen.
//
// A missing or damaged commit after synced was torn by a crash or power failure. Neither it nor a
// later commit was reported as durable, so the replay skips to newest. A missing or damaged commit
// up to synced is reported as damage, except on a replica, which skips to newest too.
func (c *committer) replayJournal(j *journal, commits []commit, synced, newest uint64) error {
	s := c.store
	for _, cm := range commits {
		next := c.number + 1
		switch whole := cm.intact && cm.number == next; {
		case next > newest:
			return nil
		case !whole && (next > synced || s.opt.Replica):
			s.opt.Logf("%s: commit %d is incomplete and was skipped", s.dir, next)
			c.number = newest
			return nil
		case cm.number != next:
			c.reportLostCommits(cm.number - 1)
		}
		c.number = cm.number
		if err := c.replayCommit(j, cm); err != nil {
			return err
		}
	}
	return nil
}

// reportLostCommits reports that the commits after the current one, up to last, were synced and
// cannot be read.
func (c *committer) reportLostCommits(last uint64) {
	if !c.store.opt.Replica {
		c.store.reportDamage("commits %d to %d of the journals are damaged or missing: the messages that they added are lost, "+
			"and those that they removed are delivered again", c.number+1, last)
	}
}

// replayCommit adds the frames of a commit to j's changes. If the commit was damaged after it was
// written, its intact frames still count, and the others are reported as damage. It fails if the
// damage has destroyed the definition of a message's queue, because only [Salvage] can recover that
// message.
func (c *committer) replayCommit(j *journal, cm commit) error {
	at := cm.at
	for data := cm.frames; len(data) > 0; {
		f, rest, ok := cutFrame(data)
		switch {
		case !ok:
			c.store.reportDamage("%d bytes of commit %d are damaged: the messages that they added are lost, "+
				"and those that they removed are delivered again", len(data), cm.number)
			return nil
		case (!cm.intact && !f.intact()) || c.trackFrame(f, j, at) != nil:
			c.store.reportDamage("an operation of commit %d is damaged and was skipped: a message may be lost or delivered again", cm.number)
		case f.kind() == frameMessage && f.queue() != payloadQueue && c.queues[f.queue()] == nil:
			return damagedErrorf("%s: the journals are damaged: they have messages of queue %d, but not its definition", c.store.dir, f.queue())
		}
		at += int64(len(f))
		data = rest
	}
	return nil
}

// readFile loads from the file the queue records, the format version, the replication position,
// whether a message was quarantined, the file's random id and clean-shutdown state, and the number
// of the last flushed commit.
func (c *committer) readFile() error {
	c.queues = map[queue.ID]*queueRecord{}
	c.store.queues = c.queues
	c.store.definitions = newDefinitionIndex(c.store.opt.Indexed)
	return c.store.file.view(func(tx *bbolt.Tx) error {
		meta := tx.Bucket(bucketMeta)
		c.fileVersion, _ = fileVersion(meta.Get(keyFormat)) // openFile has checked it
		if b := meta.Get(keyJournal); len(b) == 8 {
			c.number = binary.BigEndian.Uint64(b)
		}
		c.synced = c.number
		c.store.mark = bytes.Clone(meta.Get(keyMark))
		c.store.incomplete.Store(saysIncomplete(meta.Get(keyIncomplete)))
		c.readIdentity(meta)
		return tx.Bucket(bucketQueues).ForEach(func(key, record []byte) error {
			id := queue.ID(binary.BigEndian.Uint32(key))
			b, err := contentOf(record, frameQueue, id, 0)
			if err != nil {
				return fmt.Errorf("queue %d: %w", id, err)
			}
			if c.queues[id], err = parseQueue(b); err == nil {
				c.queues[id].textHash = maphash.Bytes(textSeed, b)
				c.store.definitions.add(id, c.queues[id].Definition)
			}
			return err
		})
	})
}
