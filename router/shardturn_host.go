package router

import (
	"cmp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/router/internal/shardturn"
)

// A transaction can use only one broker, so a transacted consumer of a sharded queue receives from
// one shard at a time. That shard has the "shard turn". This file applies the decisions of package
// shardturn to a client's consumers. The lock of the client's connection guards the state.

// A shardTurn selects the shard that may deliver to one consumer, or to several consumers that a
// transaction has used together. Unrelated consumers do not share a shardTurn, because the unread
// prefetch of one consumer would keep them all at its shard.
type shardTurn struct {
	shardturn.Turn
	conn      *Conn
	consumers []*outLink
	open      []*transaction // open transactions that have acknowledged messages of these consumers
	reviewDue bool
}

// shardState is the state with which a transacted consumer receives from one shard of its queue at
// a time.
type shardState struct {
	turn    *shardTurn // selects the shard that may deliver; nil = all shards deliver at once
	offered bool       // the current shard has been offered all the consumer's credit in this turn
	// inside and outside record whether the consumer's latest acknowledgement was in a transaction.
	// Before the first acknowledgement both are false, and session.transacted decides.
	inside, outside bool
	timed           bool // a timer limits the wait for the first transacted acknowledgement (limitPresumedTurn)
}

// shardWork records which consumers a transaction keeps at their current shard, and counts the
// transaction's acknowledgements.
type shardWork struct {
	turn                  *shardTurn
	acknowledged, settled int
}

// shard returns a name for the part of a queue that the link's broker hosts. It is the id of the
// broker's store if that is known, and so survives a change of leader.
func (bl *brokerLink) shard() string { return cmp.Or(bl.store.ID, string(bl.queueHost)) }

// takesShardTurns reports whether a queue's consumer must receive from one of the queue's brokers
// at a time, because it uses transactions and a transaction can use only one broker. The link must
// have a queueEnd.
func (out *outLink) takesShardTurns() bool {
	qe := out.queueEnd
	if qe.shards.turn != nil || len(qe.links) < 2 {
		return qe.shards.turn != nil
	}
	return !qe.browses && !qe.external && !out.presettles && qe.shards.countsAsTransacted(out.sess)
}

// countsAsTransacted reports whether a consumer in sess is known or presumed to acknowledge in
// transactions.
func (s *shardState) countsAsTransacted(sess *session) bool {
	return s.inside || (sess.transacted && !s.outside)
}

func (out *outLink) ensureShardTurn() *shardTurn {
	qe := out.queueEnd
	if qe.shards.turn == nil {
		first := slices.MaxFunc(qe.links, func(bl, y *brokerLink) int { return cmp.Compare(bl.mostOffered, y.mostOffered) })
		qe.shards.turn = &shardTurn{Turn: shardturn.New(first.shard()), conn: out.conn, consumers: []*outLink{out}}
	}
	return qe.shards.turn
}

func (out *outLink) leaveShardTurn() {
	if qe := out.queueEnd; qe != nil && qe.shards.turn != nil {
		t := qe.shards.turn
		qe.shards.turn, t.consumers = nil, slices.DeleteFunc(t.consumers, func(other *outLink) bool { return other == out })
		t.review(out)
	}
}

// consumeOutsideTransactions lets all shards deliver to a consumer at once, because it uses no
// transactions although its session does.
func (out *outLink) consumeOutsideTransactions() {
	if qe := out.queueEnd; qe != nil {
		out.leaveShardTurn()
		qe.shards = shardState{outside: true}
	}
}

// blocksOnPresumption reports whether a shard is waiting because of a consumer that is only
// presumed to be transacted: its session has a coordinator, but it has not acknowledged in a
// transaction.
func (out *outLink) blocksOnPresumption() bool {
	qe := out.queueEnd
	return qe != nil && !qe.shards.inside && qe.shards.turn != nil && qe.shards.turn.IsAwaited() && qe.shards.turn.pending() > 0
}

// limitPresumedTurn lets all shards deliver to a consumer at once if it keeps a shard waiting and
// has still not acknowledged in a transaction after shardturn.FirstAcknowledgementWait. The
// consumer may want more messages before it accepts any.
func (out *outLink) limitPresumedTurn() {
	state := &out.queueEnd.shards
	if state.timed || !out.blocksOnPresumption() {
		return
	}
	state.timed = true
	expire := func(*lockedConn, *batch) {
		state.timed = false
		if out.blocksOnPresumption() {
			out.consumeOutsideTransactions()
		}
	}
	out.conn.r.postCall(func(co *core) {
		co.after(shardturn.FirstAcknowledgementWait, func() { co.withConnLocked(out.conn, expire) })
	})
}

// hasShardTurn reports whether the link's broker may deliver to its consumer now. It is false while
// a transacted consumer receives from another broker of the same queue.
func (bl *brokerLink) hasShardTurn() bool {
	qe := bl.out.queueEnd
	return qe == nil || qe.shards.turn == nil || qe.shards.turn.BelongsTo(bl.shard())
}

func (bl *brokerLink) awaitShardTurn() {
	t := bl.out.queueEnd.shards.turn
	t.Await(bl.shard())
	t.review()
}

// countInShardTurn counts a delivered message towards the number after which a transacted consumer
// may switch shards. qe may be nil.
func (qe *queueEnd) countInShardTurn() {
	if qe != nil && qe.shards.turn != nil {
		qe.shards.turn.Count()
	}
}

