package router

import "slices"

// This file records for each session whether the messages of a read are "covered": left to a pause, so that the
// session's window stays open (RT F63). [budget.Path] has the rule.

// mayCloseWindow reports whether the current read has had a message of the session that is not covered. Only the
// reader may call it.
func (s *session) mayCloseWindow() bool {
	return s.streams.isUncovered || s.conn.opts.Role != RoleNormal || s.routed.Load()
}

// coverStreams records the streams among some of the client's transfers that are not covered. addPath must
// have seen the transfers. No connection may be locked.
func (cr *connReader) coverStreams(transfers []outTransfer) {
	var previous *stream
	for i := range transfers {
		o := &transfers[i]
		s := o.stream
		switch {
		case s == nil || s == previous || s.from.conn != cr.Conn:
		case o.isCleared:
			cr.cover(&path{in: s.from, out: o.out, hasUnsettled: !s.wasPresettled})
			previous = s
		default: // the stream is on no path
			s.from.sess.streams.isUncovered = true
		}
	}
}

// cover lets the session's window close, unless the bytes of p are left to a pause. Another upload of the client can
// prevent that pause, because a backlog may need the rest of its message. No connection may be locked.
func (cr *connReader) cover(p *path) {
	w := &p.in.sess.streams
	w.isUncovered = w.isUncovered || !p.describe(cr.b.now).KeepsWindowOpen() ||
		slices.ContainsFunc(cr.arrivingStreams(), func(s *stream) bool { return s.from != p.in })
}

// markCovered marks the paths whose sessions have had only covered messages in the current read.
func markCovered(paths []path) {
	for i := range paths {
		paths[i].isCovered = !paths[i].in.sess.mayCloseWindow()
	}
}
