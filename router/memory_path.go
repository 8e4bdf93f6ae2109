package router

import (
	"slices"
	"time"

	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/slowconsumer"
)

// This file gathers the facts about the path of a client's message, from which [budget.Path] decides whether the
// client is paused and whether its session window may close (RT F63, F94a, F94b).

// A path is where some bytes from one of a client's senders are about to go.
type path struct {
	in    *inLink
	out   *outLink
	bytes int

	inFlight int  // how much the bytes add to their sender's flight
	isLocal  bool // the bytes count against this router's memory if out cannot send them
	hasWhole bool // some of the bytes belong to a message that is not streamed

	hasPresettled, hasUnsettled, isCovered bool // see [budget.Path]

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

// isFull reports whether the client must wait for the path, if other clients add ahead bytes first. No connection may
// be locked.
func (p *path) isFull(ahead int, now int64) bool {
	fill := budget.Small
	switch {
	case p.isOverrun:
		return p.in.sess.overrunsWindow()
	case p.queue != nil:
		fill = p.outboxFill(ahead)
	case p.inFlight > 0 && p.in.hasFullFlight(p.inFlight, ahead) && p.in.conn.consumption(now).AllowsPause(budget.NoOutcomes):
		return true
	case p.isLocal && p.in.conn.r.budget.Tight():
		fill = p.backlogFill(ahead, now)
	}
	return fill != budget.Small && p.describe(now).Pauses(fill)
}

// describe returns the facts about a path to a link or queue. No connection may be locked.
func (p *path) describe(now int64) budget.Path {
	d := budget.Path{Client: p.in.conn.consumption(now), HasPresettled: p.hasPresettled, HasUnsettled: p.hasUnsettled, IsCovered: p.isCovered}
	if p.queue != nil {
		lc := p.in.conn.lock()
		defer lc.unlock()
		d.Shortage, d.HasStopped, d.IsWindowClosed = budget.NoOutcomes, !p.queue.isMoving(now), p.in.sess.streams.keepsTooMuch
		if d.HasStopped && d.IsWindowClosed {
			lc.forEachLink(func(l *link) { d.HasReceiver = d.HasReceiver || l.out != nil })
		}
		return d
	}
	lc := p.out.conn.lock()
	defer lc.unlock()
	d.Shortage, d.HasStopped = budget.StreamBacklog, lc.hasStopped(p.out, now)
	// A buffer waits for the first message of the backlog that is to free the memory.
	if q := &p.out.queue; p.hasWhole || (p.buffer != nil && (q.n == 0 || q.at(0).stream == nil)) {
		d.Shortage = budget.UnstreamedBacklog
	}
	return d
}

// consumption describes the peer as a consumer. No connection may be locked.
func (c *Conn) consumption(now int64) budget.Consumption {
	lc := c.lock()
	defer lc.unlock()
	return budget.Consumption{
		IsReceiving:         lc.deliveredAt != 0 && now-lc.deliveredAt < slowconsumer.AbandonAfter,
		HasQueuedDeliveries: lc.queuedBytes > 0,
		HasLargeBacklog:     lc.queuedBytes > lc.r.budget.Share(),
	}
}

// outboxFill returns the fill for messages that their sender's outbox is to keep. Messages that are merely on their
// way to a healthy queue do not count, unless they take 1/512 of the memory. No connection may be locked.
func (p *path) outboxFill(ahead int) budget.Fill {
	lc, kept := p.in.conn.lock(), p.queue.kept
	defer lc.unlock()
	isBehind := kept.IsHolding() || !lc.account.IsLight(p.bytes)
	earlier := kept.Len() - int(oneIf(kept.Arriving() != nil)) // the bytes may continue a message, which cannot leave without them
	switch {
	case earlier <= 0 || !isBehind:
	case lc.account.PausesOutbox(ahead, p.bytes):
		return budget.Full
	case lc.account.OverShare():
		return budget.Large
	}
	return budget.Small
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

// backlogFill returns the fill of the link's backlog while memory is tight. An idle link takes the first client's
// bytes in any case, because nothing that it could send would make space for them. No connection may be locked.
func (p *path) backlogFill(ahead int, now int64) budget.Fill {
	isHeavy := p.buffer != nil || max(p.in.heldBytes(), int64(p.bytes)) > smallReadSize
	lc := p.out.conn.lock()
	defer lc.unlock()
	account := p.buffer
	if account == nil {
		account = lc.backlogOf(p.out)
	}
	if isIdle := !p.out.hasBacklog() && (ahead == 0 || p.buffer != nil); isIdle {
		return budget.Small
	}
	if !lc.hasStopped(p.out, now) {
		lc.noteBacklog(p.out)
	}
	switch {
	case account.Pauses(isHeavy, ahead+p.bytes):
		return budget.Full
	case account.OverShare() && p.in.sess.streams.backlog.Load() > minStreamBacklog:
		return budget.Large
	}
	return budget.Small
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
	case out.isRateLimited(), lc.awaitsTurn(out, now):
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
