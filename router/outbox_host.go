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

// outboxHost implements outbox.Host.
type outboxHost struct{ b *queueBinding }

func (b *queueBinding) newOutbox() *outbox.Buffer {
	c, in := b.client.conn.lock(), b.client.in
	defer c.unlock()
	session := &outbox.Session{} // an exchange's copies must not close the window of a session that many senders share
	if c.servesClients() {
		session = &in.sess.resumption().outboxes
	}
	return c.outboxes.NewBuffer(&c.account, outboxHost{b}, outbox.Sender{
		Queue: b.name, Session: session, Anonymous: b.Kind == bindstate.Anonymous, IsBroker: in.isFromBroker(),
	})
}

func (h outboxHost) Wake()          { h.Later(h.b.resend) }
func (h outboxHost) Later(f func()) { h.b.r.postCall(func(*core) { f() }) }
func (h outboxHost) Repay()         { h.b.client.in.credit.Remove(1) }
func (h outboxHost) NoteScarcity()  { h.b.client.in.lastQueuedOn.Store(&h.b.client.conn.account) }

func (h outboxHost) WarnOfSplit(to queuelink.Host) {
	h.b.r.warnOfIrregularity("[C%d][L%d] A transaction at %v has sent a message there whose group belongs to another shard of %q, "+
		"so the group may be out of order: use a transaction for each group", h.b.client.conn.o.ID, h.b.client.id, to, h.b.name)
}

// Retired implements outbox.Link.
func (x *brokerLink) Retired() bool { return x.retired }

// Ended implements outbox.Link.
func (x *brokerLink) Ended() bool { return x.ended }

// Loss implements outbox.Link.
func (x *brokerLink) Loss() outbox.Loss {
	b := x.binding
	if x.private {
		return outbox.Loss{Host: x.host, Final: true, Repeat: !x.rejectsInDoubt, Cause: x.failure, Refusal: external.RefusalIn(x.failure)}
	}
	loss := outbox.Loss{Host: x.host, OtherShards: x.isAnotherShard()}
	if x.inquiry != nil {
		loss.Answer = x.inquiry.answer
	}
	loss.Final = loss.Answer != nil || (loss.OtherShards && !b.awaitsHost())
	loss.Older = x.store.ID == "" || (loss.Final && b.hasOlderLink())
	if x.failure != nil && x.failure.Condition == amqp.ErrCondResourceDeleted && queuelink.IsTemporary(b.name) {
		loss.Deleted = x.failure
	}
	return loss
}

// resendBuffer calls [outbox.Buffer.Resend] with the links that are up, and also reports whether no message is left.
func (b *queueBinding) resendBuffer() (result outbox.Result, empty bool) {
	b.r.withConnLocked(b.client.conn, func(c *lockedConn, work *batch) {
		sink := &outboxSink{c: c, b: b, work: work}
		sink.shards.links = slices.DeleteFunc(slices.Clone(b.links), func(x *brokerLink) bool { return !x.up || x.outClosed.Load() })
		b.kept.SetOutage(len(sink.shards.links) == 0 && b.attempts.HadOutage())
		result = b.kept.Resend(len(sink.shards.links) > 0, work.now, sink)
		empty = b.kept.Len() == 0
		if result.Credit > 0 {
			c.returnCredit(b.client.in, result.Credit)
		}
		if in := b.client.in; result.Drops.Detach != nil && c.servesClients() && !in.closed && (b.kept.Refusal() == nil || b.External) {
			in.l.BeginDetach(result.Drops.Detach)
		}
		for range result.NoMemory {
			c.r.countMemoryRefusal()
		}
		for _, x := range b.links {
			x.inBatch = 0
		}
		if !b.kept.IsHolding() && b.client.direct != nil {
			c.updateCredit(b.client.in)
		}
	})
	return result, empty
}

// outboxSink implements outbox.Sink.
type outboxSink struct {
	c      *lockedConn // the client's
	b      *queueBinding
	work   *batch
	shards directEnd
}

func (s *outboxSink) LinkTo(host queuelink.Host) outbox.Link {
	if x := s.shards.linkTo(host); x != nil {
		return x
	}
	return nil
}

func (s *outboxSink) Choose(preferred queuelink.Host) outbox.Link {
	return s.shards.cheaperThan(s.shards.chooseLink(preferred))
}

func (s *outboxSink) Takes(via outbox.Link, t *txn.Transaction, grouped bool) bool {
	return via.(*brokerLink).takes(t, grouped)
}

func (s *outboxSink) Enlist(t *txn.Transaction, via outbox.Link) bool {
	return s.c.addAwaitedWork(t, via.(*brokerLink), s.work)
}

func (s *outboxSink) Send(k *outbox.Message, t outbox.Transfer) {
	x := t.Link.(*brokerLink)
	d, _ := k.Delivery().(*delivery)
	if k.IsOwned() && !t.Stays {
		takeDelivery(k)
		d = nil
	}
	x.routed++
	x.inBatch++
	x.out.load.Add(1)
	if k.Via() == nil {
		x.countDelivery(s.work)
	}
	o := s.work.addTransfer(x.out.conn)
	o.out, o.via, o.format, o.state, o.arrivedAt = x.out, x, t.Format, t.State, s.work.second
	o.from = x.in.sess
	o.parts[0], o.owned, o.fromOutbox, o.settled = t.Content, true, true, d == nil
	if d == nil {
		if x.in.anonymous {
			o.creditTo = x.in
		}
		return
	}
	o.copy = &d.single[0]
	o.copy.d, o.copy.out = d, x.out
	if t.Stays {
		o.tag = x.number(k, s.work)
	} else {
		o.copy.state = t.Txn.Accepted() // see reportLoss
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

// useShards tells a sender's buffer the shards of q, which serves its name.
func (b *queueBinding) useShards(q *directory.Name) {
	if b.kept != nil {
		shards := b.r.catalog.Lists().Shards(q)
		defer b.client.conn.lock().unlock()
		b.kept.UseShards(shards)
	}
}

func (b *queueBinding) isHoldingMessages() bool {
	defer b.client.conn.lock().unlock()
	return b.kept.HasWaiting()
}

// setRefusal says why the messages of a sender cannot wait for its queue, or with nil that they can.
func (b *queueBinding) setRefusal(why *amqp.Error) {
	if b.kept == nil || b.kept.Refusal() == why {
		return
	}
	b.client.conn.lock()
	b.kept.Refuse(why)
	b.client.conn.unlock()
	b.resend()
}

func (b *queueBinding) closeOutbox() {
	defer b.client.conn.lock().unlock()
	b.kept.Close()
}

// startFlushing reports whether a sender whose link has ended has left messages that can still be sent.
func (b *queueBinding) startFlushing() bool {
	if !b.mayFlush() || !b.usesBrokerLinks() {
		return false
	}
	defer b.client.conn.lock().unlock()
	return b.kept.Outlast()
}

func (b *queueBinding) ownsMessages() bool {
	defer b.client.conn.lock().unlock()
	return b.kept.Owned() > 0
}

// wasLost reports whether a client's sender has ended other than by an orderly close.
func (b *queueBinding) wasLost() bool {
	defer b.client.conn.lock().unlock()
	return b.client.conn.servesClients() && !b.client.in.leftInOrder()
}
