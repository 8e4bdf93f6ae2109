package router

import "time"

// This file decides whether a blocked link is only slow, or stuck (MG 18.4). It is stuck once it has
// waited for stuckLimit without progress.
//
//   - A message makes progress when it is settled, unless it returns to be delivered again. The link's
//     oldest message also makes progress while it is streamed.
//   - The wait begins with the link's oldest message, or with an earlier run of returned messages.

// stuckLimit is how long a blocked link must make no progress to count as stuck, and not as busy.
const stuckLimit = 30 * time.Second

// linkProgress has the times of a link's progress, in seconds on the router's clock, rounded up. 0 = never.
type linkProgress struct {
	movedAt uint32
	// The first and the last return of the latest run of returns. A pause of stuckLimit ends a run.
	returnsBeganAt, returnedAt uint32
}

func (p *linkProgress) noteMoved(second uint32) { p.movedAt = second + 1 }

// noteReturned records that a message was released or modified.
func (p *linkProgress) noteReturned(second uint32) {
	if !p.isReturning(int64(second) * 1e9) {
		p.returnsBeganAt = second + 1
	}
	p.returnedAt = second + 1
}

func (p *linkProgress) isReturning(now int64) bool {
	return p.returnedAt != 0 && time.Duration(now-int64(p.returnedAt)*1e9) < stuckLimit
}

// isSlow reports whether a blocked link is not stuck. oldestAt is when its oldest message arrived, or
// when it lost its credit. Both times are in nanoseconds on the router's clock.
func (p *linkProgress) isSlow(oldestAt, now int64) bool {
	waitingSince := oldestAt
	if p.isReturning(now) {
		waitingSince = min(oldestAt, int64(p.returnsBeganAt)*1e9)
	}
	return time.Duration(now-max(waitingSince, int64(p.movedAt)*1e9)) < stuckLimit
}

// noteStreamMoved records that a part of a queued stream has arrived or was sent.
func (out *outLink) noteStreamMoved(s *stream, second uint32) {
	if out.queue.n == 0 {
		return
	}
	if head := out.queue.at(0); head.stream == s && (out.first == nil || out.first == head.copy) {
		out.counts.progress.noteMoved(second)
	}
}

// noteUploadMoved records that a part of a sender's stream has arrived. It locks the connection at most once a second.
func (cr *connReader) noteUploadMoved(p *partialDelivery) {
	if p.d == nil || p.notedAt == cr.b.second {
		return
	}
	p.notedAt = cr.b.second
	defer cr.lock().unlock()
	if p.in.first == p.d {
		p.in.counts.progress.noteMoved(p.notedAt)
	}
}
