package broker

import (
	"fmt"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// A txn is an open transaction (AMQP 1.0 part 4). Its work takes effect as one batch when it
// commits.
type txn struct {
	id     string
	l      *inLink    // the coordinator link, if the broker declared it; the transaction ends with that link
	client *txnClient // the client, if a router declared it
	payer  *quota.Account

	failure *amqp.Error // why the transaction is rollback-only; nil = it can commit
	// work counts the transfers and acknowledgements that have arrived, so that a router's commit
	// can wait for those still in flight; see queuelink.IsWork.
	work          uint64
	pendingCommit *commitRequest
	discharging   bool
	interrupted   bool                     // an outage, and not the client, has ended the transaction
	inTurns       bool                     // a background job commits the transaction
	lateOutcomes  map[deliveryKey]amqp.Raw // outcomes that apply if the commit fails; see leaveToCommit

	messages  []*txnMessage
	published []*txnMessage // the messages before their expansion into subscription copies; nil if none went to a topic
	missed    []miss        // the subscriptions whose selectors exceeded their budget in fanOut
	skipped   skippedCopies
	queues    map[*node]*txnQueue
	acks      map[deliveryKey]txnAck // the consumers' outcomes in the transaction; nil once discharge has taken them
	size      int64                  // the transaction's memory in bytes, which is charged to payer
}

// A txnQueue holds the number and size of the messages that a transaction sends to one queue, and
// whether its work there is durable, so that the commit can check the limits and choose its batch.
type txnQueue struct {
	count, size int64 // number and bytes of the messages sent to the queue
	longest     uint32
	durable     bool // a message that was sent or acknowledged is durable
	reserved    bool // the queue has reserved space for the messages

	// For diagnosis, countUncommitted records the number of messages sent, and the core.elapsed and
	// the link of the first.
	sent, since int64
	sender      *inLink
}

// useQueue records that the transaction sends or acknowledges a message of n, and returns its
// totals for n. The first use increments n.transactions.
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
	n    *node
	m    queue.Message
	from *inLink // the link on which it arrived; nil for a subscription's copy

	matched bool // fanOut has found a subscription for it
}

// A deliveryKey identifies a delivery to a consumer.
type deliveryKey struct {
	s  *session
	id amqp.Serial
}

// A txnAck is the outcome that a delivery gets when the transaction commits.
type txnAck struct {
	delivery
	at      deliveryKey
	state   amqp.Raw // the transactional state that has the outcome
	outcome amqp.Raw
	settled bool // the consumer has already settled the delivery
}

// txnOverhead is the memory that a transaction, or one piece of work in it, takes besides messages,
// in bytes.
const txnOverhead = 512

// newTxn returns a new transaction, counts it as open, and charges its overhead to payer.
func newTxn(k *core, id string, payer *quota.Account) *txn {
	t := &txn{id: id, payer: payer, acks: map[deliveryKey]txnAck{}, queues: map[*node]*txnQueue{}}
	t.charge(k, txnOverhead)
	k.openTxns++
	return t
}

// fail makes the transaction rollback-only and drops its messages at once. It does nothing if cause
// is nil, or if the transaction has already failed or is being discharged.
func (t *txn) fail(k *core, cause *amqp.Error) {
	if cause == nil || t.failure != nil || t.discharging {
		return
	}
	t.failure = &amqp.Error{Condition: queuelink.Rollback, Description: cause.Description, Info: cause.Info}
	for _, p := range t.messages {
		t.charge(k, -int64(p.m.Size)-txnOverhead)
	}
	t.messages = nil
	t.countOutcome(false)
	t.releaseSpace()
}

// releaseSpace stops counting the transaction's messages as uncommitted in their queues.
func (t *txn) releaseSpace() {
	for n, s := range t.queues {
		if s.size > 0 {
			n.uncommitted.add(t.payer.User(), -s.size)
		}
	}
}

