package router

import (
	"bytes"
	"maps"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A commit goes through the core and a control link, and a disposition straight to its broker. So an outcome that follows a commit is
// marked, and the broker holds it until the result. The router repeats it then, because an older broker or router ignores the marked state.

// A lateDisposition has followed the commit of the transaction in which its delivery is acknowledged. It matters if the commit fails.
type lateDisposition struct {
	outcome amqp.Raw // may be nil
	settled bool
}

// maxLateOutcome is the size above which such an outcome is shortened, because nothing is charged for it.
const maxLateOutcome = 256

// noteCommit is called for a request to the router's coordinator, before the next frame is read.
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

// commitOf returns the transaction whose commit owns the copy, or nil.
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

// leaveToCommit reports whether a commit owns the copy, and then handles its receiver's disposition d.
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

// applyLateDispositions repeats them in the order of their deliveries, when the transaction has its result and can no longer be found.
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
