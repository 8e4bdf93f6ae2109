package broker

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// A txn is a transaction that was declared (AMQP 1.0 part 4). What belongs to it takes effect when it is discharged, as
// one batch.
type txn struct {
	id     string
	l      *inLink // to the coordinator, if the broker declared it; the transaction ends with that link
	client *client // if a router declared it
	payer  *account

	failure     *amqp.Error // why it can only roll back
	work        uint64      // transfers and acknowledgements that have arrived for it
	pending     *commitRequest
	discharging bool

	posts  []*post
	shares map[*node]*share
	taken  map[taking]taken
	size   int64 // bytes charged to payer
}

// A share is what a transaction has for one queue.
type share struct {
	count, size int64 // of its posts: messages, octets
	longest     uint32
	durable     bool // some of what is posted or taken is
	reserved    bool // the queue keeps room for them
}

// share notes that the transaction is about a message of n.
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

// post is a message that is to be in its queue.
type post struct {
	n *node
	m queue.Message
}

// taking is a delivery to the peer; taken is what becomes of it.
type taking struct {
	s  *session
	id amqp.Serial
}

type taken struct {
	delivery
	outcome amqp.Raw
	settled bool // the peer has forgotten it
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

// long reports whether the transaction is more work than others should wait for.
func (t *txn) long() bool { return len(t.posts)+len(t.taken) > portion }

// prepare returns what the transaction has taken, as it came, and of a long one room for its operations. Others have their turn
// meanwhile.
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

// discharge commits the transaction, or rolls it back. When its messages do not all fit, it is rolled back, and the error
// says why. The batch is where its answer belongs. A commit takes effect as a whole.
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
	case t.long() && len(k.logs) == 0 && t.fits(): // the events of a batch are made at once, before a bridge can ask for anything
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

// forget removes a discharged transaction from its owner and its queues.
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

// fits reports whether there is room for all posts, even if none of them is a duplicate.
func (t *txn) fits() bool {
	for n, s := range t.shares {
		if s.count > 0 && n.q.Fits(s.count, s.size, s.longest) != queue.OK {
			return false
		}
	}
	return true
}

// propose proposes all posts, or none.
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

// commitInTurns commits a transaction that fits, and lets others have their turn meanwhile. It is a whole all the same: its
// queues keep room for it and give their consumers nothing, and the store gets it in one batch, with what others add to that.
func (t *txn) commitInTurns(k *core, deliveries []taking, room []queue.Op) *batch {
	if b := t.batch(k); b == k.slow {
		b.ops = append(room, b.ops...)
		k.gathering++
		defer func() { k.gathering-- }()
	}
	for n, s := range t.shares {
		defer n.suspend(k)()
		if s.reserved = !n.q.Definition.Ring; s.reserved {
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
		case queue.FullCount, queue.FullSize: // the limit was lowered since, too late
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

// finish gives a delivery the outcome that it has in the transaction, or with fail takes that back.
func (t *txn) finish(k *core, at taking, fail bool) {
	d := t.taken[at]
	if !d.settled {
		if fail && !d.l.gone { // the peer has it still, and says again what becomes of it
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

// batch is the one for all that the transaction is about.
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
