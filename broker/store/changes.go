package store

import (
	"slices"
	"sort"

	"qdrouter/broker/queue"
)

// journalChanges is the net effect of a journal, which a flush writes to the file. It holds journal
// offsets instead of messages.
type journalChanges map[queue.ID]*queueChanges

// queueChanges is the net effect of a journal on one queue.
type queueChanges struct {
	record  *queueRecord // state of the queue when the journal is flushed
	deleted bool
	last    queue.Seq           // highest sequence number that was used
	added   []addedMessage      // messages enqueued in this journal, in sequence order
	first   int                 // index in added; all messages before it were dequeued again
	removed []queue.Seq         // dequeued messages that were enqueued before this journal
	damaged []queue.Seq         // messages in the file that must be quarantined
	changed map[queue.Seq]int64 // offset of the last change of each message
	ids     []duplicateID       // duplicate-detection ids of the enqueued messages, including those dequeued again
}

// An addedMessage is a message and the journal offset of its frame, or offsetDequeued.
type addedMessage struct {
	seq queue.Seq
	at  int64
}

const offsetDequeued = -1

// A duplicateID is the hash by which duplicates of a message are detected.
type duplicateID struct {
	seq  queue.Seq
	hash uint64
}

// forQueue returns the changes of a queue, and adds an empty entry if it has none.
func (c journalChanges) forQueue(q queue.ID) *queueChanges {
	qc := c[q]
	if qc == nil {
		qc = &queueChanges{}
		c[q] = qc
	}
	return qc
}

// add records an enqueue whose frame is at journal offset at. It replaces an earlier record of the
// same message.
func (c *queueChanges) add(seq queue.Seq, at int64) {
	c.last = max(c.last, seq)
	if n := len(c.added); n > c.first && c.added[n-1].seq >= seq {
		i, found := c.find(seq)
		if found {
			c.added[i].at = at
		} else {
			c.added = slices.Insert(c.added, i, addedMessage{seq, at})
		}
		return
	}
	c.added = append(c.added, addedMessage{seq, at})
}

// remove records a dequeue, and reports whether the message was enqueued in the same journal.
func (c *queueChanges) remove(seq queue.Seq) bool {
	delete(c.changed, seq)
	i, found := c.find(seq)
	if !found {
		c.removed = append(c.removed, seq)
		return false
	}
	c.added[i].at = offsetDequeued
	for c.first < len(c.added) && c.added[c.first].at == offsetDequeued {
		c.first++
	}
	if c.first == len(c.added) {
		c.added, c.first = c.added[:0], 0
	}
	return true
}

// setChange records the journal offset of the latest update to a message's delivery-count and
// annotations.
func (c *queueChanges) setChange(seq queue.Seq, at int64) {
	if c.changed == nil {
		c.changed = map[queue.Seq]int64{}
	}
	c.changed[seq] = at
}

// find returns the index at which a message is, or would be, in c.added, and whether it is there.
// It searches from c.first; the entry may be one that was dequeued.
func (c *queueChanges) find(seq queue.Seq) (int, bool) {
	if c.first < len(c.added) && c.added[c.first].seq == seq {
		return c.first, true
	}
	i := c.first + sort.Search(len(c.added)-c.first, func(i int) bool { return c.added[c.first+i].seq >= seq })
	return i, i < len(c.added) && c.added[i].seq == seq
}

// offsetOf returns the journal offset of a message that was enqueued in this journal and not
// dequeued.
func (c journalChanges) offsetOf(q queue.ID, seq queue.Seq) (int64, bool) {
	qc := c[q]
	if qc == nil {
		return 0, false
	}
	i, found := qc.find(seq)
	if !found || qc.added[i].at == offsetDequeued {
		return 0, false
	}
	return qc.added[i].at, true
}

// addDuplicateID records a message's duplicate-detection id, unless hash is 0.
func (c *queueChanges) addDuplicateID(seq queue.Seq, hash uint64) {
	if hash != 0 {
		c.ids = append(c.ids, duplicateID{seq, hash})
	}
}
