package broker

import (
	"fmt"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/internal/queuelink"
)

// commit commits the transaction, and passes the results of discharge to answer. A costly commit
// runs as a background job, so answer may be called later.
func (t *txn) commit(k *core, y yielder, answer func(*batch, *amqp.Error)) {
	if k.turns.stopped || !t.needsTurns(k) {
		answer(t.discharge(k, y, false))
		return
	}
	own := new(quota.NewAccount(t.payer.User())) // the payer's connection may end first
	k.quotas.Charge(t.payer, -t.size)
	k.quotas.Charge(own, t.size)
	t.payer = own
	t.discharging = true
	t.inTurns = true
	k.openTxns--
	k.interrupted++
	k.turns.addJob(k, own.User(), func(k *core, y yielder) {
		t.awaitEarlierMessages(k, y)
		k.interrupted--
		k.openTxns++
		b, err := t.discharge(k, y, false)
		answer(b, err)
		k.deferSubscriptions()
		if b == k.storeBatch {
			k.turns.stored += len(t.messages)
			k.turns.awaitStore(k, y)
		}
	})
}

// needsTurns reports whether the commit must run as a background job: its publishes are costly, or
// it must follow messages that wait to be published, or another commit of the same client.
func (t *txn) needsTurns(k *core) bool {
	if t.failure != nil {
		return false
	}
	if len(k.turns.jobs) > 0 && t.followsJob() {
		return true
	}
	for _, p := range t.messages {
		if p.n.topic == nil {
			continue
		}
		matched, ok := p.n.topic.matchQuickly(k, p.n, &p.m, p.from.container)
		clear(matched)
		k.work++
		if !ok || p.n.topic.hasEarlierMessages(p.n) {
			return true
		}
	}
	return false
}

// followsJob reports whether a background job is committing another transaction of the same client,
// which this commit must not overtake.
func (t *txn) followsJob() bool {
	if t.client != nil {
		return slices.ContainsFunc(slices.Collect(maps.Values(t.client.txns)), func(o *txn) bool { return o.inTurns })
	}
	return t.l.declared > 1 && slices.ContainsFunc(slices.Collect(maps.Values(t.l.s.c.txns)), func(o *txn) bool { return o.inTurns && o.l == t.l })
}

// awaitEarlierMessages publishes the messages that already wait at the transaction's topics, so
// that its commit does not overtake them. It makes the transaction fail if it would overtake a
// message from one of its own links that waits for space.
func (t *txn) awaitEarlierMessages(k *core, y yielder) {
	links := map[*inLink]bool{}
	for _, p := range t.messages {
		links[p.from] = true
	}
	for n, s := range t.queues {
		if n.topic == nil || s.count == 0 {
			continue
		}
		earlier := len(n.parked.messages)
		for ; earlier > 0 && n.topic.publishOldest(k, y, n, nil); earlier-- {
			y.yieldIfDue()
		}
		n.topic.awaitProposal(y)
		left := n.parked.messages[:min(earlier, len(n.parked.messages))]
		if t.failure == nil && slices.ContainsFunc(left, func(a incomingMessage) bool { return links[a.l] }) {
			t.releaseSpace()
			t.failure = &amqp.Error{Condition: queuelink.Rollback, Description: fmt.Sprintf(
				"an earlier message of the same link waits for space in a subscription of the topic %q", n.q.Definition.Name)}
		}
	}
}

// leaveToCommit handles a disposition that the client has sent after committing the delivery's
// transaction. The commit is still running as a background job, or is in flight from a router, and
// decides the outcome. late, if not nil, is an outcome that applies if the commit fails.
func (s *session) leaveToCommit(id amqp.Serial, d delivery, settled bool, late amqp.Raw) {
	t := d.txn
	if settled {
		s.unsettled.Take(id)
		d.l.unsettled--
	}
	if at := (deliveryKey{s, id}); late != nil && t.lateOutcomes[at] == nil {
		if t.lateOutcomes == nil {
			t.lateOutcomes = map[deliveryKey]amqp.Raw{}
		}
		if len(late) > txnOverhead { // no quota is charged for a late outcome, so limit its size
			late = queuelink.Shortened(late)
		}
		t.lateOutcomes[at] = late.Clone()
	}
}
