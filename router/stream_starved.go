package router

import (
	"slices"
	"time"

	"qdrouter/amqp"
)

// A session can interleave several streams, and a consumer takes them one at a time. The later streams then close the
// session's window, although they wait for the first, which needs that window. This file ends such a deadlock by
// widening the window (RT F63a).

// starvationPatience is how long the backlog of a closed window must stay unchanged before the window is widened.
const starvationPatience = time.Second

// watchWindow checks a session's closed window until it reopens. The session's connection must be locked.
func (s *session) watchWindow() {
	if s.inLinks.Load() > 1 && !s.routed.Load() && !s.streams.watched {
		s.streams.watched = true
		s.conn.r.postCall(func(co *core) { co.reviewWindow(s, -1) })
	}
}

// reviewWindow lets a session's backlog double if its closed window starves a stream. was is the backlog at the
// previous call. If the memory is full instead, reclaimMemory returns the waiting streams to their senders.
func (co *core) reviewWindow(s *session, was int64) {
	w := &s.streams
	lc := s.conn.lock()
	isClosed := w.closed.Load() && !lc.dead && !s.s.Ended()
	w.watched = isClosed
	backlog := w.backlog.Load()
	var arriving []*stream
	if isClosed && backlog == was {
		arriving = s.arrivingCopies()
	}
	lc.unlock()
	switch {
	case !slices.ContainsFunc(arriving, (*stream).isStarved):
	case co.budget.Full():
		co.requestMemoryCheck()
	default:
		w.widened.Store(2 * backlog)
		co.withConnLocked(s.conn, func(*lockedConn, *batch) { s.reopenWindow() })
	}
	if isClosed {
		co.after(starvationPatience, func() { co.reviewWindow(s, backlog) })
	}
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

// isStarved reports whether the stream's link needs its next part, and other messages may be waiting behind it. That is
// assumed if the link leads to another router. No connection may be locked.
func (s *stream) isStarved() bool {
	lc := s.out.conn.lock()
	defer lc.unlock()
	return s.out.awaitedStream() == s && (lc.opts.Role.OfRouters() || s.out.hasBacklog())
}
