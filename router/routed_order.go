package router

import (
	"slices"

	"qdrouter/amqp"
)

// A lane preserves the order of the frames that a session with routed links sends, while the next
// transfer is blocked by the peer's window or a full socket. Every later frame waits in the lane. A
// delivery that only lacks link credit waits in its link's queue instead, and does not block the
// session.
//
// Dispositions and flows need no window. A peer may not open its window until it gets one of them,
// so they eventually bypass the blocked transfers: after laneWait without progress, or when more
// than laneMax of them wait.
type lane struct {
	blockers   int // outgoing links whose next transfer waits for window or output space
	entries    []*laneEntry
	bypassable int   // entries that need no window
	bypassing  bool  // entries that need no window bypass the lane until transfers move again
	running    bool  // an entry is being run, and must not be queued again
	listed     bool  // in routedOutput.lanes
	progressAt int64 // time of the last progress, in nanoseconds on the router's clock
}

// A laneEntry is one deferred action that waits, in order, behind a session's blocked transfer.
type laneEntry struct {
	do        func(b *batch) // performs the deferred action; nil = already done
	canBypass bool           // a disposition or flow, which needs no window
	transfer  *outTransfer   // the message, or part of a message, that the entry sends; otherwise nil
	id        amqp.Serial    // incoming id of the delivery; if presettled, that of an earlier delivery on the link
}

const (
	laneWait = 1e9
	laneMax  = 4096
)

// blockLane records that the link's next transfer waits for window or output space, so that the
// later frames of its session must wait behind it to stay in order.
func (lc *lockedConn) blockLane(out *outLink) {
	out.blocksLane = true
	out.sess.lane.blockers++
}

// unblockLane records that the link no longer blocks the later frames of its session.
func (lc *lockedConn) unblockLane(out *outLink) {
	if out.blocksLane {
		out.blocksLane = false
		out.sess.lane.blockers--
	}
}

// dropLanes frees the frames that wait behind blocked transfers on a connection that has ended.
func (o *routedOutput) dropLanes() { o.lanes = nil }

// mustWaitInLane reports whether the session's next frame has to wait behind a blocked transfer.
// passes is true for a frame that needs no window.
func (lc *lockedConn) mustWaitInLane(s *session, passes bool) bool {
	l := &s.lane
	isBlocked := l.blockers > 0 || len(l.entries) > 0 || s.s.AbortWaits()
	blocksFrame := isBlocked && !l.running && !(passes && l.bypassing)
	return blocksFrame && !lc.dead && !s.s.Ended()
}

// appendToLane adds an entry at the end of the session's lane, the frames that wait behind a
// blocked transfer, and starts the laneWait timer if the lane was idle. If more than laneMax
// dispositions and flows then wait, it sends them at once.
func (lc *lockedConn) appendToLane(s *session, b *batch, t *laneEntry) {
	l := &s.lane
	if !l.listed {
		l.listed = true
		l.progressAt = b.now
		lc.routes.lanes = append(lc.routes.lanes, s)
		if lc.routed.laneDue.CompareAndSwap(0, b.now+laneWait) {
			lc.r.timers.wakeBy(lc.Conn, b.now+laneWait)
		}
	}
	l.entries = append(l.entries, t)
	if t.canBypass {
		l.bypassable++
		if l.bypassable > laneMax {
			lc.bypassLane(s, b)
		}
	}
}

// deferTransfer puts a message on a routed link, or a part of one, in line behind the session's
// blocked transfer. It copies bytes that o does not own, takes over o's span, and charges the
// transfer as queued until it is sent.
func (lc *lockedConn) deferTransfer(o *outTransfer, b *batch) {
	lc.fair.stamp(o, b.now)
	cp, out, n := *o, o.out, len(o.parts[0])
	o.span = nil // cp takes over the span
	if !o.owned {
		data := append(append(make([]byte, 0, n+len(o.parts[2])), o.parts[0]...), o.parts[2]...)
		cp.parts[0], cp.owned = data[:n:n], true
		if o.parts[2] != nil {
			cp.parts[2] = data[n:]
		}
	}
	if o.kind != transferChunk {
		out.counts.Undelivered++
	}
	lc.addRoutedBacklog(out, n, b)
	kept := n + queuedOverhead
	lc.chargeQueued(out, kept)
	t := &laneEntry{transfer: &cp}
	if n := len(out.pair.waitingTransfers); o.copy != nil {
		t.id = o.copy.d.id
	} else if n > 0 {
		t.id = out.pair.waitingTransfers[n-1].id
	}
	enlisted := lc.enlistDelivery(out, o.state)
	t.do = func(b *batch) {
		defer lc.delist(out, enlisted)
		lc.chargeQueued(out, -kept)
		if !out.closed { // otherwise closing the link has reset these counts
			out.pair.waitingTransfers = out.pair.waitingTransfers[1:]
			if cp.kind != transferChunk {
				out.counts.Undelivered--
			}
		}
		lc.transmit(&cp, b)
		if !out.closed {
			lc.addRoutedBacklog(out, -n, b)
		}
	}
	out.pair.waitingTransfers = append(out.pair.waitingTransfers, t)
	lc.appendToLane(out.sess, b, t)
}

