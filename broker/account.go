package broker

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/internal/traffic"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/problem"
)

// A history counts what happened to the messages sent to a queue or topic, where the queue's own
// counters do not show it: refusals, rollbacks, and publishes that no subscription got. It is used
// to diagnose problems, and allocated on first use.
type history struct {
	// sent counts the messages that senders have sent to the node. Each of them is waiting for
	// space, is in an open transaction, or is in one of the next four counts.
	sent                                  int64
	admitted, refused, resent, rolledBack int64
	open                                  map[*txnQueue]struct{}

	missed    int64 // published messages that the subscription wanted but could not enqueue
	published int64 // messages published to the topic; unlike topic.published, it is lost with the node
	unmatched int64 // publishes that no subscription has wanted
	stale     int64 // expired messages whose expiry time was before their arrival

	refusal      *refusal        // the latest refusal of a message; nil = none recently
	failing      *failingMessage // a message that consumers have returned; nil = none recently
	unsubscribed *unsubscribes   // deletions of one of the topic's durable subscriptions; nil = none recently
	drops        *dropHistory    // nil until node.drops allocates it
	window       traffic.Window
}

// A dropHistory counts the dropped messages whose reason no other counter of the node shows.
// It also says where the discarded messages that were not dropped went.
type dropHistory struct {
	expired, rejected, deliveryLimit int64 // dropped because the queue has no address for them
	missed, presettled, damaged      int64
	rejectedTo, expiredTo            destination
}

func (n *node) drops() *dropHistory {
	h := n.history()
	if h.drops == nil {
		h.drops = &dropHistory{}
	}
	return h.drops
}

// countDiscard counts a message that is dropped because the queue has no address for the cause c.
func (n *node) countDiscard(c *cause) {
	switch d := n.drops(); c.name {
	case causeExpired.name:
		d.expired++
	case causeDeliveryLimit.name:
		d.deliveryLimit++
	default:
		d.rejected++
	}
}

func (n *node) history() *history {
	if n.past == nil {
		n.past = &history{}
	}
	return n.past
}

// A refusal summarizes a series of refused messages, with the reason and sender of the latest. The
// series ends when no message is refused for problem.Window.
type refusal struct {
	why               string
	sender            ConsumerInfo
	first, last       int64 // core.elapsed at the first and the latest refusal
	count, sentBefore int64
}

// countSent counts a message that has arrived from a sender. n may be nil.
func (n *node) countSent() {
	if n != nil && n.log == nil {
		n.history().sent++
	}
}

// countRefused records the refusal of a message that countSent has already counted. n may be nil.
func (n *node) countRefused(k *core, from *inLink, why *amqp.Error) {
	if n == nil || n.log != nil {
		return
	}
	h := n.history()
	h.refused++
	if h.refusal == nil {
		h.refusal = &refusal{first: k.elapsed, sentBefore: h.sent - 1}
	}
	h.refusal.count++
	h.refusal.why, h.refusal.sender, h.refusal.last = why.Description, from.describe(k), k.elapsed
}

// skippedCopies counts, for each subscription, the copies of published messages that it cannot
// take. They are dropped only if the publish succeeds. The zero value has none.
type skippedCopies map[*node]int64

func (s *skippedCopies) add(n *node) {
	n.countRefusedCopy()
	if *s == nil {
		*s = skippedCopies{}
	}
	(*s)[n]++
}

// countAsDropped is called once the publish has succeeded.
func (s skippedCopies) countAsDropped() {
	for n, count := range s {
		n.drops().missed += count
	}
}

// countRefusedCopy counts a published message that the subscription n cannot take.
func (n *node) countRefusedCopy() {
	n.q.CountRefusal()
	n.history().missed++
}

// countUncommitted counts a message that was sent to n in an open transaction.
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

// countOutcome counts the messages that the transaction has sent as admitted or rolled back, in the
// diagnostic counters of their queues. They no longer count as uncommitted.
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

// Account returns how many messages were sent to the first queue or topic in the list, and what
// became of them: how many are waiting, or were refused, delivered, expired and so on.
func (l List) Account() problem.Account {
	k := l.broker.lock()
	defer k.unlock()
	return l.nodes[0].account(k)
}

