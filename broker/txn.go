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
	l      *inLink // the coordinator link, if the broker declared it; the transaction ends with that link
	client *client // the client, if a router declared it
	payer  *account

	failure     *amqp.Error // why it is rollback-only; nil = it can commit
	work        uint64      // transfers and acknowledgements that have arrived for it
	pending     *commitRequest
	discharging bool

	posts  []*post
	shares map[*node]*share
	taken  map[taking]taken
	size   int64 // bytes charged to payer
}

// A txnQueue sums up a transaction's work on one queue.
type share struct {
	count, size int64 // number and bytes of the messages sent to the queue
	longest     uint32
	durable     bool // a message that was sent or acknowledged is durable
	reserved    bool // the queue has reserved space for the messages
}

// useQueue records that the transaction sends or acknowledges a message of n.
func (t *txn) share(n *node, durable bool) *share {
	s := t.shares[n]
	if s == nil {
		s = &share{}
		t.shares[n] = s
		n.transactions++
	}
	s.durable = s.durable || durable
	return s
}

// A txnMessage is a message that is enqueued in n when the transaction commits.
type post struct {
	n *node
	m queue.Message
}

// A deliveryKey identifies a delivery to a consumer.
type taking struct {
	s  *session
	id amqp.Serial
}

// A txnAck is the outcome that a delivery gets when the transaction commits.
type taken struct {
	delivery
	outcome amqp.Raw
	settled bool // the consumer has already settled the delivery
}

// txnOverhead is the memory that a transaction, or one piece of work in it, takes besides messages, in bytes.
const txnOverhead = 512

func (k *core) newTxn(id string, payer *account) *txn {
	t := &txn{id: id, payer: payer, taken: map[taking]taken{}, shares: map[*node]*share{}}
	t.charge(k, txnOverhead)
	k.open++
	return t
}

// fail makes the transaction rollback-only, unless cause is nil. Its messages are dropped at once.
func (t *txn) fail(k *core, cause *amqp.Error) {
	if cause == nil || t.failure != nil || t.discharging {
		return
	}
	t.failure = &amqp.Error{Condition: queuelink.Rollback, Description: cause.Description, Info: cause.Info}
	for _, p := range t.posts {
		t.charge(k, -int64(p.m.Size)-txnOverhead)
	}
	t.posts = nil
	t.releaseSpace()
}

// releaseSpace stops counting the transaction's messages as uncommitted in their queues.
func (t *txn) releaseSpace() {
	for n, s := range t.shares {
		if s.size > 0 {
			n.addUncommitted(t.payer.user, -s.size)
		}
	}
}

func (t *txn) charge(k *core, n int64) {
	t.size += n
	t.payer.charge(k, n)
}

// isLarge reports whether discharging the transaction takes more than one work quantum.
func (t *txn) long() bool { return len(t.posts)+len(t.taken) > portion }

// prepareDischarge returns the acknowledged deliveries in the order of their ids. For the commit of a large transaction it also
// allocates a buffer for the operations. For a large transaction, the lock is released meanwhile.
func (t *txn) prepare(k *core, fail bool) (deliveries []taking, room []queue.Op) {
	if t.long() && !k.whole {
		k.unlock()
		defer k.Broker.lock()
		if !fail {
			room = make([]queue.Op, 0, len(t.posts)+len(t.taken)+mostSent)
		}
	}
	return slices.SortedFunc(maps.Keys(t.taken), func(a, b taking) int { return int(a.id.Diff(b.id)) }), room
}

