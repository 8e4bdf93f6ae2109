package router

import (
	"slices"

	"qdrouter/router/internal/budget"
)

// While memory is short, a client's large backlog is slowed either by its session window or by a pause
// of its reader (RT F63). The window hides none of the client's outcomes, but a closing
// client discards the messages that wait for it. The sender of a presettled message would never learn of
// that loss. So the router leaves a presettled message to the pause if a pause can stop it, and the
// message is then "covered". This file decides which messages are covered.

// mayCloseWindow reports whether the current read has had a message of the session that is not covered. Only the
// reader may call it.
func (s *session) mayCloseWindow() bool {
	return s.streams.isUncovered || s.conn.opts.Role != RoleNormal || s.routed.Load()
}

// coverStreams records the streams among some of the client's transfers that are not covered. addPath must
// have seen the transfers. No connection may be locked.
func (cr *connReader) coverStreams(transfers []outTransfer) {
	var covered *stream
	for i := range transfers {
		o := &transfers[i]
		s := o.stream
		if s == nil || s == covered || s.from.conn != cr.Conn || s.from.sess.streams.isUncovered {
			continue
		}
		if s.wasPresettled && o.isCleared && cr.mayPauseFor(o.out) && !cr.uploadsBeside(s.from) {
			covered = s
		} else {
			s.from.sess.streams.isUncovered = true
		}
	}
}

// mayPauseFor reports whether the client would be paused if the backlog of streams on out had no space. No
// connection may be locked.
func (cr *connReader) mayPauseFor(out *outLink) bool {
	hasStopped := out.conn.lock().hasStopped(out, cr.b.now)
	out.conn.unlock()
	return !hasStopped && cr.consumption(cr.b.now).AllowsPause(budget.StreamBacklog)
}

// uploadsBeside reports whether another of the client's senders than in is streaming a message. The client may
// then not be paused, because a backlog may need the rest of that message. No connection may be locked.
func (cr *connReader) uploadsBeside(in *inLink) bool {
	return slices.ContainsFunc(cr.arrivingStreams(), func(s *stream) bool { return s.from != in })
}

// coverOutbox records a message for the outbox of qe if it is not covered. in is the message's sender. The
// client's connection must be locked.
func (lc *lockedConn) coverOutbox(in *inLink, qe *queueEnd, isPresettled bool, now int64) {
	if !isPresettled || !qe.isMoving(now) || !lc.consumptionAt(now).AllowsPause(budget.NoOutcomes) {
		in.sess.streams.isUncovered = true
	}
}