// account counts the messages offered to the node by what became of them. The counts add up to the
// number offered, unless the queue is deleted, its store has failed, or a large commit is in
// progress.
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
	a.Offered = h.sent + h.missed + max(entered-h.admitted, 0) // the last term counts messages that were recovered, copied or moved here

	c[problem.FateRefused], c[problem.FateResent], c[problem.FateRolledBack] = h.refused+h.missed, h.resent, h.rolledBack
	c[problem.FateArriving], c[problem.FateDuplicate] = int64(len(n.parked.messages)), int64(s.Duplicates)
	for t := range h.open {
		c[problem.FateUncommitted] += t.sent
	}
	aside, unsettled := int64(n.q.CountAside()), n.q.Unsettled()
	scheduled := min(s.Scheduled, s.Count-aside-unsettled) // a scheduled message may also have a pending dequeue
	c[problem.FateReady], c[problem.FateScheduled] = s.Count-aside-unsettled-scheduled, scheduled
	c[problem.FateUnsettled], c[problem.FateLeaving], c[problem.FateReplaced] = unsettled, leaving+aside, int64(s.Replaced)
	for reason, count := range s.Dequeued {
		c[fateOfDequeue[reason]] = int64(count)
	}

	var d dropHistory
	if h.drops != nil {
		d = *h.drops
	}
	a.Drops = problem.Drops{
		problem.DropExpired: d.expired, problem.DropRejected: d.rejected, problem.DropDeliveryLimit: d.deliveryLimit,
		problem.DropUndeliverable: int64(n.discards.undeliverable), problem.DropRing: c[problem.FateDropped], problem.DropMissed: d.missed,
		problem.DropPresettled: d.presettled, problem.DropDamaged: d.damaged,
	}
	return a
}

var fateOfDequeue = [...]int{
	queue.Taken: problem.FateDelivered, queue.Expired: problem.FateExpired, queue.Displaced: problem.FateDropped,
	queue.DeadLettered: problem.FateDeadLettered, queue.Purged: problem.FatePurged, queue.Moved: problem.FateMoved,
}

// since returns the time since a value of k.elapsed.
func (k *core) since(elapsed int64) time.Duration {
	return time.Duration(k.elapsed-elapsed) * time.Millisecond
}

// A failingMessage helps to diagnose a poison message. Of the messages still in the queue, it
// tracks the first that a consumer has returned. Times are values of core.elapsed.
type failingMessage struct {
	seq         queue.Seq
	returns     uint32
	ended       bool // the end of a link has caused the latest return
	cause       clientrule.Cause
	first, last int64
	consumer    ConsumerInfo
	loop        returnLoop
}

// A returnLoop detects consumers that return messages without making progress. It counts the
// returns of all the queue's messages, and restarts after a dequeue or a pause of more than a
// second.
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
		f.ended = from.detached
		f.cause = from.cause
	}
	inserted, _ := n.q.Turnover()
	if dequeued := inserted - n.q.Stats().Count; f.loop.returns == 0 || dequeued != f.loop.dequeued || k.since(f.loop.last) > time.Second {
		f.loop = returnLoop{first: k.elapsed, dequeued: dequeued}
	}
	f.loop.returns++
	f.loop.last = k.elapsed
}

// unsubscribes detects a client that repeatedly deletes and recreates its durable subscription, and
// so misses messages.
type unsubscribes struct {
	key         subscriptionKey
	count, last int64  // the number of deletions, and core.elapsed at the latest
	published   uint64 // topic.published at the latest deletion
	missed      uint64 // publishes between a deletion and the next creation
}

// countUnsubscribe records that the client deletes its durable subscription. A topic tracks the
// deletions of only one subscription at a time.
func (s *subscription) countUnsubscribe(k *core) {
	if s.topic.node == nil {
		return
	}
	h, key := s.topic.node.history(), keyOf(&s.n.q.Definition.Subscription)
	switch u := h.unsubscribed; {
	case u != nil && u.key == key:
		u.missed += s.publishedBefore - min(u.published, s.publishedBefore)
		u.count++
		u.last = k.elapsed
		u.published = s.topic.published
	case u == nil || k.since(u.last) >= patience:
		h.unsubscribed = &unsubscribes{key: key, count: 1, last: k.elapsed, published: s.topic.published}
	}
}
