package broker

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/internal/payload"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// transactionOf returns the open transaction that a delivery state names. Both results are nil when
// the state is not transactional. A transaction that a router has declared starts here with its
// first piece of work.
func (c *conn) transactionOf(k *core, state amqp.Raw) (*txn, *amqp.Error) {
	if code, _ := amqp.StateCode(state); code != amqp.CodeTransactionalState {
		return nil, nil
	}
	id, _ := queuelink.ParseState(state)
	if t := c.openTransaction(k, id); t != nil {
		return t, nil
	}
	return nil, unknownTxn(id)
}

// openTransaction returns the open transaction with an id, and starts it if it is a new one that a
// router has declared. It returns nil if the transaction is unknown or is being discharged.
func (c *conn) openTransaction(k *core, id string) *txn {
	t := c.txns[id]
	if t == nil && c.uplink {
		t = k.clients.transaction(k, id)
	}
	if t == nil || t.discharging {
		return nil
	}
	return t
}

// bypassesTransaction reports whether a message for n, whose transaction is unknown here, is
// enqueued outside that transaction. That is so for a reply to a temporary node in the transaction
// of an external coordinator (QUEUE 8.5).
func (l *inLink) bypassesTransaction(n *node, state amqp.Raw) bool {
	id, _ := queuelink.ParseState(state)
	_, ofRouter := queuelink.ClientOf(id)
	_, _, temporary := queuelink.ParseTemporaryName(n.q.Definition.Name)
	return temporary && !ofRouter && l.s.c.uplink
}

func unknownTxn(id string) *amqp.Error {
	return &amqp.Error{Condition: queuelink.UnknownID, Description: fmt.Sprintf("there is no transaction with the id 0x%x on this connection", id)}
}

// Discarded fails the transaction of a message that was sent on a link which the broker had
// detached.
func (e frameHandler) Discarded(state amqp.Raw) {
	k := e.core()
	if t, _ := e.transactionOf(k, state); t != nil {
		t.fail(k, &amqp.Error{Description: "a message was sent on a link that the broker had detached"})
		t.tryCommit(k, e.yielder())
	}
}

// sendInTxn adds a message for n to a transaction, and accepts it provisionally. If t has already
// failed, the message is accepted but dropped. If own is set, it may keep and modify payload. The
// caller must increment t.work and, if an error is returned, refuse the delivery and fail t.
func (l *inLink) sendInTxn(k *core, n *node, id amqp.Serial, settled bool, t *txn, payload []byte, own bool) *amqp.Error {
	k.quotas.AssignUser(t.payer, l.ownAccount.User())
	n.budget.NoteSize(uint32(len(payload)))
	if t.failure == nil { // otherwise the message has no effect, and the commit says why
		if err := t.addMessage(k, n, l, payload, own); err != nil {
			return err
		}
	} else {
		n.history().rolledBack++
	}
	l.acceptInTxn(k, n, id, settled, t.id)
	return nil
}

func (l *inLink) acceptInTxn(k *core, n *node, id amqp.Serial, settled bool, txnID string) {
	a := pendingAccept{l: l, n: n, first: id, last: id}
	if !settled {
		a.state = queuelink.State(txnID, amqp.StateAccepted)
	}
	a.sendOrWithhold(k)
}

// dropIfRolledBack accepts and drops a message of a router's transaction that has rolled back, and
// reports whether it does. The rollback may have taken a shorter path.
func (l *inLink) dropIfRolledBack(k *core, n *node, id amqp.Serial, settled bool, state amqp.Raw) bool {
	txnID, _ := queuelink.ParseState(state)
	if !l.s.c.uplink || !k.clients.wasAborted(txnID) {
		return false
	}
	n.history().rolledBack++
	l.acceptInTxn(k, n, id, settled, txnID)
	return true
}

// addMessage checks a message against the limits, and keeps it for the commit. If own is set, it
// may keep and modify encoded.
func (t *txn) addMessage(k *core, n *node, from *inLink, encoded []byte, own bool) *amqp.Error {
	var m queue.Message
	if err := payload.Parse(&m, encoded, own, k.now, n.q.Definition.DuplicateWindow > 0); err != nil {
		return asRefusal(err)
	}
	if e := k.errDelay(&m); e != nil {
		return e
	}
	m.Format = from.format
	n.limitSentTTL(k, &m)
	if _, e := n.prepareMessage(k, &m); e != nil {
		return e
	}
	if e := k.errStorage(n, &m, false); e != nil {
		return e
	}
	if n.q.Room() == 0 && !from.mayWait(n) { // otherwise there may be space by the commit
		return errFull(n, queue.FullCount)
	}
	if e := n.uncommitted.check(n, t.payer.User(), m.Size); e != nil {
		return e
	}
	if e := n.admitMessage(k, &m); e != nil {
		return e
	}
	if e := k.checkMemory(t.payer, int64(m.Size)+txnOverhead); e != nil {
		return e
	}
	n.uncommitted.add(t.payer.User(), int64(m.Size))
	t.charge(k, int64(m.Size)+txnOverhead)
	t.messages = append(t.messages, &txnMessage{n: n, m: m, from: from})
	s := t.useQueue(n, m.Durable)
	s.countUncommitted(k, n, from)
	s.count++
	s.size = s.size + int64(m.Size)
	s.longest = max(s.longest, m.Size)
	return nil
}

