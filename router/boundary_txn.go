package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/external"
)

// Artemis ties a transaction to its connection, which all clients of the router share. This file
// keeps one client's transaction from closing that connection, and from outliving the client
// (SEC 12.8, 12.9).

func (lc *lockedConn) newHeldAcks() *external.HeldAcks[sendID] {
	return external.NewHeldAcks(func(d sendID, state amqp.Raw, settled bool) {
		if !d.sess.s.Ended() {
			lc.dispose(d.sess, amqp.RoleReceiver, d.id, d.id, settled, state)
		}
	})
}

// disposeReceived sends a disposition for deliveries that the peer has sent. A transactional
// acknowledgement for Artemis may be held until the commit; the router then confirms it to the
// consumer, as the broker would.
func (lc *lockedConn) disposeReceived(s *session, first, last amqp.Serial, settled bool, state amqp.Raw, b *batch) {
	if lc.heldAcks == nil || (settled && lc.heldAcks.IsEmpty()) {
		lc.dispose(s, amqp.RoleReceiver, first, last, settled, state)
		return
	}
	txn := lc.boundary.AcceptsIn(state)
	for id := first; id != last+1; id++ {
		held := lc.heldAcks.Dispose(sendID{s, id}, state, settled, txn)
		if d := s.in.Get(id); held && d != nil && !d.arriving {
			d.senderUpdated = true
			b.forwardSenderDisposition(d, state, false)
		}
	}
}

// prepareCommand is called just before a message is written to a coordinator. If the message is a
// commit or rollback, the connection stops accepting work for that transaction.
func (lc *lockedConn) prepareCommand(message []byte, b *batch) {
	if lc.boundary == nil {
		return
	}
	request := queuelink.RequestIn(message)
	if request == nil || request.Declare {
		return
	}
	switch {
	case lc.heldAcks == nil:
	case request.Fail:
		lc.heldAcks.Rollback(request.ID)
	default:
		lc.commitHeldAcks(request.ID, b)
	}
	lc.boundary.NoteDischarge(request.ID)
}

// commitHeldAcks writes the held acknowledgements of a transaction. The broker does not answer a
// settled acknowledgement, so the router settles the consumers' deliveries in its place.
func (lc *lockedConn) commitHeldAcks(txn string, b *batch) {
	settled := lc.heldAcks.Commit(txn)
	if len(settled) == 0 {
		return
	}
	lc.eng.Prepare() // the acknowledgements of other sessions must precede the commit
	state := queuelink.State(txn, amqp.StateAccepted)
	for _, ack := range settled {
		if d := ack.sess.in.Get(ack.id); d != nil {
			lc.handleSenderDisposition(d, state, true, b)
		}
	}
}

// settleHeldAcks writes the held acknowledgements of a link that the router is about to detach. in
// may be nil.
func (lc *lockedConn) settleHeldAcks(in *inLink) {
	if lc.heldAcks == nil || in == nil {
		return
	}
	for d := in.first; d != nil; d = d.next {
		lc.heldAcks.Settle(sendID{in.sess, d.id})
	}
}

// loseHeldAcks fails the transactions whose acknowledgements can no longer be written, because the
// broker has ended their link.
func (lc *lockedConn) loseHeldAcks(in *inLink) {
	if lc.heldAcks == nil {
		return
	}
	for d := in.first; d != nil; d = d.next {
		txn := lc.heldAcks.Drop(sendID{in.sess, d.id})
		if coordinator, open := lc.boundary.CoordinatorOf(txn).(*outLink); open {
			lc.lostWorkOf(coordinator).Add(txn, workLost)
		}
	}
}

// endCoordinator ends the transactions of a closed link to a coordinator.
func (lc *lockedConn) endCoordinator(out *outLink) {
	abandoned := lc.boundary.NoteCoordinatorEnd(out)
	if lc.heldAcks == nil {
		return
	}
	for _, txn := range abandoned {
		lc.heldAcks.Rollback(txn)
	}
	if len(abandoned) > 0 {
		lc.r.postCall(func(co *core) { co.rollBackAbandoned(lc.Conn, abandoned) })
	}
}

// An abandonedRollback rolls back the transactions of a client that has left. It attaches its own
// link to the coordinator, because the client's link may have ended, and because the broker has
// read the client's last messages once it answers that attach.
type abandonedRollback struct {
	link    *Link
	pending []string // the ids of the transactions that have not been rolled back yet
}

func (co *core) rollBackAbandoned(broker *Conn, transactions []string) {
	rollback := &abandonedRollback{pending: transactions}
	attach := &amqp.Attach{Name: "rollback." + RandomName(), Role: amqp.RoleSender, Source: &amqp.Source{}, Coordinator: &amqp.Coordinator{}}
	var err error
	rollback.link, err = (&Core{co}).Attach(broker, ClientSession, attach, rollback)
	if err != nil && err != errConnGone {
		warnOfFailedRollback(broker, err)
	}
}

func warnOfFailedRollback(broker *Conn, cause error) {
	broker.r.logf("ROUTER_CORE", Warning, "[C%d] Cannot roll back the transactions of a client that has left: %v", broker.opts.ID, cause)
}

// Attached implements LinkOwner.
func (x *abandonedRollback) Attached(*amqp.Attach) {
	x.link.putInService()
	x.proceed()
}

// proceed sends the rollbacks that are due, and detaches the link once all are written. A
// transaction waits while one of its messages is partly written, because the broker would close the
// connection at that message's last frame.
func (x *abandonedRollback) proceed() {
	l := x.link
	if l.owner == nil {
		return
	}
	lc := l.conn.lock()
	var busy map[string]bool
	if len(x.pending) > 0 {
		busy = lc.transactionsInTransfer()
	}
	finished := len(x.pending) == 0 && l.out.queue.n == 0
	lc.unlock()
	if finished {
		l.Detach(true, nil)
		return
	}
	x.pending = slices.DeleteFunc(x.pending, func(txn string) bool {
		if !busy[txn] {
			l.core.sendOwn(l.out, queuelink.RollbackRequest(txn))
		}
		return !busy[txn]
	})
	l.core.after(time.Second, x.proceed)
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

// transactionsInTransfer returns the ids of the transactions that have a partly written message on
// the connection.
func (lc *lockedConn) transactionsInTransfer() map[string]bool {
	ids := map[string]bool{}
	lc.forEachLink(func(l *link) {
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