// pending returns the number of queued, unsettled or uncommitted messages that keep the consumers
// from switching to another shard. It is at least the number of their open transactions.
func (t *shardTurn) pending() (n int) {
	for _, out := range t.consumers {
		n += out.queue.len() + int(out.counts.Unsettled)
	}
	for _, open := range t.open {
		n += open.shards.settled
	}
	return max(n, len(t.open))
}

// isChanging reports whether a transacted consumer is about to switch to another broker of its
// queue: that broker is waiting and no message is pending, so the switch happens once the current
// broker has no credit left. t may be nil.
func (t *shardTurn) isChanging() bool { return t != nil && t.IsAwaited() && t.pending() == 0 }

// isUsedUp reports whether the current shard is unavailable, or has used or drained all the credit
// that it was offered.
func (t *shardTurn) isUsedUp() bool {
	available, offered := false, false
	for _, out := range t.consumers {
		for _, bl := range out.queueEnd.links {
			if !bl.hasShardTurn() || bl.paused.Load() {
				continue
			}
			if bl.unusedOffer() > 0 {
				return false
			}
			available, offered = true, offered || out.queueEnd.shards.offered
		}
	}
	return offered || !available
}

func (x *brokerFlow) unusedOffer() uint32 {
	return uint32(max(int32(uint32(x.offer.Load())-x.arrived), 0))
}

// offerInShardTurn publishes the shards' credit limits for a transacted consumer, which receives
// from one shard at a time, and switches shards if that is due. room is the credit to offer. Credit
// beyond a shard's allowance is drained instead of revoked, so that no message is in flight when
// the turn ends.
func (out *outLink) offerInShardTurn(room uint32, drain bool, b *batch) {
	qe, t := out.queueEnd, out.ensureShardTurn()
	for t.isChanging() && t.isUsedUp() {
		t.Advance()
		for _, other := range t.consumers {
			other.queueEnd.shards.offered = false
			other.queueEnd.renew = true
		}
		t.review()
	}
	out.limitPresumedTurn()
	pending := t.pending()
	for _, bl := range qe.links {
		allowance, credit := t.Allowance(bl.shard(), pending), bl.unusedOffer()
		if !bl.in.leadsToDispatch() || out.closed {
			credit = min(credit, room)
		}
		switch {
		case bl.paused.Load():
			credit = 0
		case bl.hasShardTurn() && !qe.shards.offered:
			credit, qe.shards.offered = max(credit, room), room > 0
		case !drain || qe.renew: // a shard that has drained its share gets no more
			credit = max(credit, min(room, allowance))
		}
		bl.publishOffer(bl.arrived+credit, drain || credit > allowance, b)
	}
	qe.renew = false
}

// reviewIfAwaited has the consumers' credit redistributed if another shard waits to deliver. It is
// used after the number of pending messages has fallen. t may be nil.
func (t *shardTurn) reviewIfAwaited() {
	if t != nil && t.IsAwaited() {
		t.review()
	}
}

// review asks the core to recompute the credit that each of a queue's brokers gets for these
// transacted consumers, and for the former consumers in left.
func (t *shardTurn) review(left ...*outLink) {
	if t.reviewDue && len(left) == 0 {
		return
	}
	t.reviewDue = true
	t.conn.r.postCall(func(co *core) {
		co.withConnLocked(t.conn, func(lc *lockedConn, b *batch) {
			t.reviewDue = false
			for _, out := range append(left, t.consumers...) {
				lc.refreshQueueEnd(&out.link, b)
			}
		})
	})
}

// noteAcknowledgement records that a consumer has acknowledged a message in the transaction. If its
// queue has several embedded brokers, the consumer receives only from the current one until the
// transaction has ended.
func (t *transaction) noteAcknowledgement(out *outLink, settled bool) {
	if !out.usesQueue() {
		return
	}
	out.queueEnd.shards.inside = true
	if !out.takesShardTurns() {
		return
	}
	switch turn := out.ensureShardTurn(); t.shards.turn {
	case turn:
	case nil:
		t.NoteShards()
		t.shards.turn = turn
		turn.open = append(turn.open, t)
	default:
		t.shards.turn.absorb(turn)
	}
	t.shards.acknowledged++
	t.shards.settled += oneIf(settled)
}

func (t *shardTurn) absorb(other *shardTurn) {
	for _, out := range other.consumers {
		out.queueEnd.shards.turn = t
	}
	for _, open := range other.open {
		open.shards.turn = t
	}
	t.consumers, t.open = append(t.consumers, other.consumers...), append(t.open, other.open...)
	other.consumers = nil
	other.open = nil
	t.review()
}

// endShardWork lets the consumers of an ended transaction switch to another shard. It detaches
// consumers whose transactions keep failing because they span several brokers. It runs in the core,
// and locks the client's connection.
func (t *transaction) endShardWork(committed bool) {
	var hopeless []*outLink
	t.coordinator.conn.lock()
	if turn := t.shards.turn; turn != nil {
		turn.open = slices.DeleteFunc(turn.open, func(open *transaction) bool { return open == t })
		if committed {
			turn.NoteCommit(t.shards.acknowledged)
		} else if t.IsSplitByShards() {
			turn.NoteSplit()
		}
		if turn.IsHopeless() && t.IsSplitByShards() {
			hopeless = slices.Clone(turn.consumers)
		}
		turn.reviewIfAwaited()
	}
	t.coordinator.conn.unlock()
	for _, out := range hopeless {
		out.binding.fail(&amqp.Error{Condition: amqp.ErrCondNotAllowed, Description: "the consumer of a sharded queue cannot commit: " +
			t.Failure().Description + ". Give its other queues a shard at each of those brokers, and acknowledge before sending"})
	}
}
