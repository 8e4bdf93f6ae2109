package router

import "qdrouter/router/internal/budget"

// While memory is short, a client's large backlog is slowed either by its session window or by a pause
// of its reader (RT F63). The window acts earlier, and hides none of the client's outcomes, but a closing
// client discards the messages that wait for it. The sender of a presettled message would never learn of
// that loss. So the router leaves a presettled message to the pause if a pause can stop it, and the
// message is then "covered". This file decides which messages are covered.

// needsWindow reports whether the session's window may close after the current read, because the read
// had a message that is not covered. It forgets that message.
func (cr *connReader) needsWindow(s *session) bool {
	isUncovered := s.streams.isUncovered
	s.streams.isUncovered = false
	return isUncovered || cr.opts.Role != RoleNormal || s.routed.Load()
}

// coverStreams records the streams among some of the client's transfers that are not covered. addPath must
// have seen the transfers. Interleaved streams are never covered, because a backlog may need the rest of one.
// No connection may be locked.
func (cr *connReader) coverStreams(transfers []outTransfer) {
	var covered *stream
	for i := range transfers {
		o := &transfers[i]
		s := o.stream
		if s == nil || s == covered || s.from.conn != cr.Conn || s.from.sess.streams.isUncovered {
			continue
		}
		if s.wasPresettled && o.isCleared && s.from.sess.partials.Len() <= 1 && cr.mayPauseFor(o.out) {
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

// coverOutbox records a message for the outbox of qe if it is not covered. in is the message's sender. The
// client's connection must be locked.
func (lc *lockedConn) coverOutbox(in *inLink, qe *queueEnd, isPresettled bool, now int64) {
	if !isPresettled || !qe.isMoving(now) || !lc.consumptionAt(now).AllowsPause(budget.NoOutcomes) {
		in.sess.streams.isUncovered = true
	}
}
