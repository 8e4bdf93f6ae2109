package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/external"
)

// Artemis ties a transaction to its connection, which all clients of the router share. This file keeps one client's transaction from
// closing that connection, and from outliving the client (SEC 12.8, 12.9).

func (c *lockedConn) newHeldAcks() *external.HeldAcks[sendID] {
	return external.NewHeldAcks(func(d sendID, state amqp.Raw, settled bool) {
		if !d.sess.s.Ended() {
			c.dispose(d.sess, amqp.RoleReceiver, d.id, d.id, settled, state)
		}
	})
}

// disposeReceived is dispose for deliveries that the peer has sent. The router confirms an acknowledgement that it holds, as the broker would.
func (c *lockedConn) disposeReceived(s *session, first, last amqp.Serial, settled bool, state amqp.Raw, b *batch) {
	if c.heldAcks == nil || (settled && c.heldAcks.IsEmpty()) {
		c.dispose(s, amqp.RoleReceiver, first, last, settled, state)
		return
	}
	txn := c.boundary.AcceptsIn(state)
	for id := first; id != last+1; id++ {
		held := c.heldAcks.Dispose(sendID{s, id}, state, settled, txn)
		if d := s.in.Get(id); held && d != nil && !d.arriving {
			d.senderUpdated = true
			b.forwardSenderDisposition(d, state, false)
		}
	}
}

// prepareCommand is called just before a message is written to a coordinator. If the message is a
// commit or rollback, the connection stops accepting work for that transaction.
func (c *lockedConn) prepareCommand(message []byte, b *batch) {
	if c.boundary == nil {
		return
	}
	request := queuelink.RequestIn(message)
	if request == nil || request.Declare {
		return
	}
	switch {
	case c.heldAcks == nil:
	case request.Fail:
		c.heldAcks.Rollback(request.ID)
	default:
		c.commitHeldAcks(request.ID, b)
	}
	c.boundary.NoteDischarge(request.ID)
}

// commitHeldAcks writes the held acknowledgements of a transaction. The broker does not answer a
// settled acknowledgement, so the router settles the consumers' deliveries in its place.
func (c *lockedConn) commitHeldAcks(txn string, b *batch) {
	settled := c.heldAcks.Commit(txn)
	if len(settled) == 0 {
		return
	}
	c.eng.Prepare() // the acknowledgements of other sessions must precede the commit
	state := queuelink.State(txn, amqp.StateAccepted)
	for _, ack := range settled {
		if d := ack.sess.in.Get(ack.id); d != nil {
			c.handleSenderDisposition(d, state, true, b)
		}
	}
}

// settleHeldAcks writes the held acknowledgements of a link that the router is about to detach. in may be nil.
func (c *lockedConn) settleHeldAcks(in *inLink) {
	if c.heldAcks == nil || in == nil {
		return
	}
	for d := in.first; d != nil; d = d.next {
		c.heldAcks.Settle(sendID{in.sess, d.id})
	}
}

// loseHeldAcks fails the transactions whose acknowledgements can no longer be written, because the broker has ended their link.
func (c *lockedConn) loseHeldAcks(in *inLink) {
	if c.heldAcks == nil {
		return
	}
	for d := in.first; d != nil; d = d.next {
		txn := c.heldAcks.Drop(sendID{in.sess, d.id})
		if coordinator, open := c.boundary.CoordinatorOf(txn).(*outLink); open {
			c.lostWorkOf(coordinator).Add(txn, workLost)
		}
	}
}

// endCoordinator ends the transactions of a closed link to a coordinator.
func (c *lockedConn) endCoordinator(out *outLink) {
	abandoned := c.boundary.NoteCoordinatorEnd(out)
	if c.heldAcks == nil {
		return
	}
	for _, txn := range abandoned {
		c.heldAcks.Rollback(txn)
	}
	if len(abandoned) > 0 {
		c.r.postCall(func(r *core) { r.rollBackAbandoned(c.Conn, abandoned) })
	}
}

// An abandonedRollback rolls back the transactions of a client that has left. It attaches its own link to the coordinator, because the
// client's link may have ended, and because the broker has read the client's last messages once it answers that attach.
type abandonedRollback struct {
	link    *Link
	pending []string // the ids of the transactions that have not been rolled back yet
}

func (r *core) rollBackAbandoned(broker *Conn, transactions []string) {
	rollback := &abandonedRollback{pending: transactions}
	attach := &amqp.Attach{Name: "rollback." + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}}
	var err error
	rollback.link, err = (&Core{r}).Attach(broker, ClientSession, attach, rollback)
	if err != nil && err != errConnGone {
		warnOfFailedRollback(broker, err)
	}
}

func warnOfFailedRollback(broker *Conn, cause error) {
	broker.r.logf("ROUTER_CORE", Warning, "[C%d] Cannot roll back the transactions of a client that has left: %v", broker.o.ID, cause)
}

// Attached implements LinkOwner.
func (x *abandonedRollback) Attached(*amqp.Attach) {
	x.link.putInService()
	x.proceed()
}

// proceed sends the rollbacks that are due, and detaches the link once all are written. A transaction waits while one of its messages is
// partly written, because the broker would close the connection at that message's last frame.
func (x *abandonedRollback) proceed() {
	l := x.link
	if l.owner == nil {
		return
	}
	c := l.conn.lock()
	var busy map[string]bool
	if len(x.pending) > 0 {
		busy = c.transactionsInTransfer()
	}
	finished := len(x.pending) == 0 && l.out.queue.n == 0
	c.unlock()
	if finished {
		l.Detach(true, nil)
		return
	}
	x.pending = slices.DeleteFunc(x.pending, func(txn string) bool {
		if !busy[txn] {
			l.r.sendOwn(l.out, queuelink.RollbackRequest(txn))
		}
		return !busy[txn]
	})
	l.r.after(time.Second, x.proceed)
}

// Detached implements LinkOwner.
func (x *abandonedRollback) Detached(_ bool, err *amqp.Error) {
	if err != nil {
		warnOfFailedRollback(x.link.conn, err)
	}
	x.link.Detach(true, nil)
}

// Lost implements LinkOwner.
func (x *abandonedRollback) Lost(bool) {}

// transactionsInTransfer returns the ids of the transactions that have a partly written message on the connection.
func (c *lockedConn) transactionsInTransfer() map[string]bool {
	ids := map[string]bool{}
	c.forEachLink(func(l *link) {
		if l.out == nil || l.out.queue.n == 0 {
			return
		}
		if head := l.out.queue.at(0); head.started && isTransactional(head.state) {
			id, _ := queuelink.ParseState(head.state)
			ids[id] = true
		}
	})
	return ids
}
