package router

import (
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

	messages int  // how many complete messages the bytes are
	isLocal  bool // the bytes count against this router's memory if out cannot send them
	isOnward bool // the bytes will count as the sender's flight through other routers
	// buffer is set if the bytes are to enlarge the buffer of an incomplete message. The message has
	// no link yet, so out is the link whose backlog is expected to free the memory.
	buffer *budget.Account
}

// isFull reports whether the path is moving, but has no space for its bytes if other clients add
// ahead bytes first. No connection may be locked.
func (p *path) isFull(ahead int, now int64) bool {
	return (p.isOnward && p.in.hasFullFlight(p.bytes, ahead, now)) || (p.isLocal && p.hasFullBacklog(ahead, now))
}

// hasFullBacklog is isFull for the memory of this router. An idle link takes the first client's
// bytes in any case, because nothing that it could send would make space for them.
func (p *path) hasFullBacklog(ahead int, now int64) bool {
	if !p.in.conn.r.budget.Tight() {
		return false
	}
	isHeavy := p.buffer != nil || max(p.in.heldBytes(), int64(p.bytes)) > smallReadSize
	lc := p.out.conn.lock()
	defer lc.unlock()
	account := p.buffer
	if account == nil {
		account = lc.backlogOf(p.out)
	}
	isIdle := p.out.queue.n == 0 && (ahead == 0 || p.buffer != nil)
	if isIdle || lc.hasStopped(p.out, now) {
		return false
	}
	lc.noteBacklog(p.out)
	return account.Pauses(isHeavy, ahead+p.bytes)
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
	switch {
	case out.closed || out.isHalted():
		return true
	case out.rateLimited.Load():
		return false
	case out.noCreditSince != 0 && (out.queue.n == 0 || !out.queue.at(0).started):
		return now-out.noCreditSince-lc.networkPatience() >= slowconsumer.AbandonAfter
	case out.stall.blockedAt != 0:
		return now-lc.blockedSince(out) >= slowconsumer.AbandonAfter
	}
	s := out.awaitedStream()
	return s != nil && now-s.movedAt >= slowconsumer.AbandonAfter
}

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

// isAwaited reports whether the stream's link can send nothing until more of the stream arrives. No
// connection may be locked.
func (s *stream) isAwaited() bool {
	defer s.out.conn.lock().unlock()
	return s.out.awaitedStream() == s
}

// noteBacklog records out as the link for which incomplete messages wait (awaitBuffer), if sending
// its backlog will free memory that is needed. The link must not have stopped.
func (lc *lockedConn) noteBacklog(out *outLink) {
	if a := lc.backlogOf(out); a.OverShare() || (lc.r.budget.Full() && out.queuedBytes > smallReadSize) {
		lc.r.memory.fullLink.Store(out)
	}
}
