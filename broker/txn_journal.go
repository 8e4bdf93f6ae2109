package broker

import (
	"crypto/rand"
	"encoding/binary"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A commitJournal lets a router learn the result of a commit whose answer was lost (QUEUE 5.6). It
// is a record: each commit enqueues and dequeues an empty message in its own batch, which leaves
// the transaction id in the queue's duplicate window. A cluster replicates the journal like any
// queue, so a new leader can answer for the old one. A single broker keeps it in memory, because
// storing it would make every commit wait for the disk, and saves a copy at an orderly stop.
type commitJournal struct{ n *node }

const (
	journalName      = queuelink.InternalPrefix + "commit-journal"
	savedJournalName = queuelink.InternalPrefix + "saved-journal"
	journalWindow    = 1 << 15
)

// journal returns the record of recently committed transaction ids. openJournal must have created
// it.
func (k *core) journal() commitJournal { return commitJournal{k.records[journalName]} }

// openJournal creates the journal of committed transaction ids unless it exists.
func (k *core) openJournal() *amqp.Error {
	if k.records[journalName] != nil {
		return nil
	}
	return k.declareJournal(rand.Text())
}

func (k *core) declareJournal(id string) *amqp.Error {
	return k.declareRecord(queue.Definition{
		Name: journalName, Durable: k.opts.Store != nil, DuplicateWindow: journalWindow, Feed: queue.Feed{Origin: id},
	})
}

// saveJournal stores the journal of a single broker that has no connections left, unless the result
// of a commit is still open. The record has one message: the journal's id, its last sequence
// number, and its entries.
func (k *core) saveJournal() {
	n := k.records[journalName]
	if n == nil || n.pendingBatches > 0 || !k.hasLedger() || k.diskFull || k.nodes[savedJournalName] != nil {
		return
	}
	content := binary.AppendUvarint(appendSized(nil, n.q.Definition.Feed.Origin), uint64(n.q.Next()-1))
	for _, id := range n.q.RememberedIDs() {
		content = binary.BigEndian.AppendUint64(content, id)
	}
	k.appendToRecord(savedJournalName, content)
}

// recoverJournal restores the journal of committed transaction ids that was saved at the last stop.
// It deletes the record, which would otherwise report later commits as rolled back after a crash.
func (k *core) recoverJournal() error {
	defer k.deleteRecord(savedJournalName)
	return k.readRecord(savedJournalName, func(_ queue.Seq, content []byte) {
		id, content := cutSized(content)
		last, entries := cutUvarint(content)
		count := uint64(len(entries) / 8)
		if len(id) == 0 || count > last || k.opts.Store != nil || k.records[journalName] != nil || k.declareJournal(string(id)) != nil {
			return
		}
		j := k.journal()
		b := k.batchFor(j.n, true)
		b.ops = j.n.q.Advance(b.ops, queue.Seq(last-count))
		for i := range count {
			j.addEntry(k, b, binary.BigEndian.Uint64(entries[8*i:]))
		}
	})
}

// storeJournal creates the journal of a clustered broker and waits until it is stored; errors are
// ignored. This must precede any router learning a position in it: if the leader died with the
// journal not stored yet, its successor could not answer for the first commits.
func (b *Broker) storeJournal() {
	if b.opts.Store != nil && b.opts.Router != "" {
		_ = b.execute(func(k *core) error { // a failure shows again when a control link attaches
			k.openJournal()
			return nil
		})
	}
}

// position returns the id and next sequence number of the journal of committed transactions. A
// router states it when it asks about a lost commit, so that the broker can tell whether the
// journal still covers that commit.
func (j commitJournal) position() queuelink.Position {
	q := j.n.q
	return queuelink.NewPosition(q.Definition.Feed.Origin, uint64(q.Next()))
}

// addJournalEntry records the id of a router's transaction in the batch that commits it, so that
// the router can ask for the result if the answer is lost. Other transactions get no entry.
func (t *txn) addJournalEntry(k *core, b *batch) {
	if t.client != nil {
		k.journal().addEntry(k, b, payload.DuplicateID([]byte(t.id)))
	}
}

// addEntry adds to b the enqueue and dequeue of an empty message, which leaves id in the journal's
// duplicate window. With id 0 it only forces a write.
func (j commitJournal) addEntry(k *core, b *batch, id uint64) {
	q := j.n.q
	m := b.newMessage()
	*m = queue.Message{Durable: true, Duplicate: id, Arrived: k.now}
	seq := q.Next()
	b.ops, _ = q.Propose(b.ops, m)
	b.ops = q.Remove(b.ops, seq, queue.Taken)
}

// resolveInDoubt answers a router's question, delivery id, whether the transaction c.ID has
// committed: with declared if it has, and otherwise with a rejection that says Rollback or InDoubt.
// The answer follows a write to the journal, so it comes after every earlier commit is stored, and
// a deposed leader cannot give it.
func (l *inLink) resolveInDoubt(k *core, id amqp.Serial, c *queuelink.Command) {
	j := k.journal()
	n := j.n
	journal, since := c.Since.Split()
	var state amqp.Raw
	switch next := uint64(n.q.Next()); {
	case k.storeErr != nil:
		state = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.InDoubt, Description: k.errStoreFailed().Description})
	case n.q.Remembers(payload.DuplicateID([]byte(c.ID))):
		state = queuelink.Declared(j.position())
	case journal == n.q.Definition.Feed.Origin && next < since+journalWindow/2: // half, since a leader reports positions that it has only proposed
		state = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.Rollback, Description: "the link to the broker was lost before the commit took effect"})
	default:
		state = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.InDoubt, Description: "the broker has no record of the commit: it has crashed, or has had too many commits since"})
	}
	b := k.batchFor(n, true)
	j.addEntry(k, b, 0)
	b.addAccept(pendingAccept{l: l, first: id, last: id, state: state})
}
