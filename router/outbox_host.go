package router

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/directory"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/external"
	"qdrouter/router/internal/outbox"
	"qdrouter/router/internal/txn"
)

// This file connects package outbox to the core. queue_keep.go has the part on the forwarding path.

// outboxHost implements outbox.Host for the buffer that retains one sender's messages until their
// queue has settled them.
type outboxHost struct{ b *queueBinding }

func (qb *queueBinding) newOutbox() *outbox.Buffer {
	lc, in := qb.client.conn.lock(), qb.client.in
	defer lc.unlock()
	session := &outbox.Session{} // an exchange's copies must not close the window of a session that many senders share
	if lc.servesClients() {
		session = &in.sess.resumption().outboxes
	}
	return lc.outboxes.NewBuffer(&lc.account, outboxHost{qb}, outbox.Sender{
		Queue: qb.name, User: lc.quotaUser(), Session: session, Anonymous: qb.Kind == bindstate.Anonymous, IsBroker: in.isFromBroker(),
	})
}

func (h outboxHost) Wake()          { h.Later(h.b.resend) }
func (h outboxHost) Later(f func()) { h.b.core.postCall(func(*core) { f() }) }
func (h outboxHost) Repay()         { h.b.client.in.credit.Remove(1) }
func (h outboxHost) NoteScarcity()  { h.b.client.in.lastQueuedOn.Store(&h.b.client.conn.account) }

func (h outboxHost) IsQueueMoving() bool {
	qe := h.b.client.queueEnd
	if route := h.b.anonymous; route != nil {
		qe = &route.queueEnd
	}
	return qe != nil && qe.isMoving(h.b.client.conn.r.now())
}

func (h outboxHost) WarnOfSplit(to queuelink.Host) {
	h.b.core.warnOfIrregularity("[C%d][L%d] A transaction at %v has sent a message there whose group belongs to another shard of %q, "+
		"so the group may be out of order: use a transaction for each group", h.b.client.conn.opts.ID, h.b.client.id, to, h.b.name)
}

// Retired implements outbox.Link.
func (bl *brokerLink) Retired() bool { return bl.retired }

// Ended implements outbox.Link.
func (bl *brokerLink) Ended() bool { return bl.ended }

// Loss implements outbox.Link. It describes what is known about the messages that were unsettled
// when the link to the broker was lost, so that they can be resent or settled.
func (bl *brokerLink) Loss() outbox.Loss {
	qb := bl.binding
	if bl.private {
		return outbox.Loss{Host: bl.queueHost, Final: true, Repeat: !bl.rejectsInDoubt, Cause: bl.failure, Refusal: external.RefusalIn(bl.failure)}
	}
	loss := outbox.Loss{Host: bl.queueHost, OtherShards: bl.isAnotherShard()}
	if q := bl.inquiry; q != nil && q.answer != nil {
		loss.Answer, loss.Reused = &q.answer.Enqueued, q.answer.IsOfOtherMessages(bl.sentStamp)
	}
	loss.Final = loss.Answer != nil || (loss.OtherShards && !qb.awaitsHost())
	loss.ViaDispatch = bl.store.ID == "" || (loss.Final && qb.hasLinkViaDispatch())
	if bl.failure != nil && bl.failure.Condition == amqp.ErrCondResourceDeleted && queuelink.IsTemporary(qb.name) {
		loss.Deleted = bl.failure
	}
	return loss
}

// resendBuffer sends or settles the messages that the router retains for a sender to a queue, by
// calling [outbox.Buffer.Resend] with the links to brokers that are up. empty reports whether no
// message is retained any more.
func (qb *queueBinding) resendBuffer() (result outbox.Result, empty bool) {
	qb.core.withConnLocked(qb.client.conn, func(lc *lockedConn, work *batch) {
		sink := &outboxSink{c: lc, b: qb, work: work}
		sink.shards.links = slices.DeleteFunc(slices.Clone(qb.links), func(bl *brokerLink) bool { return !bl.up || bl.outClosed.Load() })
		qb.kept.SetOutage(len(sink.shards.links) == 0 && qb.attempts.HadOutage())
		result = qb.kept.Resend(len(sink.shards.links) > 0, work.now, sink)
		empty = qb.kept.Len() == 0
		if result.Credit > 0 {
			lc.returnCredit(qb.client.in, result.Credit)
		}
		in := qb.client.in
		hasDropsToReport := result.Drops.Detach != nil && lc.servesClients() && !in.closed
		if hasDropsToReport && (qb.kept.Refusal() == nil || qb.External) {
			in.amqp.BeginDetach(result.Drops.Detach)
		}
		for range result.NoMemory {
			lc.r.countMemoryRefusal()
		}
		for _, bl := range qb.links {
			bl.inBatch = 0
		}
		if !qb.kept.IsHolding() && qb.client.usesQueue() {
			lc.updateCredit(qb.client.in)
		}
	})
	return result, empty
}