// check returns why a user's transaction cannot send a message of that size to the queue, or nil.
// Only the user's own uncommitted messages count against maxSize, so a transaction that never ends
// takes no space from other users.
func (u *uncommittedBytes) check(n *node, user string, size uint32) *amqp.Error {
	d, uncommitted := n.q.Definition, (*u)[user]
	if d.MaxSize == 0 || d.Ring {
		return nil
	}
	total := uncommitted + int64(size)
	if !n.q.KeepsLastValues() { // in a last-value queue, the new messages may replace all existing ones
		total += n.q.Stats().Size
	}
	if total <= d.MaxSize {
		return nil
	}
	if uncommitted == 0 {
		return errFull(n, queue.FullSize)
	}
	return errLimit(n, "maxsize", fmt.Sprintf("the queue %q is full (maxSize: %d bytes), counting the user's %d uncommitted bytes; commit more often", d.Name, d.MaxSize, uncommitted))
}

// uncommittedBytes has the bytes that open transactions have sent to a queue, by user.
type uncommittedBytes map[string]int64

func (u *uncommittedBytes) add(user string, size int64) {
	if *u == nil {
		*u = uncommittedBytes{}
	}
	(*u)[user] += size
	if (*u)[user] == 0 {
		delete(*u, user)
	}
}

// ackInTxn adds the outcomes in a transactional disposition to their transaction. If a direct
// client names an unknown transaction, its link is detached, unless the delivery was acknowledged
// in a transaction before. If the transaction cannot take an outcome, a settled delivery is
// requeued as failed and an unsettled one stays with the consumer.
func (s *session) ackInTxn(k *core, y yielder, p *amqp.Disposition) {
	name, outcome := queuelink.ParseState(p.State)
	_, ofRouter := queuelink.ClientOf(name)
	last := amqp.Serial(p.Last.Or(p.First))
	state := p.State.Clone()
	var t, paid *txn // paid is charged for state, which all the deliveries share
	found := 0
	for next, more := amqp.Serial(p.First), true; more; {
		k.work++
		y.yieldIfDue()
		id, d, ok := s.unsettled.Next(next, last)
		if !ok {
			break
		}
		next, more = id+1, id != last
		found++
		if d.txn != nil && d.txn.inTurns {
			s.leaveToCommit(id, d, p.Settled, nil)
			if other := s.c.openTransaction(k, name); other != nil && other != d.txn {
				other.fail(k, &amqp.Error{Description: queuelink.OwnedByCommit})
			}
			continue
		}
		if t == nil || t.discharging {
			t = s.c.openTransaction(k, name)
		}
		expected := (ofRouter && s.c.uplink) || d.stage != clientrule.Held || d.txn != nil // in these cases, an unknown transaction is not an error of the peer
		switch {
		case t != nil && t.addAck(k, txnAck{d, deliveryKey{s, id}, state, outcome, p.Settled}, t == paid):
			paid = t
		case t == nil && !expected: // only a detach can tell the peer (part 4 §4.4.4.2)
			d.l.detachWithError(k, unknownTxn(name))
			return
		case !p.Settled: // the transaction has rolled back, or will
			d.stage = clientrule.AfterRollback(k.clients.wasInterrupted(name))
			s.unsettled.Put(id, d)
		default:
			s.unsettled.Take(id)
			d.l.unsettled--
			d.leaveTxn(deliveryKey{s, id})
			d.rollBack(k, k.clients.wasInterrupted(name))
		}
	}
	// Fail the transaction if it acknowledges a delivery whose link has ended. A router's
	// transaction needs no such check, because the acknowledgement is missing from its count of
	// work.
	if own := s.c.txns[name]; own != nil && s.abandoned.Hit(amqp.Serial(p.First), last, found, state) {
		own.fail(k, &amqp.Error{Description: queuelink.AbandonedReason})
	}
	if t != nil {
		t.tryCommit(k, y)
	}
}

// addAck records the outcome of one delivery, in place of any earlier one, and counts the work. A
// nil outcome means the link's default. A settled delivery is also removed from the session's
// unsettled deliveries. If there is no memory for the outcome, it fails the transaction and reports
// false. shared means that the transaction is already charged for a.state.
func (t *txn) addAck(k *core, a txnAck, shared bool) bool {
	if a.txn != t || queuelink.IsWork(t.acks[a.at].state, a.state) {
		t.work++
	}
	var size int64
	if a.txn != t {
		size = txnOverhead
	}
	if !shared && len(a.state) > txnOverhead/4 {
		size += int64(len(a.state))
	}
	if size > 0 {
		k.quotas.AssignUser(t.payer, a.l.linkAccount.User())
		if e := k.checkMemory(t.payer, size); e != nil {
			t.fail(k, e)
			return false
		}
		t.charge(k, size)
	}
	if a.txn != t {
		if a.l.mustSettle() { // the acknowledgement may let the paused consumer continue
			a.l.n.schedule(k)
		}
		a.leaveTxn(a.at)
		a.l.acks.enlist(1)
	}
	t.useQueue(a.l.n, a.durable)
	a.txn = t
	if a.outcome == nil {
		a.outcome = a.l.defaultOutcome
	}
	t.acks[a.at] = a
	if a.settled {
		a.at.s.unsettled.Take(a.at.id)
		a.l.unsettled--
	} else {
		a.at.s.unsettled.Put(a.at.id, a.delivery)
	}
	return true
}

// stateInTxn returns the state that the delivery has in its transaction, or nil.
func (d *delivery) stateInTxn(at deliveryKey) amqp.Raw {
	if d.txn == nil {
		return nil
	}
	return d.txn.acks[at].state
}

// leaveTxn removes the delivery's outcome from its transaction, if it has one. It does not clear
// d.txn.
func (d *delivery) leaveTxn(at deliveryKey) {
	if d.txn == nil {
		return
	}
	if _, ok := d.txn.acks[at]; ok { // otherwise a discharge has taken it
		delete(d.txn.acks, at)
		d.l.acks.enlist(-1)
	}
}
