package router

// This file connects package window to the credit of senders (RT E46a).

import (
	"math/bits"
	"sync/atomic"

	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/window"
)

// senderWindow is the part of an incoming link that sizes its credit.
type senderWindow struct {
	window.Window      // guarded by the connection's lock
	onward        bool // likewise; a copy of sentOnward

	// size is the whole window, for the other end of broker links. It is 0 unless the path has been found to be long.
	size atomic.Uint32

	// Owned by the reader.
	sentOnward  bool // a message has gone to another router
	bytesInRead int32
}

// adaptsWindow reports whether this router chooses the window of a link, and no linkCapacity is configured. That of a broker stays
// small, because a prefetch can use up its delivery attempts.
func (in *inLink) adaptsWindow() bool {
	c := in.conn
	return !c.fixedCapacity && c.o.Role != RoleRouteContainer && in.capacity == c.o.LinkCapacity && !in.fromRouter && in.pair == nil && !in.closed &&
		(in.direct == nil || in.direct.kept != nil || in.feedsDistantConsumer())
}

// feedsDistantConsumer reports whether the link brings the messages of another router's queue to a client of this one.
func (in *inLink) feedsDistantConsumer() bool {
	return in.brokerLink != nil && in.brokerLink.feedsClient && in.conn.o.Role.OfRouters()
}

// pending returns the number of the link's messages that lack an outcome.
func (in *inLink) pending() int {
	if in.direct != nil && in.direct.kept != nil {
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
	if c.fixedCapacity && w.onward && in.capacity > brokerWindow && c.servesClients() {
		w.size.Store(in.capacity)
	}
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
	if in.feedsDistantConsumer() {
		path.Base, path.Upstream = brokerWindow, in.attachTrip.Load()
	}
	if !c.r.budget.Tight() {
		path.Budget = c.r.budget.Limit.Load() / 4
	}
	change := w.Resize(path, in.pending(), c.r.now())
	if w.IsFar() || w.size.Load() != 0 {
		w.size.Store(path.Base + w.Extra())
	}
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

// brokerRenewal is the factor by which a broker's window must exceed the sender's, because it renews credit when half is used.
const brokerRenewal = 2

// askForWindow tells the broker of a sender's link if that needs more credit (QUEUE 3.18). The link's outgoing connection must be locked.
func (x *brokerLink) askForWindow() {
	needed := brokerRenewal * min(x.in.window.size.Load(), queuelink.MaxWindow/brokerRenewal)
	if needed > x.askedWindow && x.out.brokerLink == x && !x.out.closed && x.canResume.Load() {
		x.askedWindow = 1 << bits.Len32(needed-1)
		queuelink.SetWindow(x.out.l, x.askedWindow)
	}
}

// readAhead returns how much more than its credit a consumer's distant queue is offered (QUEUE 3.18). returnUnsent gives a surplus back.
func (out *outLink) readAhead() uint32 {
	d, credit := out.direct, out.l.Credit()
	if !d.consumer || d.relay || d.browses || len(d.links) != 1 || out.presettles || out.l.Drain || out.conn.fixedCapacity {
		return 0
	}
	size := d.links[0].in.window.size.Load()
	if size <= max(credit, brokerWindow) || !d.links[0].canResume.Load() {
		return 0
	}
	return min(size-credit, credit)
}