// discharge commits the transaction atomically, or with fail rolls it back. A commit that is not possible, as when the messages do
// not all fit, becomes a rollback, and the error says why. The caller adds its response to the returned batch.
func (t *txn) discharge(k *core, fail bool) (b *batch, err *amqp.Error) {
	t.discharging = true
	defer t.forget(k)
	k.open--
	t.charge(k, -t.size)
	if t.failure == nil {
		t.releaseSpace()
	}
	if !fail && t.failure != nil {
		fail, err = true, t.failure
	}
	if !fail && t.client != nil {
		t.share(k.nodes[journalName], true)
	}
	deliveries, room := t.prepare(k, fail)
	if !fail {
		for _, d := range t.taken {
			k.work++
			k.pause()
			d.fetch(k, d.outcome)
		}
	}
	for n, s := range t.shares {
		n.unpark(k) // parked messages arrived first
		if e := k.errBacklog(n); !fail && s.count > 0 && e != nil {
			fail, err, e.Condition = true, e, queuelink.Rollback
		}
		if !fail && n.dead(k) {
			fail, err = true, &amqp.Error{Condition: queuelink.Rollback, Description: k.errFailed().Description}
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
	case t.long() && len(k.logs) == 0 && t.fits(): // with replication there is no yielding: a bridge's request must not come between the operations and their events
		b = t.commitInTurns(k, deliveries, room)
		t.record(k, b)
		return b, nil
	default:
		b = t.batch(k)
		if err = t.propose(k, b); err == nil {
			for _, at := range deliveries {
				t.finish(k, at, false)
			}
			t.record(k, b)
			return b, nil
		}
	}
	for n := range t.shares {
		defer n.suspend(k)() // newer messages must not overtake those that are still to be returned
	}
	for _, at := range deliveries {
		k.work++
		k.pause()
		t.finish(k, at, true)
	}
	return k.fast, err
}

// unregister removes a discharged transaction from its owner and its queues.
func (t *txn) forget(k *core) {
	for n := range t.shares {
		n.transactions--
		n.touch(k)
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
	for n, s := range t.shares {
		if s.count > 0 && n.q.Fits(s.count, s.size, s.longest) != queue.OK {
			return false
		}
	}
	return true
}

// proposeMessages proposes all the transaction's messages to their queues, or none.
func (t *txn) propose(k *core, b *batch) *amqp.Error {
	start := len(b.ops)
	for _, p := range t.posts {
		var v queue.Verdict
		if b.ops, v = p.n.q.Propose(b.ops, &p.m); v != queue.OK && v != queue.Duplicate {
			k.state.Withdraw(b.ops[start:])
			b.ops = b.ops[:start]
			err := errFull(p.n, v)
			err.Condition = queuelink.Rollback
			return err
		}
		p.n.touch(k)
	}
	return nil
}

// commitLarge commits a large transaction that fits, and yields the lock at intervals. The commit is still atomic: its queues
// reserve space and suspend dispatch, and the store batch is not submitted until the whole transaction is in it.
func (t *txn) commitInTurns(k *core, deliveries []taking, room []queue.Op) *batch {
	if b := t.batch(k); b == k.slow {
		b.ops = append(room, b.ops...)
		k.gathering++
		defer func() { k.gathering-- }()
	}
	for n, s := range t.shares {
		defer n.suspend(k)()
		s.reserved = !n.q.Definition.Ring
		if s.reserved {
			n.q.Reserve(s.count, s.size)
		}
	}
	for _, p := range t.posts {
		k.work++
		k.pause()
		q, b := p.n.q, k.batchOf(p.n, p.m.Durable)
		if t.shares[p.n].reserved {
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
		k.pause()
		t.finish(k, at, false)
	}
	return t.batch(k)
}

// finishAck applies the outcome that a delivery has in the transaction, or with fail rolls it back.
func (t *txn) finish(k *core, at taking, fail bool) {
	d := t.taken[at]
	if !d.settled {
		if fail && !d.l.gone { // the consumer still holds the delivery, and will send another outcome
			d.txn, d.rolledBack = nil, true
			at.s.out.Put(at.id, d.delivery)
			return
		}
		at.s.out.Take(at.id)
		if !d.l.gone {
			d.l.unsettled--
		}
	}
	if fail {
		d.finish(k, stateFailed, nil)
	} else if d.settled || d.l.gone {
		d.finish(k, d.outcome, nil)
	} else {
		d.finish(k, d.outcome, &settle{s: at.s, id: at.id})
	}
}

// selectBatch returns the one batch for all the transaction's queues: the store batch if any of them needs it.
func (t *txn) batch(k *core) *batch {
	for n, s := range t.shares {
		if k.batchOf(n, s.durable) == k.slow {
			for n := range t.shares {
				k.join(n)
			}
			return k.slow
		}
	}
	return k.fast
}