// charge adds n bytes to the transaction's size and to its payer's account. A negative n releases
// them.
func (t *txn) charge(k *core, n int64) {
	t.size += n
	k.quotas.Charge(t.payer, n)
}

// isLarge reports whether discharging the transaction with that many acknowledgements takes more
// than one work quantum.
func (t *txn) isLarge(k *core, acks int) bool { return len(t.messages)+acks > k.workQuantum }

// takeAcks removes the acknowledgements from the transaction, so that nothing else can change them,
// and returns them in the order of their delivery ids.
func (t *txn) takeAcks(k *core, y yielder) (acks []txnAck) {
	taken := t.acks
	t.acks = nil
	if len(taken) <= k.workQuantum {
		y = neverYield
	}
	y.unlocked(func() {
		acks = make([]txnAck, 0, len(taken))
		for _, a := range taken {
			acks = append(acks, a)
		}
		slices.SortFunc(acks, func(a, b txnAck) int { return int(a.at.id.Diff(b.at.id)) })
	})
	return acks
}

// prepareCommit loads the payloads that the commit may dead-letter. For a large transaction, it
// returns a buffer for the operations.
func (t *txn) prepareCommit(k *core, y yielder, acks []txnAck) (room []queue.Op) {
	if t.isLarge(k, len(acks)) {
		size := len(t.messages) + len(acks) + k.maxDispatchWork()
		y.unlocked(func() { room = make([]queue.Op, 0, size) })
	}
	for i := range acks {
		k.work++
		y.yieldIfDue()
		acks[i].loadForDeadLetter(k, y, acks[i].outcome)
	}
	return room
}

// discharge commits the transaction atomically, or with fail rolls it back, and unregisters it. A
// commit that is not possible, as when the messages do not all fit, becomes a rollback, and the
// error says why. The caller adds its response to the returned batch.
func (t *txn) discharge(k *core, y yielder, fail bool) (b *batch, err *amqp.Error) {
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
	for n := range t.queues {
		if n.topic != nil {
			defer n.topic.holdReaders(k)()
		}
	}
	acks := t.takeAcks(k, y)
	if !fail {
		err = t.fanOut(k, y)
		fail = err != nil
	}
	if !fail && t.client != nil {
		t.useQueue(k.journal().n, true)
	}
	var room []queue.Op
	if !fail {
		room = t.prepareCommit(k, y, acks)
	}
	if !fail && t.published != nil {
		t.dropLostCopies(k)
	}
	for n, s := range t.queues {
		n.parked.unpark(k, n) // parked messages arrived first
		if e := k.replication.errBacklog(n); !fail && s.count > 0 && e != nil {
			fail = true
			err = e
			e.Condition = queuelink.Rollback
		}
		if !fail && n.storeFailed(k) {
			fail, err = true, &amqp.Error{Condition: queuelink.Rollback, Description: k.errStoreFailed().Description}
		}
		if !fail && n.role.Elsewhere() {
			fail, err = true, &amqp.Error{Condition: queuelink.Rollback, Description: fmt.Sprintf("the queue %q is at another site", n.q.Definition.Name)}
		}
	}
	if !fail {
		if e := t.admitToDisk(k); e != nil {
			fail = true
			err = e
			e.Condition = queuelink.Rollback
		}
	}
	switch {
	case fail:
	case t.isLarge(k, len(acks)) && len(k.replication.logs) == 0 && t.fits(): // with replication there is no yielding: a bridge's request must not come between the operations and their events
		b = t.commitLarge(k, y, acks, room)
		t.addJournalEntry(k, b)
		t.countCommitted(k)
		return b, nil
	default:
		b = t.selectBatch(k)
		if err = t.proposeMessages(k, b); err == nil {
			for i := range acks {
				t.finishAck(k, &acks[i], false)
			}
			t.addJournalEntry(k, b)
			t.countCommitted(k)
			return b, nil
		}
	}
	t.countOutcome(false)
	for n := range t.queues {
		defer n.suspend(k)() // newer messages must not overtake those that are still to be returned
	}
	for i := range acks {
		k.work++
		y.yieldIfDue()
		t.finishAck(k, &acks[i], true)
	}
	return k.memoryBatch, err
}