// outboxSink sends a sender's retained messages to their queue's brokers, or settles them, for one
// call of [outbox.Buffer.Resend]. It implements outbox.Sink.
type outboxSink struct {
	c      *lockedConn // the client's connection
	b      *queueBinding
	work   *batch
	shards queueEnd
}

func (s *outboxSink) LinkTo(host queuelink.Host) outbox.Link {
	if bl := s.shards.linkTo(host); bl != nil {
		return bl
	}
	return nil
}

func (s *outboxSink) Choose(preferred queuelink.Host) outbox.Link {
	return s.shards.cheaperThan(s.shards.chooseLink(preferred))
}

func (s *outboxSink) Takes(via outbox.Link, t *txn.Transaction, grouped bool) bool {
	return via.(*brokerLink).takes(t, grouped, false)
}

func (s *outboxSink) Enlist(t *txn.Transaction, via outbox.Link) bool {
	return s.c.addAwaitedWork(t, via.(*brokerLink), s.work)
}

func (s *outboxSink) Send(k *outbox.Message, t outbox.Transfer) {
	bl := t.Link.(*brokerLink)
	d, _ := k.Delivery().(*delivery)
	if k.IsOwned() && !t.Stays {
		takeDelivery(k)
		d = nil
	}
	bl.routed++
	bl.inBatch++
	bl.out.load.Add(1)
	if k.Via() == nil {
		bl.countDelivery(k.IsCopy(), s.work)
	}
	o := s.work.addTransfer(bl.out.conn)
	o.out = bl.out
	o.via = bl
	o.format = t.Format
	o.state = t.State
	o.arrivedAt = s.work.second
	o.from = bl.in.sess
	o.parts[0], o.owned, o.fromOutbox, o.settled = t.Content, true, true, d == nil
	if d == nil {
		if bl.in.anonymous {
			o.creditTo = creditHold{in: bl.in}
		}
		return
	}
	o.copy = &d.single[0]
	o.copy.d = d
	o.copy.out = bl.out
	if t.Stays {
		o.tag = bl.number(k, s.work)
	} else {
		o.copy.state = t.Txn.Accepted() // reportLoss needs this state if the broker link ends
		d.takeKept()
	}
}

func (s *outboxSink) Settle(k *outbox.Message, outcome amqp.Raw) {
	d := takeDelivery(k)
	code, _ := amqp.StateCode(outcome)
	if k.IsOwned() && (d == nil || d.in.sess.queueCopies == nil) {
		s.work.returnOwnedCredit(s.b.client.in, code)
		return
	}
	s.work.addInDisposition(d, outcome, true, false)
	if code != amqp.CodeAccepted && s.b.entry != nil {
		addOutcomes(&s.b.entry.Outcomes, code, 1)
	}
}

// useShards tells the buffer of a sender's messages which brokers now share its queue q, so that
// each message group is sent to its own shard.
func (qb *queueBinding) useShards(q *directory.Name) {
	if qb.kept != nil {
		shards := qb.core.catalog.Lists().Shards(q)
		defer qb.client.conn.lock().unlock()
		qb.kept.UseShards(shards)
	}
}

func (qb *queueBinding) isHoldingMessages() bool {
	defer qb.client.conn.lock().unlock()
	return qb.kept.HasWaiting()
}

// setRefusal sets the error with which a sender's messages are refused instead of waiting for their
// queue. nil lets them wait again.
func (qb *queueBinding) setRefusal(why *amqp.Error) {
	if qb.kept == nil || qb.kept.Refusal() == why {
		return
	}
	qb.client.conn.lock()
	qb.kept.Refuse(why)
	qb.client.conn.unlock()
	qb.resend()
}

func (qb *queueBinding) closeOutbox() {
	defer qb.client.conn.lock().unlock()
	qb.core.noteLost(qb.kept.Owned())
	qb.kept.Close()
}

// startFlushing lets the router continue to send a sender's retained messages to their queue after
// the sender's link has ended. It reports whether there are messages that can still be sent.
func (qb *queueBinding) startFlushing() bool {
	if !qb.mayFlush() || !qb.usesBrokerLinks() {
		return false
	}
	defer qb.client.conn.lock().unlock()
	return qb.kept.Outlast()
}

func (qb *queueBinding) ownsMessages() bool {
	defer qb.client.conn.lock().unlock()
	return qb.kept.Owned() > 0
}

// wasLost reports whether a client's sender has ended other than by an orderly close.
func (qb *queueBinding) wasLost() bool {
	defer qb.client.conn.lock().unlock()
	return qb.client.conn.servesClients() && !qb.client.in.leftInOrder()
}
