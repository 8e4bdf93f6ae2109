package router

import (
	"time"

	"qdrouter/amqp"
)

// This file decides whether a blocked link is only slow, or stuck (MG 18.4). It is stuck once it has
// waited for stuckLimit without progress.
//
//   - A settlement is progress, unless the message is released, modified or abandoned. So is each part of
//     the link's oldest message, if that is streamed and the link takes the part.
//   - The wait begins with the link's oldest message. A series of releases from a backlog keeps that
//     message young, so the wait then begins with the first release. Modified and abandoned messages
//     count as released.

// stuckLimit is how long a blocked link must make no progress to count as stuck, and not as busy.
const stuckLimit = 30 * time.Second

// codeAbandoned stands for the outcome of a message that its sender or the router has settled before
// its receiver gave it one. No AMQP state has this code.
const codeAbandoned = 1

// linkProgress has the times of a link's progress, in seconds on the router's clock, rounded up. 0 = never.
type linkProgress struct {
	movedAt uint32
	// The first and the last release of a series. The series ends at progress, when the backlog is empty, or after a pause of stuckLimit.
	firstReleaseAt, lastReleaseAt uint32
}

func (p *linkProgress) noteMoved(second uint32) { p.movedAt, p.lastReleaseAt = second+1, 0 }

// noteSettled records a settlement with the outcome code. hasBacklog says that the link's consumer has further queued or unsettled messages.
func (p *linkProgress) noteSettled(code uint64, hasBacklog bool, second uint32) {
	switch {
	case code != amqp.CodeReleased && code != amqp.CodeModified && code != codeAbandoned:
		p.noteMoved(second)
	case !hasBacklog:
		p.lastReleaseAt = 0
	case p.isReleasing(int64(second) * 1e9):
		p.lastReleaseAt = second + 1
	default:
		p.firstReleaseAt, p.lastReleaseAt = second+1, second+1
	}
}

func (p *linkProgress) isReleasing(now int64) bool {
	return p.lastReleaseAt != 0 && time.Duration(now-int64(p.lastReleaseAt)*1e9) < stuckLimit
}

// isSlow reports whether a blocked link is not stuck. oldestAt is when its oldest message arrived, or
// when it lost its credit. Both times are in nanoseconds on the router's clock.
func (p *linkProgress) isSlow(oldestAt, now int64) bool {
	waitingSince := oldestAt
	if p.isReleasing(now) {
		waitingSince = min(oldestAt, int64(p.firstReleaseAt)*1e9)
	}
	return time.Duration(now-max(waitingSince, int64(p.movedAt)*1e9)) < stuckLimit
}

// noteStreamMoved records progress for a part of the link's oldest message, unless the message still waits for credit.
func (out *outLink) noteStreamMoved(s *stream, second uint32) {
	if out.queue.n == 0 {
		return
	}
	head := out.queue.at(0)
	isOldest := head.stream == s && (out.first == nil || out.first == head.copy)
	if isOldest && (head.started || out.amqp.Credit() > 0) {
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
