package broker

import (
	"time"

	"qdrouter/broker/internal/quota"
)

// A topic with many subscriptions publishes its messages in background jobs. If the subscriptions
// delivered after each message, every receipt would need a write, an acknowledgement and a dequeue of
// its own. So one job publishes a burst of the waiting messages, and subscriptions that have caught up
// deliver them together when the job ends. A lone message is not delayed.

// A burst ends at the first of these limits.
const (
	maxBurst     = 32                     // messages
	maxBurstTime = 250 * time.Millisecond // since its first message was matched
	burstsIn     = 16                     // its copies take this part of the smallest memory quota
)

// A burst is the series of messages that one job publishes.
type burst struct {
	began     time.Time
	published int
	bytes     int64   // of all copies, as quotas count them
	held      []*node // the subscriptions that have waited for the burst's end
}

// publishBurst publishes the topic's oldest waiting message, and further ones while subscriptions wait for them.
func (t *topic) publishBurst(k *core, y yielder, n *node) {
	b := &burst{}
	for t.publishOldest(k, y, n, b) && len(b.held) > 0 && b.hasRoom(k, n) {
	}
	for _, s := range b.held {
		if s.subscription.burst == b {
			s.subscription.burst = nil
			s.deferService(k)
		}
	}
}

// hasRoom reports whether a further message waits at the topic n, and may join the burst.
func (b *burst) hasRoom(k *core, n *node) bool {
	if len(n.parked.messages) == 0 || b.published >= maxBurst || k.turns.stopped {
		return false
	}
	return b.bytes < k.quotas.Smallest()/burstsIn && time.Since(b.began) < maxBurstTime
}

// add counts a message that is about to be published as that many copies. It reports whether their
// subscriptions should wait for the next message.
func (b *burst) add(k *core, n *node, copies int, size uint32) (holds bool) {
	if b.published++; b.published == 1 {
		b.began = time.Now()
	}
	b.bytes += int64(copies) * (int64(size) + copyOverhead)
	return copies > k.workQuantum && b.hasRoom(k, n)
}

// hold makes a subscription that has just got a copy wait for the end of the burst, unless it has a
// backlog from before. A subscription that nears a limit stops waiting, because it could lose messages.
func (b *burst) hold(k *core, s *node) {
	isNearQuota := s.onDemand != nil && k.quotas.IsShort(&s.onDemand.QueueAccount, quota.Usage{}, false)
	switch sub := s.subscription; {
	case isNearQuota || !s.q.HasSpareSpace():
		sub.burst = nil
	case sub.burst == nil && s.q.Available() == 1:
		sub.burst, b.held = b, append(b.held, s)
	}
}

// awaitsBurst reports whether the subscription must not deliver yet. s may be nil.
func (s *subscription) awaitsBurst() bool { return s != nil && s.burst != nil }
