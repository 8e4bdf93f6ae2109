package router

// This file connects package window to the credit of senders (RT E46a).

import (
	"math/bits"
	"sync/atomic"
	"time"

	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/window"
)

// senderWindow is the part of an incoming link that sizes its credit.
type senderWindow struct {
	window.Window      // guarded by the connection's lock
	onward        bool // likewise; a copy of sentOnward
	watched       bool // likewise; see watchEnlargement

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
	return !c.fixedCapacity && c.opts.Role != RoleRouteContainer && in.capacity == c.opts.LinkCapacity && !in.fromRouter && !in.isRouted() && !in.closed &&
		uint32(in.advancedUnsettled.Load()) < in.capacity/2 && (!in.usesQueue() || in.queueEnd.kept != nil)
}

// mayHaveLargeWindow reports whether RT F24a applies to a message.
func (m *message) mayHaveLargeWindow() bool {
	return m.d != nil && (m.in.conn.opts.Role.OfRouters() || m.in.window.size.Load() != 0)
}

// pending returns the number of the link's messages that lack an outcome, and whose credit has not been returned early.
func (in *inLink) pending() int {
	n := int(in.counts.Unsettled) - int(in.advancedUnsettled.Load())
	if in.usesQueue() && in.queueEnd.kept != nil {
		n += in.queueEnd.kept.Owned()
	}
	return n
}

// held returns the number of its messages that hold credit. That includes presettled ones which wait.
func (in *inLink) held() int {
	if in.usesQueue() {
		return in.pending()
	}
	return max(in.pending(), int(in.capacity)-int(in.amqp.CreditOut())-int(in.credit.Balance()))
}

// noteArrivals tells a link's window about the messages of one read.
func (lc *lockedConn) noteArrivals(in *inLink, b *batch) {
	w := &in.window
	bytes := int(w.bytesInRead)
	w.bytesInRead = 0
	w.onward = w.sentOnward
	if lc.fixedCapacity && w.onward && in.capacity > brokerWindow && lc.servesClients() {
		w.size.Store(in.capacity)
	}
	if in.inRead == 0 || !in.adaptsWindow() {
		return
	}
	w.Arrived(in.inRead, bytes, in.held(), b.now)
	lc.resizeWindow(in)
	if in.extraWindow() == 0 {
		return
	}
	if in.usesQueue() {
		lc.updateCredit(in)
	} else {
		lc.returnCredit(in, 0)
	}
	b.scheduleFlush(lc.Conn)
}

// extraWindow returns how many messages beyond the link's capacity may now be in flight.
func (in *inLink) extraWindow() uint32 {
	if extra := in.window.Extra(); extra > 0 && !in.credit.IsWithheld() && !in.conn.r.budget.Tight() {
		return extra
	}
	return 0
}

// watchEnlargement ends an enlargement whose messages stay with a consumer. They could fill the whole window once that has shrunk, and keep
// the sender from its other consumers. lentAt is when the link was last seen with lent credit.
func (co *core) watchEnlargement(in *inLink, lentAt int64) {
	co.withConnLocked(in.conn, func(lc *lockedConn, b *batch) {
		w := &in.window
		if in.credit.Balance() < 0 {
			lentAt = b.now
		}
		overdue := b.now - int64(w.Patience())
		w.watched = !in.closed && !in.usesQueue() && lentAt+int64(3*time.Second) > overdue
		switch {
		case !w.watched:
		case in.hasUnsettledFrom(overdue, in.capacity/2):
			w.watched = false
			lc.endEnlargement(in)
		default:
			co.after(time.Second, func() { co.watchEnlargement(in, lentAt) })
		}
	})
}

// hasUnsettledFrom reports whether at least count of the link's unsettled messages have arrived before a time.
func (in *inLink) hasUnsettledFrom(before int64, count uint32) bool {
	for d := in.first; d != nil && count > 0 && int64(d.arrivedAt) < before/1e9; d = d.next {
		count--
	}
	return count == 0
}

// endEnlargement gives the sender a new window of the ordinary size. The messages in flight return no credit.
func (lc *lockedConn) endEnlargement(in *inLink) {
	count := in.pending()
	for d := in.first; d != nil; d = d.next {
		d.creditAdvanced = true
	}
	in.advancedUnsettled.Add(int32(count))
	in.window.Reset(&lc.r.windows)
	lc.returnCredit(in, uint32(count))
}

// resizeWindow ends a measurement if one is due.
func (lc *lockedConn) resizeWindow(in *inLink) {
	w := &in.window
	if !in.adaptsWindow() || !w.IsDue(in.pending()) {
		return
	}
	path := window.Path{Base: in.capacity, Onward: w.onward || in.usesQueue(), Upstream: lc.upstreamDelay(), Pool: &lc.r.windows, Budget: lc.r.budget.Limit.Load() / 4}
	w.Resize(path, in.pending(), lc.r.now())
	if w.IsFar() || w.size.Load() != 0 {
		w.size.Store(path.Base + w.Extra())
	}
}

// resetWindow is for a link that has ended, or whose credit starts again.
func (in *inLink) resetWindow() {
	in.window.Reset(&in.conn.r.windows)
	in.credit.ClearBalance()
}

// brokerRenewal is the factor by which a broker's window must exceed the sender's, because it renews credit when half is used.
const brokerRenewal = 2

// maxQueueWindow is the most messages that a sender has in flight to a queue.
const maxQueueWindow = queuelink.MaxWindow / brokerRenewal

// askForWindow tells the broker of a sender's link if that needs more credit (QUEUE 3.18). The link's outgoing connection must be locked.
func (bl *brokerLink) askForWindow() {
	needed := brokerRenewal * min(bl.in.window.size.Load(), maxQueueWindow)
	if needed > bl.askedWindow && bl.out.brokerLink == bl && !bl.out.closed && bl.canResume.Load() {
		bl.askedWindow = 1 << bits.Len32(needed-1)
		queuelink.SetWindow(bl.out.amqp, bl.askedWindow)
	}
}
