package router

import (
	"slices"
	"time"

	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/slowconsumer"
)

// This file decides whether the path of a client's message is moving but has no space, so that the
// message must wait in the client's reader (RT F94a, F94b). Package budget has the levels.

// A path is where some bytes from one of a client's senders are about to go.
type path struct {
	in    *inLink
	out   *outLink
	bytes int

	inFlight      int  // how much the bytes add to their sender's flight
	isLocal       bool // the bytes count against this router's memory if out cannot send them
	hasWhole      bool // some of the bytes belong to a message that is not streamed
	hasPresettled bool // some of the bytes for a queue belong to a presettled message
	// replacesWindow is set if the bytes are covered (memory_cover.go). The client is then paused as soon as memory is
	// tight and the backlog is large, so that it takes no more of the memory that other clients need.
	replacesWindow bool
	// buffer is set if the bytes are to enlarge the buffer of an incomplete message. The message has
	// no link yet, so out is the link whose backlog is expected to free the memory.
	buffer *budget.Account
	// queue is set instead of out if the bytes are for a queue, and have no broker link yet.
	queue *queueEnd
	// isOverrun is set instead of out if the sender's session has overrun its closed window, wherever its bytes go.
	isOverrun bool
}

// hasFullPath reports whether one of the paths is full, if other clients add ahead bytes first. No
// connection may be locked.
func hasFullPath(paths []path, ahead int, now int64) bool {
	return slices.ContainsFunc(paths, func(p path) bool { return p.isFull(ahead, now) })
}

// isFull reports whether the client must wait for the path: it is moving, has no space for its bytes if other
// clients add ahead bytes first, and cannot be waiting for this client (RT F94c). No connection may be locked.
func (p *path) isFull(ahead int, now int64) bool {
	waitsFor := func(s budget.Shortage) bool { return p.in.conn.consumption(now).AllowsPause(s) }
	switch {
	case p.isOverrun:
		return p.in.sess.overrunsWindow()
	case p.queue != nil:
		return p.hasFullOutbox(ahead, now) && waitsFor(budget.NoOutcomes)
	case p.inFlight > 0 && p.in.hasFullFlight(p.inFlight, ahead) && waitsFor(budget.NoOutcomes):
		return true
	}
	return p.isLocal && p.hasFullBacklog(ahead, now) && waitsFor(p.backlogShortage())
}

// backlogShortage classifies the wait of the path's bytes for a backlog: by the bytes themselves or, if they are for a
// buffer, by the first message of the backlog that is to free the memory. No connection may be locked.
func (p *path) backlogShortage() budget.Shortage {
	isOfStreams := !p.hasWhole
	if p.buffer != nil {
		lc := p.out.conn.lock()
		isOfStreams = p.out.queue.n > 0 && p.out.queue.at(0).stream != nil
		lc.unlock()
	}
	if isOfStreams {
		return budget.StreamBacklog
	}
	return budget.UnstreamedBacklog
}

// consumption describes the peer as a consumer. No connection may be locked.
func (c *Conn) consumption(now int64) budget.Consumption {
	lc := c.lock()
	defer lc.unlock()
	return lc.consumptionAt(now)
}

// consumptionAt describes the peer as a consumer.
func (lc *lockedConn) consumptionAt(now int64) budget.Consumption {
	isReceiving := lc.deliveredAt != 0 && now-lc.deliveredAt < slowconsumer.AbandonAfter
	return budget.Consumption{IsReceiving: isReceiving, HasLargeBacklog: lc.queuedBytes > lc.r.budget.Share()}
}

// hasFullOutbox is isFull for messages that their sender's outbox is to keep. Messages that are
// merely on their way to a healthy queue do not make it full, unless they take 1/512 of the memory.
func (p *path) hasFullOutbox(ahead int, now int64) bool {
	lc, qe := p.in.conn.lock(), p.queue
	defer lc.unlock()
	isBehind := qe.kept.IsHolding() || !lc.account.IsLight(p.bytes)
	earlier := qe.kept.Len() - int(oneIf(qe.kept.Arriving() != nil)) // the bytes may continue a message, which cannot leave without them
	isFull := lc.account.PausesOutbox(ahead, p.bytes) || (p.replacesWindow && lc.account.OverShare())
	return earlier > 0 && isBehind && isFull && (qe.isMoving(now) || lc.mayWaitForStoppedQueue(p))
}

// mayWaitForStoppedQueue reports whether the client may be paused although the path's queue takes nothing. The
// presettled messages that were in flight when its window closed would otherwise be dropped. A client with a
// receiver is exempt, because the queue may be waiting for that client.
func (lc *lockedConn) mayWaitForStoppedQueue(p *path) (may bool) {
	if may = p.hasPresettled && p.in.sess.streams.keepsTooMuch; may {
		lc.forEachLink(func(l *link) { may = may && l.out == nil })
	}
	return may
}

