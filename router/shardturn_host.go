package router

import (
	"cmp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/router/internal/shardturn"
)

// This file connects package shardturn to a client's consumers. The lock of their connection guards it.

// A shardTurn is that of one consumer, or of those that a transaction has used together. Others do not share it, because the unread
// prefetch of one would keep them all at its shard.
type shardTurn struct {
	shardturn.Turn
	conn      *Conn
	consumers []*outLink
	open      []*transaction // with acknowledgements of theirs
	reviewDue bool
}

// shardState is a consumer's part.
type shardState struct {
	turn    *shardTurn // nil = all shards deliver at once
	offered bool       // the shard has had all the consumer's credit in this turn
	// Whether its latest acknowledgement was inside or outside a transaction. Before the first, its session decides.
	inside, outside bool
	timed           bool // see limitPresumedTurn
}

// shardWork is a transaction's part.
type shardWork struct {
	turn                  *shardTurn
	acknowledged, settled int
}

// shard identifies the link's broker, also after a change of leader.
func (x *brokerLink) shard() string { return cmp.Or(x.store.ID, string(x.host)) }

// takesTurns reports whether a link with a directEnd is a transacted consumer of several shards.
func (out *outLink) takesTurns() bool {
	d := out.direct
	if d.shards.turn != nil || len(d.links) < 2 {
		return d.shards.turn != nil
	}
	return !d.browses && !d.external && !out.presettles && (d.shards.inside || (out.sess.transacted && !d.shards.outside))
}

func (out *outLink) ensureTurn() *shardTurn {
	d := out.direct
	if d.shards.turn == nil {
		first := slices.MaxFunc(d.links, func(x, y *brokerLink) int { return cmp.Compare(x.mostOffered, y.mostOffered) })
		d.shards.turn = &shardTurn{Turn: shardturn.New(first.shard()), conn: out.conn, consumers: []*outLink{out}}
	}
	return d.shards.turn
}

func (out *outLink) leaveTurn() {
	if d := out.direct; d != nil && d.shards.turn != nil {
		t := d.shards.turn
		d.shards.turn, t.consumers = nil, slices.DeleteFunc(t.consumers, func(other *outLink) bool { return other == out })
		t.review(out)
	}
}

// consumeOutsideTransactions exempts a consumer that only shares its session with transactions.
func (out *outLink) consumeOutsideTransactions() {
	if d := out.direct; d != nil {
		out.leaveTurn()
		d.shards = shardState{outside: true}
	}
}

// blocksOnPresumption reports whether a shard waits for a consumer that takes turns only because of its session.
func (out *outLink) blocksOnPresumption() bool {
	d := out.direct
	return d != nil && !d.shards.inside && d.shards.turn != nil && d.shards.turn.IsAwaited() && d.shards.turn.pending() > 0
}

// limitPresumedTurn exempts such a consumer after a while, because it may want more messages before it accepts any.
func (out *outLink) limitPresumedTurn() {
	state := &out.direct.shards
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
	out.conn.r.postCall(func(r *core) {
		r.after(shardturn.FirstAcknowledgementWait, func() { r.withConnLocked(out.conn, expire) })
	})
}

// hasTurn reports whether the link's messages may go to its consumer.
func (x *brokerLink) hasTurn() bool {
	d := x.out.direct
	return d == nil || d.shards.turn == nil || d.shards.turn.BelongsTo(x.shard())
}

func (x *brokerLink) awaitTurn() {
	t := x.out.direct.shards.turn
	t.Await(x.shard())
	t.review()
}

// countInTurn counts a message for the consumer. d may be nil.
func (d *directEnd) countInTurn() {
	if d != nil && d.shards.turn != nil {
		d.shards.turn.Count()
	}
}

// pending returns the number of messages that keep the turn at its shard.
func (t *shardTurn) pending() (n int) {
	for _, out := range t.consumers {
		n += out.queue.len() + int(out.counts.Unsettled)
	}
	for _, open := range t.open {
		n += open.shards.settled
	}
	return max(n, len(t.open))
}

