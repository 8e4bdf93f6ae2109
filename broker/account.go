package broker

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/problem"
)

// A history has what the counters of a node's queue do not show. A node has none until it is offered a message.
type history struct {
	// Each message that was sent is parked, is in an open transaction, or is in one of the next four counts.
	sent                                  int64
	admitted, refused, resent, rolledBack int64
	open                                  map[*txnQueue]struct{}

	missed    int64 // copies that a subscription has not taken
	published int64 // unlike topic.published, it ends with the node
	unmatched int64 // publishes that no subscription has wanted

	refusal *refusal        // the latest; nil = none lately
	failing *failingMessage // nil = none lately
	window  trafficWindow
}

func (n *node) history() *history {
	if n.past == nil {
		n.past = &history{}
	}
	return n.past
}

// A refusal is the latest of a series.
type refusal struct {
	why         string
	sender      ConsumerInfo
	first, last int64 // values of core.elapsed
}

// countSent counts a message that has arrived from a sender. n may be nil.
func (n *node) countSent() {
	if n != nil && n.log == nil {
		n.history().sent++
	}
}

// countRefused follows countSent.
func (n *node) countRefused(k *core, from *inLink, why *amqp.Error) {
	if n == nil || n.log != nil {
		return
	}
	h := n.history()
	h.refused++
	if h.refusal == nil {
		h.refusal = &refusal{first: k.elapsed}
	}
	h.refusal.why, h.refusal.sender, h.refusal.last = why.Description, from.describe(k), k.elapsed
}

// countMiss counts a published message that the subscription n does not get.
func (n *node) countMiss() {
	n.q.CountRefusal()
	n.history().missed++
}

// countUncommitted counts a message that a transaction keeps for n.
func (s *txnQueue) countUncommitted(k *core, n *node, from *inLink) {
	s.sent++
	if s.sent > 1 {
		return
	}
	h := n.history()
	if h.open == nil {
		h.open = map[*txnQueue]struct{}{}
	}
	s.sender, s.since, h.open[s] = from, k.elapsed, struct{}{}
}

// countOutcome moves the transaction's uncommitted messages to their final count.
func (t *txn) countOutcome(committed bool) {
	for n, s := range t.queues {
		switch {
		case s.sent == 0:
			continue
		case committed:
			n.past.admitted += s.sent
		default:
			n.past.rolledBack += s.sent
		}
		s.sent = 0
		delete(n.past.open, s)
	}
}

// Account returns the account of the list's first node.
func (l List) Account() problem.Account {
	k := l.broker.lock()
	defer k.unlock()
	return l.nodes[0].account(k)
}

// account adds up, unless the queue is deleted, its store has failed, or a large commit is in progress.
func (n *node) account(k *core) problem.Account {
	var h history
	if n.past != nil {
		h = *n.past
	}
	a, s := problem.Account{Since: time.UnixMilli(k.startMillis)}, n.q.Stats()
	c := &a.Counts
	inserted, leaving := n.q.Turnover()
	entered := inserted + int64(s.Duplicates)
	if n.topic != nil {
		entered = h.published
		c[problem.FateUnmatched], c[problem.FateMatched] = h.unmatched, h.published-h.unmatched
	}
	a.Offered = h.sent + h.missed + max(entered-h.admitted, 0) // the last are recovered, copied or moved here

	c[problem.FateRefused], c[problem.FateResent], c[problem.FateRolledBack] = h.refused+h.missed, h.resent, h.rolledBack
	c[problem.FateArriving], c[problem.FateDuplicate] = int64(len(n.parked.messages)), int64(s.Duplicates)
	for t := range h.open {
		c[problem.FateUncommitted] += t.sent
	}
	aside, unsettled := int64(n.q.CountAside()), n.q.Unsettled()
	scheduled := min(s.Scheduled, s.Count-aside-unsettled) // some may be leaving
	c[problem.FateReady], c[problem.FateScheduled] = s.Count-aside-unsettled-scheduled, scheduled
	c[problem.FateUnsettled], c[problem.FateLeaving], c[problem.FateReplaced] = unsettled, leaving+aside, int64(s.Replaced)
	for reason, count := range s.Dequeued {
		c[fateOfDequeue[reason]] = int64(count)
	}
	return a
}

