package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file has the parts of disposition.go that only queues, brokers and transactions need. The
// connection of the session that a function works on must be locked.

// interpretForQueues sets r.verbatim or r.ack, if the receiver's state is one that a queue, a broker or a
// transaction reads in its own way.
func (lc *lockedConn) interpretForQueues(sess *session, r *receiverDisposition) {
	switch {
	case r.code == amqp.CodeModified:
		r.verbatim = r.frame.State.Clone()
	case r.code == amqp.CodeReleased:
		r.verbatim = lc.releaseForQueue(sess, r.frame.State)
	case r.code == amqp.CodeTransactionalState && lc.servesClients():
		r.ack = lc.parseAcknowledgement(r.state, r.frame.Settled)
	}
}

// isPlainFor reports whether the disposition accepts a copy that has no state yet, and no queue or
// transaction is involved. adjustForQueues would then do nothing.
func (r *receiverDisposition) isPlainFor(dc *deliveryCopy) bool {
	sess := dc.out.sess
	return r.code == amqp.CodeAccepted && dc.state == nil && !dc.out.usesQueue() && sess.resume == nil && !sess.transacted
}

// adjustForQueues returns the state that a receiver's disposition gives one copy, and its descriptor code.
// It enlists a transactional acknowledgement, and reports the consumer's progress to its brokers. applies
// is false if the copy must stay as it is.
func (fh frameHandler) adjustForQueues(r *receiverDisposition, dc *deliveryCopy) (state amqp.Raw, code uint64, applies bool) {
	lc, sess, id, b := &fh.locked, dc.out.sess, dc.id, fh.reader.b
	if dc.state != nil && lc.leaveToCommit(dc, r.frame, b) {
		return nil, 0, false
	}
	state, code = r.state, r.code
	queueNeedsVerbatim := r.verbatim != nil && dc.fromQueue() && (code != amqp.CodeReleased || !(dc.source().isPrivate() || dc.mayReturnBatch()))
	switch {
	case queueNeedsVerbatim, code == amqp.CodeModified && dc.out.isRouted():
		state = r.verbatim
	case code == amqp.CodeTransactionalState && lc.refusesAcknowledgement(dc, state, b):
		state, code = amqp.StateReleased, amqp.CodeReleased
	case r.ack != nil:
		state = lc.enlistAcknowledgement(r.ack, dc, b)
		if state == nil && !r.frame.Settled {
			return nil, 0, false
		}
		code, _ = amqp.StateCode(state)
	}
	if r.ack != nil && len(sess.maySkipThrough) > 0 {
		lc.releaseSkipped(dc.out, id, b)
	}
	acceptedOutsideTransaction := sess.transacted && r.ack == nil && code == amqp.CodeAccepted && dc.state == nil
	if acceptedOutsideTransaction {
		dc.out.consumeOutsideTransactions()
	}
	if dc.out.usesQueue() || sess.resume != nil {
		fh.reportProgress(dc, state, code)
	}
	return state, code, true
}

// failAbandonedWork fails the transaction of an acknowledgement of the deliveries first to last, if one of
// them has ended with its link. found is how many of them were still unsettled.
func (lc *lockedConn) failAbandonedWork(sess *session, ack *acknowledgement, first, last amqp.Serial, found int) {
	if sess.abandoned.Hit(first, last, found, ack.state) {
		lc.failWork(ack.state, queuelink.AbandonedReason)
	}
}

// settleForQueues applies the outcome in r to an exchange's copies, to external transactions, and to the
// messages that the router owns. It reports whether r is for an internal session, and so has no sender.
func (lc *lockedConn) settleForQueues(r *inDisposition, b *batch) (isInternal bool) {
	s := r.sess
	if s.queueCopies != nil {
		lc.settleQueueCopies(r, b)
		return true
	}
	if lc.transactions != nil {
		lc.noteExternalOutcome(r, b)
	}
	if r.settled && s.resume != nil && s.resume.outboxes.HasOwned() {
		lc.settleOwned(r, b)
	}
	return false
}

// interceptOutcome reports whether the sender of d must not get the settled state of r now, because the message
// will be resent, the state is replaced or paused, or the sender's link must first be detached or lose its credit.
// code is the descriptor code of the state. The result is false if the state is accepted and the message is not kept.
func (lc *lockedConn) interceptOutcome(d *delivery, r *inDisposition, code uint64, b *batch) bool {
	state := r.state
	if d.kept && lc.takeBack(d, state, b.now) {
		return true
	}
	if d.mustReplace(state, code) {
		b.addInDisposition(d, rejectNoMemory, true, false)
		return true
	}
	returns := code == amqp.CodeReleased || code == amqp.CodeModified
	return lc.awaitsDetach(d, state) || (returns && lc.awaitsRevocation(d, state)) ||
		lc.pausesRelease(d, r)
}