// isChanging reports whether the turn waits only for its shard. t may be nil.
func (t *shardTurn) isChanging() bool { return t != nil && t.IsAwaited() && t.pending() == 0 }

// isUsedUp reports whether the shard is unavailable, or has had credit and has none left.
func (t *shardTurn) isUsedUp() bool {
	available, offered := false, false
	for _, out := range t.consumers {
		for _, x := range out.direct.links {
			if !x.hasTurn() || x.paused.Load() {
				continue
			}
			if x.unusedOffer() > 0 {
				return false
			}
			available, offered = true, offered || out.direct.shards.offered
		}
	}
	return offered || !available
}

func (x *brokerFlow) unusedOffer() uint32 {
	return uint32(max(int32(uint32(x.offer.Load())-x.arrived), 0))
}

// offerInTurn is the rest of offerCredit for a consumer that takes turns. Credit beyond a shard's allowance is drained instead of
// revoked, so that no message is in flight when the turn ends.
func (out *outLink) offerInTurn(room uint32, drain bool, b *batch) {
	d, t := out.direct, out.ensureTurn()
	for t.isChanging() && t.isUsedUp() {
		t.Advance()
		for _, other := range t.consumers {
			other.direct.shards.offered, other.direct.renew = false, true
		}
		t.review()
	}
	out.limitPresumedTurn()
	pending := t.pending()
	for _, x := range d.links {
		allowance, credit := t.Allowance(x.shard(), pending), x.unusedOffer()
		if !x.in.leadsToDispatch() || out.closed {
			credit = min(credit, room)
		}
		switch {
		case x.paused.Load():
			credit = 0
		case x.hasTurn() && !d.shards.offered:
			credit, d.shards.offered = max(credit, room), room > 0
		case !drain || d.renew: // a shard that has drained its share gets no more
			credit = max(credit, min(room, allowance))
		}
		x.publishOffer(x.arrived+credit, drain || credit > allowance, b)
	}
	d.renew = false
}

// reviewIfAwaited is review after fewer messages have become pending. t may be nil.
func (t *shardTurn) reviewIfAwaited() {
	if t != nil && t.IsAwaited() {
		t.review()
	}
}

// review has the core update the offers of the turn's consumers, and of those that have left it.
func (t *shardTurn) review(left ...*outLink) {
	if t.reviewDue && len(left) == 0 {
		return
	}
	t.reviewDue = true
	t.conn.r.postCall(func(r *core) {
		r.withConnLocked(t.conn, func(c *lockedConn, b *batch) {
			t.reviewDue = false
			for _, out := range append(left, t.consumers...) {
				c.refreshDirect(&out.link, b)
			}
		})
	})
}

// noteAcknowledgement keeps a consumer at its shard until the transaction has ended.
func (t *transaction) noteAcknowledgement(out *outLink, settled bool) {
	if out.direct == nil {
		return
	}
	out.direct.shards.inside = true
	if !out.takesTurns() {
		return
	}
	switch turn := out.ensureTurn(); t.shards.turn {
	case turn:
	case nil:
		t.NoteShards()
		t.shards.turn, turn.open = turn, append(turn.open, t)
	default:
		t.shards.turn.absorb(turn)
	}
	t.shards.acknowledged++
	t.shards.settled += oneIf(settled)
}

func (t *shardTurn) absorb(other *shardTurn) {
	for _, out := range other.consumers {
		out.direct.shards.turn = t
	}
	for _, open := range other.open {
		open.shards.turn = t
	}
	t.consumers, t.open = append(t.consumers, other.consumers...), append(t.open, other.open...)
	other.consumers, other.open = nil, nil
	t.review()
}

// endShardWork ends what noteAcknowledgement has started, and detaches consumers that cannot commit. It runs in the core, and takes the lock.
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