// isMoving reports whether a sender's queue has recently been sent a message by this router or accepted
// one, or has only just been reached. Until it stops, its clients are paused, and their waiting messages
// are not reclaimed. Movement says nothing about the one shard that a group needs. The sender's
// connection must be locked.
func (qe *queueEnd) isMoving(now int64) bool {
	if len(qe.links) == 0 || qe.kept.NeedsSpecificShards() {
		return false
	}
	return now-max(qe.links[0].entry.movedAt.Load(), qe.links[0].begunAt) < queuePatience
}

// queuePatience is the time in nanoseconds after which a queue that takes no message has stopped. A full
// queue takes none until it has drained a part of its size. The time is shorter than go-amqp's
// WriteTimeout.
const queuePatience = int64(20 * time.Second)

// hasFullBacklog is isFull for the memory of this router. An idle link takes the first client's
// bytes in any case, because nothing that it could send would make space for them.
func (p *path) hasFullBacklog(ahead int, now int64) bool {
	if !p.in.conn.r.budget.Tight() {
		return false
	}
	isHeavy := p.buffer != nil || max(p.in.heldBytes(), int64(p.bytes)) > smallReadSize
	pausesEarly := p.replacesWindow && p.in.sess.streams.backlog.Load() > minStreamBacklog && !p.in.conn.hasQueuedDeliveries()
	lc := p.out.conn.lock()
	defer lc.unlock()
	account := p.buffer
	if account == nil {
		account = lc.backlogOf(p.out)
	}
	isIdle := !p.out.hasBacklog() && (ahead == 0 || p.buffer != nil)
	if isIdle || lc.hasStopped(p.out, now) {
		return false
	}
	lc.noteBacklog(p.out)
	return account.Pauses(isHeavy, ahead+p.bytes) || (pausesEarly && account.OverShare())
}

// hasQueuedDeliveries reports whether messages wait for the peer's consumers. Their senders may be waiting for
// credit that a pause of the peer would hide. No connection may be locked.
func (c *Conn) hasQueuedDeliveries() bool {
	defer c.lock().unlock()
	return c.locked.queuedBytes > 0
}

// heldBytes estimates the size of the sender's messages that hold credit. No connection may be
// locked.
func (in *inLink) heldBytes() int64 {
	defer in.conn.lock().unlock()
	return in.sess.streams.backlog.Load() + in.window.BytesOf(in.held())
}

// hasStopped reports whether a link has been unable to send for so long that its senders no longer
// wait for it. The time for which the consumer itself is paused counts, so that clients that are
// paused for each other continue.
func (lc *lockedConn) hasStopped(out *outLink, now int64) bool {
	out = out.linkAhead()
	switch {
	case out.closed || out.isHalted():
		return true
	case out.rateLimited.Load(), lc.awaitsTurn(out, now):
		return false
	case out.noCreditSince != 0 && (out.queue.n == 0 || !out.queue.at(0).started):
		return now-out.noCreditSince-lc.networkPatience() >= slowconsumer.AbandonAfter
	case out.stall.blockedAt != 0:
		return now-lc.blockedSince(out) >= slowconsumer.AbandonAfter
	}
	s := out.awaitedStream()
	return s != nil && now-s.movedAt >= slowconsumer.AbandonAfter
}

// awaitsTurn reports whether the link has part of a streamed message for another router, while that
// message's address takes large messages. A router holds back each such link until its message is
// next, which can take as long as all earlier messages need.
func (lc *lockedConn) awaitsTurn(out *outLink, now int64) bool {
	if out.queue.n == 0 {
		return false
	}
	s := out.queue.at(0).stream
	return s != nil && s.address != nil && !s.awaitsChunks() && now-s.address.large.Load()-lc.networkPatience() < slowconsumer.AbandonAfter
}

// hasBacklog reports whether more waits on the link than one streamed message that lacks its next part.
// The link's connection must be locked.
func (out *outLink) hasBacklog() bool { return out.queue.n > int(oneIf(out.awaitedStream() != nil)) }

// awaitedStream returns the streamed message whose next part the link needs before it can send
// anything, or nil. The link's connection must be locked.
func (out *outLink) awaitedStream() *stream {
	if out.queue.n == 0 {
		return nil
	}
	if s := out.queue.at(0).stream; s != nil && s.awaitsChunks() {
		return s
	}
	return nil
}

// isAwaited reports whether a backlog without space may be waiting for more of the stream. That is
// assumed if the stream leads to another router. No connection may be locked.
func (s *stream) isAwaited() bool {
	lc := s.out.conn.lock()
	defer lc.unlock()
	return s.out.awaitedStream() == s && (lc.opts.Role.OfRouters() || (s.out.hasBacklog() && lc.backlogOf(s.out).Pauses(true, int(lc.r.budget.Share()))))
}

// noteBacklog records out as the link for which incomplete messages wait (awaitBuffer), if sending
// its backlog will free memory that is needed. The link must not have stopped.
func (lc *lockedConn) noteBacklog(out *outLink) {
	if a := lc.backlogOf(out); a.OverShare() || (lc.r.budget.Full() && out.queuedBytes > smallReadSize) {
		lc.r.memory.fullLink.Store(out)
	}
}