var fateOfDequeue = [...]int{
	queue.Taken: problem.FateDelivered, queue.Expired: problem.FateExpired, queue.Displaced: problem.FateDropped,
	queue.DeadLettered: problem.FateDeadLettered, queue.Purged: problem.FatePurged, queue.Moved: problem.FateMoved,
}

// traffic has the counts by which losses are judged. Only differences matter, so they may wrap.
type traffic struct {
	offered, sent, refused, duplicates, unmatched int32
	delivered, rejected, expired, dropped, lost   int32
}

func (t traffic) minus(u traffic) traffic {
	return traffic{t.offered - u.offered, t.sent - u.sent, t.refused - u.refused, t.duplicates - u.duplicates, t.unmatched - u.unmatched,
		t.delivered - u.delivered, t.rejected - u.rejected, t.expired - u.expired, t.dropped - u.dropped, t.lost - u.lost}
}

func (t traffic) left() int32 { return t.delivered + t.rejected + t.expired + t.dropped }

// A trafficWindow covers the current period and the one before. A period ends once it has had enough traffic to judge by, so a busy queue
// is judged by its last seconds, and a quiet one by its last messages, however old.
type trafficWindow struct {
	previous, current traffic // the totals when they began
	began             time.Duration

	offers, deliveries, losses problem.Watch
}

const minPeriod = 10 * time.Second

// recentTraffic is the traffic in a window, with the time since the latest event of each kind.
type recentTraffic struct {
	traffic
	sinceOffer, sinceDelivery, sinceLoss time.Duration
}

// recent advances the window, given the totals at the time now.
func (w *trafficWindow) recent(total traffic, now time.Duration) recentTraffic {
	if period := total.minus(w.current); now-w.began >= minPeriod && max(period.offered, period.left()) >= minLosses {
		w.previous, w.current, w.began = w.current, total, now
	}
	return recentTraffic{total.minus(w.previous), w.offers.Unchanged(uint32(total.offered), now), w.deliveries.Unchanged(uint32(total.delivered), now),
		w.losses.Unchanged(uint32(total.left()-total.delivered+total.duplicates), now)}
}

func (n *node) recentTraffic(k *core) recentTraffic {
	a := n.account(k)
	if a.Offered == 0 {
		return recentTraffic{}
	}
	h, count := n.history(), func(fate int) int32 { return int32(a.Counts[fate]) }
	return h.window.recent(traffic{
		offered: int32(a.Offered), sent: int32(h.sent), refused: int32(h.refused), duplicates: count(problem.FateDuplicate), unmatched: int32(h.unmatched),
		delivered: count(problem.FateDelivered) + count(problem.FateReplaced) + count(problem.FateMoved), rejected: count(problem.FateDeadLettered),
		expired: count(problem.FateExpired), dropped: count(problem.FateDropped), lost: int32(n.discards.undeliverable),
	}, k.since(0))
}

// since returns the time since a value of k.elapsed.
func (k *core) since(elapsed int64) time.Duration {
	return time.Duration(k.elapsed-elapsed) * time.Millisecond
}

// A failingMessage is the first that consumers have returned, of those that are still in the queue. Times are values of core.elapsed.
type failingMessage struct {
	seq         queue.Seq
	returns     uint32
	first, last int64
	consumer    ConsumerInfo
	loop        returnLoop
}

// A returnLoop is a series of returns of any messages, without a pause of a second and without a dequeue.
type returnLoop struct{ returns, first, last, dequeued int64 }

// countReturn records that a consumer has returned a message, or has ended without settling it.
func (n *node) countReturn(k *core, seq queue.Seq, from *outLink) {
	h := n.history()
	if h.failing == nil {
		h.failing = &failingMessage{}
	}
	f := h.failing
	if f.seq != seq && (n.q.Leaving(f.seq) || k.since(f.last) >= patience) {
		*f = failingMessage{seq: seq, first: k.elapsed}
	}
	if f.seq == seq {
		f.returns, f.last, f.consumer = f.returns+1, k.elapsed, from.describe(k)
	}
	inserted, _ := n.q.Turnover()
	if dequeued := inserted - n.q.Stats().Count; f.loop.returns == 0 || dequeued != f.loop.dequeued || k.since(f.loop.last) > time.Second {
		f.loop = returnLoop{first: k.elapsed, dequeued: dequeued}
	}
	f.loop.returns, f.loop.last = f.loop.returns+1, k.elapsed
}
