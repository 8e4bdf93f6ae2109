package broker

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A txn is an open transaction (AMQP 1.0 part 4). Its work takes effect as one batch when it commits.
type txn struct {
	id     string
	l      *inLink    // the coordinator link, if the broker declared it; the transaction ends with that link
	client *txnClient // the client, if a router declared it
	payer  *account

	failure       *amqp.Error // why it is rollback-only; nil = it can commit
	work          uint64      // transfers and acknowledgements that have arrived for it
	pendingCommit *commitRequest
	discharging   bool

	messages  []*txnMessage
	published []*txnMessage // the messages before fanOut replaced them; nil if none went to a topic
	queues    map[*node]*txnQueue
	acks      map[deliveryKey]txnAck
	size      int64 // bytes charged to payer
}

// A txnQueue sums up a transaction's work on one queue.
type txnQueue struct {
	count, size int64 // number and bytes of the messages sent to the queue
	longest     uint32
	durable     bool // a message that was sent or acknowledged is durable
	reserved    bool // the queue has reserved space for the messages
}

// useQueue records that the transaction sends or acknowledges a message of n, and returns its totals for n. The first use
// increments n.transactions.
func (t *txn) useQueue(n *node, durable bool) *txnQueue {
	s := t.queues[n]
	if s == nil {
		s = &txnQueue{}
		t.queues[n] = s
		n.transactions++
	}
	s.durable = s.durable || durable
	return s
}

// A txnMessage is a message that is enqueued in n when the transaction commits.
type txnMessage struct {
	n         *node
	m         queue.Message
	publisher string // the sender's container id
}

// A deliveryKey identifies a delivery to a consumer.
type deliveryKey struct {
	s  *session
	id amqp.Serial
}

// A txnAck is the outcome that a delivery gets when the transaction commits.
type txnAck struct {
	delivery
	outcome amqp.Raw
	settled bool // the consumer has already settled the delivery
}

// txnOverhead is the memory that a transaction, or one piece of work in it, takes besides messages, in bytes.
const txnOverhead = 512

// newTxn returns a new transaction, counts it as open, and charges its overhead to payer.
func (k *core) newTxn(id string, payer *account) *txn {
	t := &txn{id: id, payer: payer, acks: map[deliveryKey]txnAck{}, queues: map[*node]*txnQueue{}}
	t.charge(k, txnOverhead)
	k.openTxns++
	return t
}

// fail makes the transaction rollback-only and drops its messages at once. It does nothing if cause is nil, or if the transaction
// has already failed or is being discharged.
func (t *txn) fail(k *core, cause *amqp.Error) {
	if cause == nil || t.failure != nil || t.discharging {
		return
	}
	t.failure = &amqp.Error{Condition: queuelink.Rollback, Description: cause.Description, Info: cause.Info}
	for _, p := range t.messages {
		t.charge(k, -int64(p.m.Size)-txnOverhead)
	}
	t.messages = nil
	t.releaseSpace()
}

// releaseSpace stops counting the transaction's messages as uncommitted in their queues.
func (t *txn) releaseSpace() {
	for n, s := range t.queues {
		if s.size > 0 {
			n.addUncommitted(t.payer.user, -s.size)
		}
	}
}

// charge adds n bytes to the transaction's size and to its payer's account. A negative n releases them.
func (t *txn) charge(k *core, n int64) {
	t.size += n
	t.payer.charge(k, n)
}

// isLarge reports whether discharging the transaction takes more than one work quantum.
func (t *txn) isLarge() bool { return len(t.messages)+len(t.acks) > workQuantum }

// prepareDischarge returns the acknowledged deliveries in the order of their ids. For the commit of a large transaction it also
// allocates a buffer for the operations. For a large transaction, the lock is released meanwhile.
func (t *txn) prepareDischarge(k *core, fail bool) (deliveries []deliveryKey, room []queue.Op) {
	if t.isLarge() && !k.noYield {
		k.unlock()
		defer k.Broker.lock()
		if !fail {
			room = make([]queue.Op, 0, len(t.messages)+len(t.acks)+maxDispatchWork)
		}
	}
	return slices.SortedFunc(maps.Keys(t.acks), func(a, b deliveryKey) int { return int(a.id.Diff(b.id)) }), room
}

