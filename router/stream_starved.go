package router

import (
	"sync"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/timing"
)

// A session can interleave several streams, and a consumer takes them one at a time. The later streams then close the
// session's window, although they wait for the first, which needs that window. This file ends such a deadlock: bytes
// that wait behind an unfinished stream of their own session stop counting against its window (RT F63a).

// watchWindow checks a session's closed window until it reopens. The session's connection must be locked.
func (s *session) watchWindow() {
	if (s.inLinks.Load() > 1 || s.belongsToClient()) && !s.streams.watched {
		s.streams.watched = true
		s.pollWindow(timing.Backoff{First: 50 * time.Millisecond, Max: time.Second}, (*core).reviewWindow)
	}
}

// reviewWindow reopens a window if the shortage of memory has ended, and otherwise ends the deadlocks of its session. It
// reports whether the window was still closed. Above 11/16 of
// messageMemory, it leaves the deadlocks to reclaimMemory.
func (co *core) reviewWindow(s *session) (isClosed bool) {
	lc := s.conn.lock()
	isClosed = s.streams.closed.Load() && !lc.dead && !s.s.Ended()
	s.streams.watched = isClosed
	var arriving []*stream
	switch {
	case !isClosed:
	case s.streams.backlog.Load() <= s.backlogLimit()/2:
		defer co.withConnLocked(s.conn, func(*lockedConn, *batch) { s.reopenWindow() })
	case s.inLinks.Load() == 1:
	case co.budget.Full():
		co.requestMemoryCheck()
	default:
		arriving = s.arrivingCopies()
	}
	lc.unlock()

	byConn := map[*Conn][]*stream{}
	for _, first := range arriving {
		byConn[first.out.conn] = append(byConn[first.out.conn], first)
	}
	for c, streams := range byConn {
		co.withConnLocked(c, func(lc *lockedConn, b *batch) {
			blocked := sync.OnceValue(func() []*outLink { return lc.blockedStreamLinks(b.now) })
			for _, first := range streams {
				first.exemptStreamsBehind(blocked, b)
			}
		})
	}
	return isClosed
}

// arrivingCopies returns the copies of the session's streamed messages that lack their last frame. The session's
// connection must be locked.
func (s *session) arrivingCopies() (copies []*stream) {
	s.s.Links(func(l *amqp.Link) {
		if in, ok := l.Owner.(*inLink); ok {
			if streams := in.copies.Load(); streams != nil {
				copies = append(copies, *streams...)
			}
		}
	})
	return copies
}

// blockedStreamLinks returns the streaming links whose window the next router has kept closed for longer than a
// network may pause, and the links that wait for those.
func (lc *lockedConn) blockedStreamLinks(now int64) (blocked []*outLink) {
	if !lc.opts.Role.OfRouters() {
		return nil
	}
	lc.forEachLink(func(l *link) {
		if l.out == nil || l.linkType != linkStream {
			return
		}
		if ahead := l.out.linkAhead(); ahead.sess.s.OutWindow() == 0 && ahead.stall.blockedAt != 0 && now > lc.blockedSince(ahead) {
			blocked = append(blocked, l.out)
		}
	})
	return blocked
}

// exemptStreamsBehind ends the backpressure of the streams of the same session that wait until more of s has
// arrived. The queues of another router are unknown. So a stream counts as waiting there if it has the same address,
// and blocked returns its link. The connection of s.out must be locked.
func (s *stream) exemptStreamsBehind(blocked func() []*outLink, b *batch) {
	if s.out.awaitedStream() != s {
		return
	}
	exemptOn := func(out *outLink) {
		for it := range out.queue.all() {
			if later := it.stream; later != nil && later != s && later.from.sess == s.from.sess && later.address == s.address {
				later.endBackpressure(b)
			}
		}
	}
	exemptOn(s.out)
	if s.address != nil {
		for _, out := range blocked() {
			exemptOn(out)
		}
	}
}