// findInLane returns the first transfer of a delivery that waits behind its session's blocked
// transfer, or nil. It relies on ids ascending within a link.
func (lc *lockedConn) findInLane(out *outLink, dc *deliveryCopy) *outTransfer {
	if !out.isRouted() {
		return nil
	}
	i, _ := slices.BinarySearchFunc(out.pair.waitingTransfers, dc.d.id, func(t *laneEntry, id amqp.Serial) int { return int(t.id.Diff(id)) })
	for ; i < len(out.pair.waitingTransfers) && out.pair.waitingTransfers[i].id == dc.d.id; i++ {
		if o := out.pair.waitingTransfers[i].transfer; o.copy == dc {
			return o
		}
	}
	return nil
}

// releaseLaneEntries runs at once a closed link's transfers that wait behind a blocked transfer,
// which releases their deliveries.
func (lc *lockedConn) releaseLaneEntries(out *outLink, b *batch) {
	for _, t := range out.pair.waitingTransfers {
		do := t.do
		t.do = nil
		do(b)
	}
	out.pair.waitingTransfers = nil
}

// bypassLane sends a session's waiting dispositions and flows ahead of its blocked transfers,
// because the peer may not open its window until it gets them. Later ones also go ahead until
// transfers move again.
func (lc *lockedConn) bypassLane(s *session, b *batch) {
	l := &s.lane
	l.bypassing = true
	l.running = true
	l.bypassable = 0
	kept := l.entries[:0]
	for _, t := range l.entries {
		if t.canBypass {
			t.do(b)
		} else if t.do != nil {
			kept = append(kept, t)
		}
	}
	clear(l.entries[len(kept):])
	l.entries = kept
	l.running = false
}

// expireLaneWaits sends dispositions and flows ahead of the blocked transfers in each session that
// has made no progress for laneWait, and flushes the output. The caller must hold no connection's
// lock.
func (c *Conn) expireLaneWaits(now int64) {
	if due := c.routed.laneDue.Load(); due == 0 || now < due {
		return
	}
	b := c.r.newBatch()
	lc := c.lock()
	lc.ensureOutputBuffer()
	c.routed.laneDue.Store(0)
	for _, s := range lc.routes.lanes {
		switch l := &s.lane; {
		case l.bypassing:
		case now-l.progressAt >= laneWait:
			lc.bypassLane(s, b)
		default:
			c.routed.laneDue.Store(now + laneWait)
		}
	}
	b.scheduleFlush(c)
	lc.unlock()
	b.finish()
}

// advanceLanes sends the commits that no longer have to wait, then each session's frames that
// waited behind a blocked transfer, in order, until it blocks again.
func (lc *lockedConn) advanceLanes(b *batch) {
	lc.sendReadyCommits(b)
	if len(lc.routes.lanes) == 0 {
		return
	}
	defer lc.sendReadyCommits(b) // commits may have been waiting for the lanes' entries
	lanes := lc.routes.lanes
	lc.routes.lanes = nil
	lc.routed.laneDue.Store(0)
	for _, s := range lanes {
		l := &s.lane
		lc.advanceLane(s, b)
		if len(l.entries) == 0 && !l.bypassing {
			l.entries = nil
			l.listed = false
			continue
		}
		lc.routes.lanes = append(lc.routes.lanes, s)
		if due := lc.routed.laneDue.Load(); !l.bypassing && (due == 0 || l.progressAt+laneWait < due) {
			lc.routed.laneDue.Store(l.progressAt + laneWait)
		}
	}
}

// advanceLane sends a session's frames that waited behind a blocked transfer, until none is left or
// a transfer blocks again. The session stays in routedOutput.lanes.
func (lc *lockedConn) advanceLane(s *session, b *batch) {
	l := &s.lane
	l.running = true
	n := 0
	for n < len(l.entries) && lc.mayRunLaneEntry(s) {
		t := l.entries[n]
		l.entries[n] = nil
		n++
		if t.canBypass {
			l.bypassable--
		}
		if t.do != nil {
			t.do(b)
		}
	}
	l.running = false
	if n > 0 || l.blockers == 0 {
		l.bypassing = false
		l.progressAt = b.now
	}
	l.entries = l.entries[n:]
}

// mayRunLaneEntry reports whether the next deferred frame of a session may be handled: no transfer
// or abort is blocked, or the session or its connection has ended.
func (lc *lockedConn) mayRunLaneEntry(s *session) bool {
	return (s.lane.blockers == 0 && !s.s.AbortWaits()) || lc.dead || s.s.Ended()
}
