package broker

import (
	"crypto/rand"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// The commit journal lets a router learn the result of a commit whose answer was lost (QUEUE 5.6). It is a hidden queue
// that never holds a message: each commit enqueues and dequeues an empty one in its own batch, which leaves the
// transaction id in the queue's duplicate window. A cluster replicates the journal like any queue, so a new leader can
// answer for the old one. A single broker keeps it in memory, because storing it would make every commit wait for the
// disk.
const (
	journalName   = "$qd.commit-journal"
	journalWindow = 1 << 15
)

// openJournal creates the journal unless it exists. It fails if an ordinary queue has the journal's name.
func (k *core) openJournal() *amqp.Error {
	if n := k.nodes[journalName]; n != nil {
		if n.role != queue.Counting {
			return errNotAllowed("transactions need the name %q, which a queue has: rename that queue", journalName)
		}
		return nil
	}
	_, err := k.declare(&queue.Definition{
		Name: journalName, Role: queue.Counting, Durable: k.opts.Store != nil, DuplicateWindow: journalWindow,
		Feed: queue.Feed{Origin: rand.Text()},
	})
	return err
}

// storeJournal creates the journal of a clustered broker and waits until it is stored; errors are ignored. This must precede any
// router learning a position in it: if the leader died with the journal not stored yet, its successor could not answer for the
// first commits.
func (b *Broker) storeJournal() {
	if b.opts.Store != nil && b.opts.Router != "" {
		_ = b.execute(func(k *core) error { // a failure shows again when a control link attaches
			k.openJournal()
			return nil
		})
	}
}

// journalPosition returns the journal's id and its next sequence number. The journal must exist.
func (k *core) journalPosition() queuelink.Position {
	q := k.nodes[journalName].q
	return queuelink.NewPosition(q.Definition.Feed.Origin, uint64(q.Next()))
}

// addJournalEntry adds the journal entry of a router's transaction to the batch that commits it. Other transactions get no entry.
func (t *txn) addJournalEntry(k *core, b *batch) {
	if t.client != nil {
		k.appendToJournal(b, duplicateID([]byte(t.id)))
	}
}

// appendToJournal adds to b the enqueue and dequeue of an empty message, which leaves id in the journal's duplicate window. With id
// 0 it only forces a write.
func (k *core) appendToJournal(b *batch, id uint64) {
	q := k.nodes[journalName].q
	m := b.newMessage()
	*m = queue.Message{Durable: true, Duplicate: id, Arrived: k.now}
	seq := q.Next()
	b.ops, _ = q.Propose(b.ops, m)
	b.ops = q.Remove(b.ops, seq, queue.Taken)
}

// resolveInDoubt answers a router's question, delivery id, whether the transaction c.ID has committed: with declared if it has, and
// otherwise with a rejection that says Rollback or InDoubt. The answer follows a write to the journal, so it comes after every
// earlier commit is stored, and a deposed leader cannot give it.
func (l *inLink) resolveInDoubt(k *core, id amqp.Serial, c *queuelink.Command) {
	n := k.nodes[journalName]
	journal, since := c.Since.Split()
	var state amqp.Raw
	switch next := uint64(n.q.Next()); {
	case k.storeErr != nil:
		state = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.InDoubt, Description: k.errStoreFailed().Description})
	case n.q.Remembers(duplicateID([]byte(c.ID))):
		state = queuelink.Declared(k.journalPosition())
	case journal == n.q.Definition.Feed.Origin && next < since+journalWindow/2: // half, since a leader reports positions that it has only proposed
		state = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.Rollback, Description: "the link to the broker was lost before the commit took effect"})
	default:
		state = amqp.AppendRejected(nil, &amqp.Error{Condition: queuelink.InDoubt, Description: "the broker's journal does not go back to the commit"})
	}
	b := k.batchFor(n, true)
	k.appendToJournal(b, 0)
	b.addAccept(pendingAccept{l: l, first: id, last: id, state: state})
}
