package router

import (
	"time"
	"weak"

	"qdrouter/amqp"
	"qdrouter/internal/timing"
)

// A session can interleave several streams, and a consumer takes them one at a time. The later streams then close the
// session's window, although they wait for the first, which needs that window. This file ends such a deadlock: bytes
// that wait behind an unfinished stream of their own session stop counting against its window (RT F63a).

// watchWindow checks a session's closed window until it reopens. The session's connection must be locked.
func (s *session) watchWindow() {
	if s.inLinks.Load() > 1 && !s.streams.watched {
		s.streams.watched = true
		s.conn.r.postCall(func(co *core) { co.reviewWindow(s, 0) })
	}
}

// reviewWindow ends the deadlocks of a session whose window is closed. Above 11/16 of messageMemory, it leaves
// them to reclaimMemory. pause is the previous polling interval.
func (co *core) reviewWindow(s *session, pause time.Duration) {
	lc := s.conn.lock()
	isClosed := s.streams.closed.Load() && !lc.dead && !s.s.Ended()
	s.streams.watched = isClosed
	arriving := s.arrivingCopies()
	lc.unlock()
	if !isClosed {
		return
	}
	if co.budget.Full() {
		co.requestMemoryCheck()
	} else {
		for _, first := range arriving {
			co.withConnLocked(first.out.conn, func(lc *lockedConn, b *batch) {
				for _, later := range lc.streamsBehind(first, b.now) {
					later.endBackpressure(b)
				}
			})
		}
	}
	pause = timing.Backoff{First: 50 * time.Millisecond, Max: time.Second}.Next(pause)
	ref := weak.Make(s) // the timer must not keep a closed connection in memory
	co.after(pause, func() {
		if s := ref.Value(); s != nil {
			co.reviewWindow(s, pause)
		}
	})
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

// streamsBehind returns the streams of the same session that wait until more of first has arrived. The queues of
// another router are unknown. So a stream counts as waiting there if it has the same address, and that router has
// kept its window closed for longer than a network may pause.
func (lc *lockedConn) streamsBehind(first *stream, now int64) (behind []*stream) {
	if first.out.awaitedStream() != first {
		return nil
	}
	addFrom := func(out *outLink) {
		for it := range out.queue.all() {
			if s := it.stream; s != nil && s != first && s.from.sess == first.from.sess && s.address == first.address {
				behind = append(behind, s)
			}
		}
	}
	addFrom(first.out)
	if first.address != nil {
		lc.forEachLink(func(l *link) {
			if out := l.out; out != nil && l.linkType == linkStream && out.sess.s.OutWindow() == 0 && out.stall.blockedAt != 0 && now > lc.blockedSince(out) {
				addFrom(out)
			}
		})
	}
	return behind
}
