package router

import (
	"bytes"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A commit passes through the core and a control link, whereas a disposition goes straight to its
// broker and can overtake the commit. An outcome that the client sends after a commit is therefore
// marked as late, and the broker holds it until the commit has a result. The router then repeats
// the outcome, because an external broker or Qpid Dispatch ignores the marked state.

// A lateDisposition is a client's disposition for a delivery that it has acknowledged in a
// transaction whose commit is in progress. It takes effect only if the commit fails.
type lateDisposition struct {
	outcome amqp.Raw // the outcome in the client's disposition, or nil
	settled bool
}

// maxLateOutcome is the size in bytes above which the outcome of a lateDisposition is shortened,
// because its memory is not charged.
const maxLateOutcome = 256

// noteCommit marks a transaction as committing if m, a request to the router's coordinator, is its
// commit. It runs before the next frame is handled, so that later dispositions are recognized as
// late.
func (cr *connReader) noteCommit(m *message) {
	request, err := queuelink.ParseRequest(m.payload)
	if err != nil || request.Declare || request.Fail || m.refusal != nil {
		return
	}
	defer cr.unlock()
	if t, _ := cr.lock().findTransaction(request.ID); t != nil && t.coordinator.link == &m.in.link {
		t.NoteCommit()
	}
}

// commitOf returns the transaction that has acknowledged the copy if its commit is in progress, and
// otherwise nil.
func (lc *lockedConn) commitOf(dc *deliveryCopy) *transaction {
	if lc.transactions == nil || !isTransactional(dc.state) {
		return nil
	}
	id, _ := queuelink.ParseState(dc.state)
	if t, _ := lc.findTransaction(id); t != nil && t.OwnsAcknowledgements() {
		return t
	}
	return nil
}

// leaveToCommit saves the disposition d until the commit has a result, if a committing transaction
// has acknowledged the copy. It reports whether it has handled d.
func (lc *lockedConn) leaveToCommit(dc *deliveryCopy, d *amqp.Disposition, b *batch) bool {
	t := lc.commitOf(dc)
	if t == nil || bytes.Equal(d.State, dc.state) {
		return false
	}
	at := sendID{dc.out.sess, dc.id}
	late := t.late[at]
	late.settled = late.settled || d.Settled
	switch code, _ := amqp.StateCode(d.State); {
	case code == amqp.CodeTransactionalState:
		if other, _ := queuelink.ParseState(d.State); other != t.ID() {
			lc.failWork(d.State, queuelink.OwnedByCommit)
		}
		if d.Settled && late.outcome == nil {
			late.outcome = stateModifiedFailed // as after a rollback, whatever the link's default outcome is
		}
	case !isTerminal(code), late.outcome != nil:
	case len(d.State) > maxLateOutcome:
		late.outcome = queuelink.Shortened(d.State).Clone()
	default:
		late.outcome = d.State.Clone()
	}
	if late.outcome != nil && t.late[at].outcome == nil && dc.fromQueue() {
		b.reportOutcome(dc, queuelink.LateState(late.outcome), false)
	}
	if t.late == nil {
		t.late = map[sendID]lateDisposition{}
	}
	t.late[at] = late
	return true
}

// applyLateDispositions applies the dispositions that the client has sent after its commit, in
// delivery order. It is called when the transaction has its result and findTransaction no longer
// returns it.
func (t *transaction) applyLateDispositions() {
	if len(t.late) == 0 {
		return
	}
	x := t.coordinator
	x.core.withConnLocked(x.conn, func(lc *lockedConn, b *batch) {
		var run settleRun
		for _, at := range slices.SortedFunc(maps.Keys(t.late), func(a, b sendID) int { return int(a.id.Diff(b.id)) }) {
			if dc, late := at.sess.out.Get(at.id), t.late[at]; dc != nil {
				code, _ := amqp.StateCode(late.outcome)
				lc.handleReceiverDisposition(dc, late.outcome, code, late.settled, &run, b)
			}
		}
		lc.flushSettleRun(&run, b.second)
	})
}
