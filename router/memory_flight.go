package router

import (
	"math"
	"sync/atomic"
	"time"

	"qdrouter/internal/base/bufpool"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/slowconsumer"
)

// This file keeps each sender's [budget.Flight] up to date: the bytes that it has in flight through
// other routers (RT F94b).

// updateFlight counts the bytes of the link's messages that hold credit, if they go to other
// routers. hasMoved reports whether one of them has just ended. A message that is incomplete or
// waits in the reader does not count, because no outcome could end its wait.
func (lc *lockedConn) updateFlight(in *inLink, hasMoved bool) {
	w, a := &in.window, in.addr.Load()
	isCounted := in.countsFlight()
	if !isCounted && w.flight.IsEmpty() {
		return
	}
	state := budget.FlightState{HasMoved: hasMoved, Now: lc.r.now()}
	if isCounted {
		each := queuedSize(int(w.BytesOf(1)))
		if count := in.held() - w.heldBack.messages - int(oneIf(in.amqp.IsArriving())); count > 0 {
			state.Bytes = max(int64(each)*int64(count), int64(w.large.kib.Load())<<10-int64(w.heldBack.bytes))
		}
	}
	if a != nil {
		state.AddressMovedAt = a.movedAt.Load()
		if hasMoved && state.Now-state.AddressMovedAt > movedAtStep {
			a.movedAt.Store(state.Now)
		}
	}
	w.flight.Update(&lc.r.budget, state)
	if lc.r.budget.FlightsTight() {
		lc.r.requestMemoryCheck()
	}
}

// queuedSize returns the memory that a message of size bytes takes where it waits.
func queuedSize(size int) int {
	if size > bufpool.Min {
		return bufpool.Capacity(size)
	}
	return size
}

// largeMessages sums the large messages of an anonymous sender that hold credit. The mean size cannot
// tell what such a sender has in flight: its small messages may all end at once, while its large ones
// wait for another consumer.
type largeMessages struct {
	kib       atomic.Int32
	unsettled map[*delivery]uint16 // each unsettled message's part of kib; guarded by the connection's lock
}

// minLargeSize is the size in bytes from which largeMessages counts a message.
const minLargeSize = 4 << 10

// largeKiB returns the message's part of its sender's largeMessages, which is 0 for most messages.
func (m *message) largeKiB() uint16 {
	in, size := m.in, len(m.payload)
	if size < minLargeSize || !in.anonymous || in.fromRouter {
		return 0
	}
	if m.incomplete {
		size = max(size, in.window.lastStreamSize)
	}
	return uint16(min(queuedSize(size)>>10, math.MaxUint16))
}

// change adds kib, which may be negative, to the sum.
func (l *largeMessages) change(kib int32) {
	if kib != 0 {
		l.kib.Add(kib)
	}
}

// add counts the unsettled delivery d, unless kib is 0.
func (l *largeMessages) add(d *delivery, kib uint16) {
	if kib == 0 {
		return
	}
	if l.unsettled == nil {
		l.unsettled = map[*delivery]uint16{}
	}
	l.unsettled[d] = kib
	l.change(int32(kib))
}

// remove stops counting the unsettled delivery d, if it counts.
func (l *largeMessages) remove(d *delivery) {
	if len(l.unsettled) > 0 {
		l.change(-int32(l.unsettled[d]))
		delete(l.unsettled, d)
	}
}

// countsFlight reports whether the sender has sent to other routers, and is not exempt from RT F94b.
// The link's connection must be locked.
func (in *inLink) countsFlight() bool {
	a := in.addr.Load()
	return in.window.onward && in.usesAccount() && (a == nil || a.hasOneConsumerPerMessage())
}

// beginFlight starts to count the sender's flight, if its first messages to another router have just
// been routed.
func (cr *connReader) beginFlight(in *inLink) {
	if w := &in.window; w.sentOnward && !w.onward {
		lc := cr.lock()
		w.onward = true
		lc.updateFlight(in, false)
		lc.unlock()
	}
}

// holdBack takes the messages of paths out of their senders' flights if sign is 1, and puts them back
// if it is -1.
func (cr *connReader) holdBack(paths []path, sign int) {
	for _, p := range paths {
		if p.isOnward {
			lc := cr.lock()
			p.in.window.onward = true
			p.in.window.heldBack.messages += sign * p.messages
			p.in.window.heldBack.bytes += sign * queuedSize(p.bytes)
			lc.updateFlight(p.in, false)
			lc.unlock()
		}
	}
}

// hasFullFlight reports whether the sender must wait before it adds n bytes to its flight, if other
// clients add ahead bytes first. A client that is receiving is spared: its messages may be waiting
// for its own outcomes, as requests wait for those of their replies. No connection may be locked.
func (in *inLink) hasFullFlight(n, ahead int, now int64) bool {
	lc := in.conn.lock()
	defer lc.unlock()
	isReceiving := lc.deliveredAt != 0 && now-lc.deliveredAt < slowconsumer.AbandonAfter
	return in.countsFlight() && !isReceiving && in.window.flight.Pauses(&lc.r.budget, int64(n), int64(ahead))
}

// movedAtStep is the precision of addressEntry.movedAt, in nanoseconds. All senders of an address
// share that field, so they write it rarely.
const movedAtStep = int64(100 * time.Millisecond)

// noteStreamEnd counts a complete streamed message of size bytes towards its sender's window and
// flight, as routeBuffered does for other messages.
func (cr *connReader) noteStreamEnd(in *inLink, size int) {
	in.window.lastStreamSize = size
	if in.fromRouter || in.isRouted() || !in.window.sentOnward {
		return
	}
	lc := cr.lock()
	defer lc.unlock()
	if in.usesAccount() {
		in.inRead, in.window.bytesInRead = 1, int32(min(size, 1<<30))
		lc.noteArrivals(in, cr.b)
		in.inRead = 0
	}
}

// reviewFlights updates all flights, so that those that have stopped no longer slow any sender.
func (r *Router) reviewFlights() {
	links, _ := r.links.all()
	for _, l := range links {
		if l.in != nil {
			lc := l.conn.lock()
			lc.updateFlight(l.in, false)
			lc.unlock()
		}
	}
}
