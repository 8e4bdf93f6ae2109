package router

// This file connects package window to the credit of senders (RT E46a).

import "qdrouter/router/internal/window"

// senderWindow is the part of an incoming link that sizes its credit.
type senderWindow struct {
	window.Window      // guarded by the connection's lock
	onward        bool // likewise; a copy of sentOnward

	// Owned by the reader.
	sentOnward  bool // a message has gone to another router
	bytesInRead int32
}

// adaptsWindow reports whether this router chooses the window of a link, and no linkCapacity is configured.
func (in *inLink) adaptsWindow() bool {
	c := in.conn
	return !c.fixedCapacity && in.capacity == c.o.LinkCapacity && !in.fromRouter && in.pair == nil && !in.closed &&
		(in.direct == nil || in.direct.kept != nil)
}

// pending returns the number of the link's messages that lack an outcome.
func (in *inLink) pending() int {
	if in.direct != nil {
		return int(in.counts.Unsettled) + in.direct.kept.Owned()
	}
	return int(in.counts.Unsettled)
}

// held returns the number of its messages that hold credit. That includes presettled ones which wait.
func (in *inLink) held() int {
	if in.direct != nil {
		return in.pending()
	}
	return max(in.pending(), int(in.capacity+in.window.Extra()+in.surplusCredit)-int(in.l.CreditOut()+in.pendingCredit))
}

// noteArrivals tells a link's window about the messages of one read.
func (c *lockedConn) noteArrivals(in *inLink, b *batch) {
	w := &in.window
	bytes := int(w.bytesInRead)
	w.bytesInRead, w.onward = 0, w.sentOnward
	if in.inRead == 0 || !in.adaptsWindow() {
		return
	}
	w.Arrived(in.inRead, bytes, in.held(), b.now)
	if in.isOverdrawn() {
		in.sess.streams.overdrawn = in
		c.holdWindow(in.sess, b)
	}
	if c.resizeWindow(in) {
		b.scheduleFlush(c.Conn)
	}
}

// isOverdrawn reports whether the session of a client's sender must be paused, because credit is never revoked. in may be nil.
func (in *inLink) isOverdrawn() bool {
	return in != nil && in.adaptsWindow() && in.direct == nil && in.edgeConn == nil && in.window.Extra()+in.surplusCredit > 0 &&
		in.window.IsOverdrawn(in.capacity, in.held())
}

// resizeWindow ends a measurement if one is due, and reports whether the sender has got more credit.
func (c *lockedConn) resizeWindow(in *inLink) (grown bool) {
	w := &in.window
	if !in.adaptsWindow() || !w.IsDue(in.pending()) {
		return false
	}
	path := window.Path{Base: in.capacity, Onward: w.onward, Upstream: c.upstreamDelay(), Pool: &c.r.windows}
	if !c.r.budget.Tight() {
		path.Budget = c.r.budget.Limit.Load() / 4
	}
	change := w.Resize(path, in.pending(), c.r.now())
	switch {
	case in.direct != nil:
	case change > 0:
		c.returnCredit(in, uint32(change))
	default:
		in.surplusCredit += uint32(-change)
	}
	return change > 0
}

// resetWindow is for a link that has ended, or whose credit starts anew.
func (in *inLink) resetWindow() {
	in.window.Reset(&in.conn.r.windows)
	in.surplusCredit = 0
}