// discharge commits the transaction atomically, or with fail rolls it back, and unregisters it. A commit that is not possible, as
// when the messages do not all fit, becomes a rollback, and the error says why. The lock may be released meanwhile. The caller adds
// its response to the returned batch.
func (t *txn) discharge(k *core, fail bool) (b *batch, err *amqp.Error) {
	t.discharging = true
	defer t.unregister(k)
	k.openTxns--
	t.charge(k, -t.size)
	if t.failure == nil {
		t.releaseSpace()
	}
	if !fail && t.failure != nil {
		fail, err = true, t.failure
	}
	if !fail {
		err = t.fanOut(k)
		fail = err != nil
	}
	if !fail && t.client != nil {
		t.useQueue(k.nodes[journalName], true)
	}
	deliveries, room := t.prepareDischarge(k, fail)
	if !fail {
		for _, d := range t.acks {
			k.work++
			k.maybeYield()
			d.loadForDeadLetter(k, d.outcome)
		}
	}
	for n, s := range t.queues {
		n.unpark(k) // parked messages arrived first
		if e := k.errBacklog(n); !fail && s.count > 0 && e != nil {
			fail, err, e.Condition = true, e, queuelink.Rollback
		}
		if !fail && n.storeFailed(k) {
			fail, err = true, &amqp.Error{Condition: queuelink.Rollback, Description: k.errStoreFailed().Description}
		}
		if !fail && n.role.Elsewhere() {
			fail, err = true, &amqp.Error{Condition: queuelink.Rollback, Description: fmt.Sprintf("the queue %q is at another site", n.q.Definition.Name)}
		}
	}
	if e := t.errDisk(k); !fail && e != nil {
		fail, err, e.Condition = true, e, queuelink.Rollback
	}
	switch {
	case fail:
	case t.isLarge() && len(k.replicationLogs) == 0 && t.fits(): // with replication there is no yielding: a bridge's request must not come between the operations and their events
		b = t.commitLarge(k, deliveries, room)
		t.addJournalEntry(k, b)
		t.countPublished()
		return b, nil
	default:
		b = t.selectBatch(k)
		if err = t.proposeMessages(k, b); err == nil {
			for _, at := range deliveries {
				t.finishAck(k, at, false)
			}
			t.addJournalEntry(k, b)
			t.countPublished()
			return b, nil
		}
	}
	for n := range t.queues {
		defer n.suspend(k)() // newer messages must not overtake those that are still to be returned
	}
	for _, at := range deliveries {
		k.work++
		k.maybeYield()
		t.finishAck(k, at, true)
	}
	return k.memoryBatch, err
}

// unregister removes a discharged transaction from its owner and its queues.
func (t *txn) unregister(k *core) {
	for n := range t.queues {
		n.transactions--
		n.schedule(k)
	}
	if t.client != nil {
		k.clients.remove(t)
		return
	}
	delete(t.l.s.c.txns, t.id)
	t.l.declared--
}

// fits reports whether the queues have space for all the transaction's messages, even if none is a duplicate.
func (t *txn) fits() bool {
	for n, s := range t.queues {
		if s.count > 0 && n.q.Fits(s.count, s.size, s.longest) != queue.OK {
			return false
		}
	}
	return true
}

// proposeMessages proposes all the transaction's messages to their queues. If a queue refuses one, it withdraws them all and
// returns a rollback error.
func (t *txn) proposeMessages(k *core, b *batch) *amqp.Error {
	start := len(b.ops)
	for _, p := range t.messages {
		var v queue.Verdict
		if b.ops, v = p.n.q.Propose(b.ops, &p.m); v != queue.OK && v != queue.Duplicate {
			k.state.Withdraw(b.ops[start:])
			b.ops = b.ops[:start]
			err := errFull(p.n, v)
			err.Condition = queuelink.Rollback
			return err
		}
		p.n.schedule(k)
	}
	return nil
}

// commitLarge commits a large transaction that fits, yielding the lock at intervals, and returns its batch. deliveries and room
// come from prepareDischarge. The commit is still atomic: its queues reserve space and suspend dispatch, and the store batch is not
// submitted until the whole transaction is in it.
func (t *txn) commitLarge(k *core, deliveries []deliveryKey, room []queue.Op) *batch {
	if b := t.selectBatch(k); b == k.storeBatch {
		b.ops = append(room, b.ops...)
		k.committingTxns++
		defer func() { k.committingTxns-- }()
	}
	for n, s := range t.queues {
		defer n.suspend(k)()
		s.reserved = !n.q.Definition.Ring
		if s.reserved {
			n.q.Reserve(s.count, s.size)
		}
	}
	for _, p := range t.messages {
		k.work++
		k.maybeYield()
		q, b := p.n.q, k.batchFor(p.n, p.m.Durable)
		if t.queues[p.n].reserved {
			q.Reserve(-1, -int64(p.m.Size))
		}
		var v queue.Verdict
		switch b.ops, v = q.Propose(b.ops, &p.m); v {
		case queue.FullCount, queue.FullSize: // the limit was lowered after the commit had started
			b.ops = q.Place(b.ops, q.Next(), &p.m)
		case queue.Duplicate:
			b.ops = q.Flow(b.ops)
		}
	}
	for _, at := range deliveries {
		k.maybeYield()
		t.finishAck(k, at, false)
	}
	return t.selectBatch(k)
}

// finishAck applies the outcome that a delivery has in the transaction, or with fail rolls it back: a delivery that the consumer
// still holds stays unsettled, and any other counts as a failed delivery.
func (t *txn) finishAck(k *core, at deliveryKey, fail bool) {
	d := t.acks[at]
	if !d.settled {
		if fail && !d.l.detached { // the consumer still holds the delivery, and will send another outcome
			d.txn, d.rolledBack = nil, true
			at.s.unsettled.Put(at.id, d.delivery)
			return
		}
		at.s.unsettled.Take(at.id)
		if !d.l.detached {
			d.l.unsettled--
		}
	}
	if fail {
		d.applyOutcome(k, stateFailed, nil)
	} else if d.settled || d.l.detached {
		d.applyOutcome(k, d.outcome, nil)
	} else {
		d.applyOutcome(k, d.outcome, &pendingSettle{s: at.s, id: at.id})
	}
}

// selectBatch returns the one batch for all the transaction's queues: the store batch if any of them needs it, in which case they
// all join it.
func (t *txn) selectBatch(k *core) *batch {
	for n, s := range t.queues {
		if k.batchFor(n, s.durable) == k.storeBatch {
			for n := range t.queues {
				k.joinStoreBatch(n)
			}
			return k.storeBatch
		}
	}
	return k.memoryBatch
}
