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
	maxBurst     = 32                     // the messages in a burst
	maxBurstTime = 250 * time.Millisecond // the time since a burst's first message was matched
	burstsIn     = 16                     // a burst's copies may take the smallest memory quota divided by this
)

// A subscription does not wait for a burst if one of its messages expires within soonExpiry. That is
// far longer than a burst, because the last publish may take long.
const soonExpiry = 10 * time.Second

// A burst is the series of messages that one job publishes.
type burst struct {
	began     time.Time // when the first message was matched
	published int       // the number of messages so far
	continues bool      // the topic's next waiting message may join the burst
	bytes     int64     // the size of all copies so far, as quotas count it
	held      []*node   // the subscriptions that have waited for the burst's end
}

// publishBurst publishes the topic's oldest waiting message, and further ones while subscriptions wait for them.
func (t *topic) publishBurst(k *core, y yielder, n *node) {
	b := &burst{}
	for t.publishOldest(k, y, n, b) && b.continues && len(b.held) > 0 && !k.turns.stopped {
		b.continues = false // unless the next message is added too
	}
	for _, s := range b.held {
		if s.subscription.burst == b {
			s.subscription.burst = nil
			s.deferService(k)
		}
	}
}

// add counts a message that is about to be published as that many copies, and decides whether the
// topic n's next message joins the burst.
func (b *burst) add(k *core, n *node, copies int, size uint32) {
	b.continues = copies > k.workQuantum && len(n.parked.messages) > 0
	if !b.continues {
		return
	}
	if b.published++; b.published == 1 {
		b.began = time.Now()
	}
	b.bytes += int64(copies) * (int64(size) + copyOverhead)
	isFull := b.published >= maxBurst || b.bytes >= k.quotas.Smallest()/burstsIn || time.Since(b.began) >= maxBurstTime
	b.continues = !isFull
}

// hold asks a subscription that has just got a copy to wait for the end of the burst, unless it has a
// backlog from before.
func (b *burst) hold(s *node) {
	if b.continues && s.subscription.burst == nil && s.q.Available() == 1 {
		s.subscription.burst, b.held = b, append(b.held, s)
	}
}

// awaitsBurst reports whether the subscription must not deliver yet. s may be nil.
//
// A burst never changes which messages a subscriber gets. So a subscription waits only if it pauses
// its publishers when it is full. Otherwise the held messages could make it drop, refuse or displace
// another. It must also be far from its limits and quotas, and have no message
// that expires soon.
func (s *subscription) awaitsBurst(k *core) bool {
	if s == nil || s.burst == nil {
		return false
	}
	d := s.n.q.Definition
	refusesAtMaxSize := d.MaxSize > 0 && (d.FlowStopSize == 0 || s.n.hasHardLimit())
	if !s.blocksWhenFull() || refusesAtMaxSize || d.Ring || s.n.q.KeepsLastValues() {
		return false
	}
	n, expiry := s.n, s.n.q.NextExpiry()
	isNearQuota := n.onDemand != nil && k.quotas.IsShort(&n.onDemand.QueueAccount, quota.Usage{}, false)
	return n.q.HasSpareSpace() && !isNearQuota && (expiry == 0 || expiry > k.now+soonExpiry.Milliseconds())
}
