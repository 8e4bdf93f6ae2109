package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/base/bufpool"
	"qdrouter/router/internal/budget"
)

// This file keeps each sender's [budget.Flight] up to date: the bytes that it has in flight through
// other routers (RT F94b).

// updateFlight counts the bytes of the link's messages that hold credit, if they go to other
// routers. hasMoved reports whether one of them has just ended. A message that is still in this
// router's reader does not count, because no outcome could end its wait.
func (lc *lockedConn) updateFlight(in *inLink, hasMoved bool) {
	w, a := &in.window, in.addr.Load()
	isCounted := in.countsFlight()
	if !isCounted && w.flight.IsEmpty() {
		return
	}
	state := budget.FlightState{HasMoved: hasMoved, Now: lc.r.now()}
	if isCounted {
		state.Bytes = in.flightBytes()
	}
	if a != nil {
		state.AddressMovedAt = a.movedAt.Load()
	} else if w.large.latest != nil { // an anonymous sender's messages each have their own address
		state.AddressMovedAt = w.large.latest.Load()
	}
	if hasMoved {
		a.noteMoved(state.Now)
		w.large.ended.noteLarge(state.Now)
		w.large.ended = nil
	}
	w.flight.Update(&lc.r.budget, state)
	if lc.r.budget.FlightsTight() {
		lc.r.requestMemoryCheck()
	}
}

// flightBytes returns the memory that the sender's messages would take if they all waited at the next
// router. The link's connection must be locked.
func (in *inLink) flightBytes() int64 {
	w := &in.window
	small := max(in.held()-len(w.large.sizes), 0)
	return max(w.large.bytes+int64(small)*min(w.BytesOf(1), minLargeSize)-int64(w.heldBack), 0)
}

// largeMessages has the sizes of a sender's large messages that have gone to another router, and hold
// credit. The sender's mean size would serve only if its messages were alike.
type largeMessages struct {
	sizes map[amqp.Serial]largeMessage // by delivery id
	bytes int64                        // the sum of sizes

	latest *movement // belongs to the address of the sender's latest large message
	ended  *movement // belongs to the address of a message that has just ended, until updateFlight notes that
}

type largeMessage struct {
	size    int
	movedAt *movement // belongs to the message's address
}

// minLargeSize is the size in bytes from which largeMessages counts a message.
const minLargeSize = 4 << 10

// set records the size of a message, in place of any earlier one.
func (l *largeMessages) set(id amqp.Serial, size int) {
	if l.sizes == nil {
		l.sizes = map[amqp.Serial]largeMessage{}
	}
	m, ok := l.sizes[id]
	if !ok {
		m.movedAt = l.latest
	}
	l.bytes += int64(size - m.size)
	l.sizes[id] = largeMessage{size, m.movedAt}
}

// remove forgets a message that no longer holds credit, if it is known.
func (l *largeMessages) remove(id amqp.Serial) {
	if len(l.sizes) == 0 {
		return
	}
	if m, ok := l.sizes[id]; ok {
		l.bytes, l.ended = l.bytes-int64(m.size), m.movedAt
		delete(l.sizes, id)
	}
}

// flightSize returns the memory that the next router needs for a message, or for the part of it that
// has been sent. That router buffers about one more streamThreshold before it can stop a stream
// (RT F63).
func flightSize(size int, isComplete bool) int {
	switch {
	case !isComplete:
		return size + streamThreshold
	case size > bufpool.Min && size < streamThreshold:
		return bufpool.Capacity(size)
	}
	return size
}

// countLarge adds the copy l to its sender's largeMessages, if it belongs there. hold is the credit that
// a presettled message holds.
func (cr *connReader) countLarge(l *leg, hold *creditHold) {
	m := l.m
	isOnward := l.out.conn.opts.Role.OfRouters() && l.a.hasOneConsumerPerMessage() && !m.in.fromRouter
	if !isOnward || (m.d == nil && !hold.isSet()) {
		return
	}
	hold.id, hold.isLarge = m.id, true
	lc := cr.lock()
	defer lc.unlock()
	m.in.window.onward, m.in.window.large.latest = true, cr.movementOf(l)
	m.in.window.large.set(m.id, flightSize(len(m.payload), !m.incomplete))
	lc.updateFlight(m.in, false)
}

// noteStreamPart updates the size of a streamed message in its sender's flight, in steps, after n more
// bytes. An endless stream must not count without a limit, so an incomplete one stops at
// minStreamBacklog, which is all that the next router buffers while memory is short. A stream grows only
// while it waits for its path, because no pause would speed up one that waits for its own sender.
func (cr *connReader) noteStreamPart(p *partialDelivery, n int, isLast bool) {
	isNewStep := p.size/streamThreshold != (p.size-n)/streamThreshold && p.size < minStreamBacklog
	grows := isNewStep && p.in.sess.streams.backlog.Load() > 0
	if w := &p.in.window; w.sentOnward && (grows || isLast) {
		lc := cr.lock()
		defer lc.unlock()
		if _, isCounted := w.large.sizes[p.id]; isCounted {
			w.large.set(p.id, flightSize(p.size, isLast))
			lc.updateFlight(p.in, true) // many streams on a slow link may get no outcome for long
		}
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

// holdBack takes the messages of paths out of their senders' flights, while they wait in the reader.
func (cr *connReader) holdBack(paths []path) { cr.addHeldBack(paths, 1) }

// passOn undoes holdBack.
func (cr *connReader) passOn(paths []path) { cr.addHeldBack(paths, -1) }

func (cr *connReader) addHeldBack(paths []path, sign int) {
	for _, p := range paths {
		if p.inFlight > 0 {
			lc := cr.lock()
			p.in.window.onward = true
			p.in.window.heldBack += sign * p.inFlight
			lc.updateFlight(p.in, false)
			lc.unlock()
		}
	}
}

// hasFullFlight reports whether the sender must wait before it adds n bytes to its flight, if other
// clients add ahead bytes first. No connection may be locked.
func (in *inLink) hasFullFlight(n, ahead int) bool {
	lc := in.conn.lock()
	defer lc.unlock()
	return in.countsFlight() && in.window.flight.Pauses(&lc.r.budget, int64(n), int64(ahead))
}

// noteStreamEnd counts a complete streamed message of size bytes towards its sender's window and
// flight, as routeBuffered does for other messages.
func (cr *connReader) noteStreamEnd(in *inLink, size int) {
	if in.fromRouter || in.isRouted() {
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
