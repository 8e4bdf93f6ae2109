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
func (c *connReader) noteCommit(m *message) {
	request, err := queuelink.ParseRequest(m.payload)
	if err != nil || request.Declare || request.Fail || m.refusal != nil {
		return
	}
	defer c.unlock()
	if t, _ := c.lock().findTransaction(request.ID); t != nil && t.coordinator.link == &m.in.link {
		t.NoteCommit()
	}
}

// commitOf returns the transaction whose commit owns the copy, or nil.
func (c *lockedConn) commitOf(st *deliveryCopy) *transaction {
	if c.transactions == nil || !isTransactional(st.state) {
		return nil
	}
	id, _ := queuelink.ParseState(st.state)
	if t, _ := c.findTransaction(id); t != nil && t.OwnsAcknowledgements() {
		return t
	}
	return nil
}

// leaveToCommit reports whether a commit owns the copy, and then handles its receiver's disposition d.
func (c *lockedConn) leaveToCommit(st *deliveryCopy, d *amqp.Disposition, b *batch) bool {
	t := c.commitOf(st)
	if t == nil || bytes.Equal(d.State, st.state) {
		return false
	}
	at := sendID{st.out.sess, st.id}
	late := t.late[at]
	late.settled = late.settled || d.Settled
	switch code, _ := amqp.StateCode(d.State); {
	case code == amqp.CodeTransactionalState:
		if other, _ := queuelink.ParseState(d.State); other != t.ID() {
			c.failWork(d.State, queuelink.OwnedByCommit)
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
	if late.outcome != nil && t.late[at].outcome == nil && st.fromQueue() {
		b.reportOutcome(st, queuelink.LateState(late.outcome), false)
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
	x.r.withConnLocked(x.conn, func(c *lockedConn, b *batch) {
		var run settleRun
		for _, at := range slices.SortedFunc(maps.Keys(t.late), func(a, b sendID) int { return int(a.id.Diff(b.id)) }) {
			if st, late := at.sess.out.Get(at.id), t.late[at]; st != nil {
				code, _ := amqp.StateCode(late.outcome)
				c.handleReceiverDisposition(st, late.outcome, code, late.settled, &run, b)
			}
		}
		c.flushSettleRun(&run, b.second)
	})
}