// unregister removes a discharged transaction from its owner and its queues.
func (t *txn) unregister(k *core) {
	for n, s := range t.queues {
		if s.count > n.q.Room() { // the senders' credit was renewed while the uncommitted messages took no space
			n.revokeFromRouters(k)
		}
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

// fits reports whether the queues have space for all the transaction's messages, even if none is a
// duplicate. For a last-value queue, only proposing them can tell.
func (t *txn) fits() bool {
	for n, s := range t.queues {
		if s.count > 0 && (n.q.KeepsLastValues() || n.q.Fits(s.count, s.size, s.longest) != queue.OK) {
			return false
		}
	}
	return true
}

// proposeMessages proposes all the transaction's messages to their queues. If a queue refuses one,
// it withdraws them all and returns a rollback error.
func (t *txn) proposeMessages(k *core, b *batch) *amqp.Error {
	start := len(b.ops)
	for _, p := range t.messages {
		var v queue.Verdict
		b.ops, v = p.n.q.Propose(b.ops, &p.m)
		if v != queue.OK && v != queue.Duplicate && !(p.isCopy() && p.n.subscription.mayMiss(k)) {
			k.state.Withdraw(b.ops[start:])
			b.ops = b.ops[:start]
			err := errFull(p.n, v)
			err.Condition = queuelink.Rollback
			return err
		}
		p.n.subscription.updateRoom()
		p.n.schedule(k)
	}
	return nil
}

// commitLarge commits a large transaction that fits, yielding the lock at intervals, and returns
// its batch. room comes from prepareCommit. The commit is still atomic: its queues reserve space
// and suspend dispatch, and the store batch is not submitted until the whole transaction is in it.
func (t *txn) commitLarge(k *core, y yielder, acks []txnAck, room []queue.Op) *batch {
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
			n.subscription.updateRoom()
		}
	}
	for _, p := range t.messages {
		k.work++
		y.yieldIfDue()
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
	for i := range acks {
		y.yieldIfDue()
		t.finishAck(k, &acks[i], false)
	}
	return t.selectBatch(k)
}

// finishAck applies the outcome that a delivery has in the transaction, or with fail rolls it back:
// a delivery that the consumer still holds stays unsettled, and any other returns to its queue.
func (t *txn) finishAck(k *core, a *txnAck, fail bool) {
	a.l.acks.enlist(-1)
	s, id := a.at.s, a.at.id
	held := !a.settled && !a.l.detached // the consumer still holds the delivery
	switch {
	case a.settled:
	case s.unsettled.Get(id).txn != t:
		if held && !t.inTurns { // the consumer has given it another outcome during a yield
			return
		}
		held = false // the delivery was settled after the commit began; see leaveToCommit
	case fail && held && t.lateOutcomes[a.at] == nil: // the consumer will send another outcome
		a.txn, a.stage = nil, clientrule.AfterRollback(t.interrupted)
		s.unsettled.Put(id, a.delivery)
		return
	default:
		s.unsettled.Take(id)
		a.l.unsettled--
	}
	switch {
	case fail && held:
		a.applyOutcome(k, t.lateOutcomes[a.at], &pendingSettle{s: s, id: id})
	case fail && t.lateOutcomes[a.at] != nil:
		a.applyOutcome(k, t.lateOutcomes[a.at], nil)
	case fail:
		a.rollBack(k, t.interrupted)
	case held:
		a.applyOutcome(k, a.outcome, &pendingSettle{s: s, id: id})
	default:
		a.applyOutcome(k, a.outcome, nil)
	}
}

// selectBatch returns the one batch for all the transaction's queues: the store batch if any of
// them needs it, in which case they all join it.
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
