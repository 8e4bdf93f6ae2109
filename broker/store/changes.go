package store

import (
	"slices"
	"sort"

	"qdrouter/broker/queue"
)

// changes is what a journal says on balance: what is to be put into the file when it is carried over. It has
// places in the journal rather than messages.
type changes map[queue.ID]*queueChanges

type queueChanges struct {
	record  *stored // as the queue is when the journal is carried over
	deleted bool
	last    queue.Seq
	added   []added             // messages that came, in order
	first   int                 // of added: those before it went again
	gone    []queue.Seq         // messages that went, and had come before
	damaged []queue.Seq         // of those that had come before: they are to be set aside
	changed map[queue.Seq]int64 // where the last change of a message is
	ids     []id                // by which duplicates are told of messages that came, also of those that went
}

// An added is a message and where in the journal its frame is, or went if it is gone.
type added struct {
	seq queue.Seq
	at  int64
}

const went = -1

// An id is what duplicates of a message are told by.
type id struct {
	seq  queue.Seq
	hash uint64
}

func (c changes) of(q queue.ID) *queueChanges {
	qc := c[q]
	if qc == nil {
		qc = &queueChanges{}
		c[q] = qc
	}
	return qc
}

func (c *queueChanges) add(seq queue.Seq, at int64) {
	c.last = max(c.last, seq)
	if n := len(c.added); n > c.first && c.added[n-1].seq >= seq {
		i, found := c.find(seq)
		if found {
			c.added[i].at = at
		} else {
			c.added = slices.Insert(c.added, i, added{seq, at})
		}
		return
	}
	c.added = append(c.added, added{seq, at})
}

// remove notes that a message went, and reports whether it had come in the same journal.
func (c *queueChanges) remove(seq queue.Seq) bool {
	delete(c.changed, seq)
	i, found := c.find(seq)
	if !found {
		c.gone = append(c.gone, seq)
		return false
	}
	c.added[i].at = went
	for c.first < len(c.added) && c.added[c.first].at == went {
		c.first++
	}
	if c.first == len(c.added) {
		c.added, c.first = c.added[:0], 0
	}
	return true
}

func (c *queueChanges) change(seq queue.Seq, at int64) {
	if c.changed == nil {
		c.changed = map[queue.Seq]int64{}
	}
	c.changed[seq] = at
}

// find returns where a message is, or would be, in c.added. The first ones go first, mostly.
func (c *queueChanges) find(seq queue.Seq) (int, bool) {
	if c.first < len(c.added) && c.added[c.first].seq == seq {
		return c.first, true
	}
	i := c.first + sort.Search(len(c.added)-c.first, func(i int) bool { return c.added[c.first+i].seq >= seq })
	return i, i < len(c.added) && c.added[i].seq == seq
}

// place returns where in the journal a message is that came and did not go.
func (c changes) place(q queue.ID, seq queue.Seq) (int64, bool) {
	qc := c[q]
	if qc == nil {
		return 0, false
	}
	i, found := qc.find(seq)
	if !found || qc.added[i].at == went {
		return 0, false
	}
	return qc.added[i].at, true
}

func (c *queueChanges) remember(seq queue.Seq, hash uint64) {
	if hash != 0 {
		c.ids = append(c.ids, id{seq, hash})
	}
}
