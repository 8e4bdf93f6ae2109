package broker

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

// A queue's AckTimeout applies to one message of a consumer at a time, so the time that a message
// waits in the prefetch buffer does not count (QUEUE 3.12). The ticker compares each consumer's
// ackPosition with that of the previous check, which adds nothing to the cost of a delivery.

// An ackClock measures for how long a consumer has neither acknowledged its oldest message nor
// committed, so that the queue's AckTimeout can detach it.
type ackClock struct {
	position      ackPosition
	since, atTick int64  // core.elapsed and core.ticks when the consumer was first seen at position
	enlisted      int32  // the link's acknowledgements in open transactions
	enlistments   uint32 // incremented whenever acknowledgements enter or leave a transaction
	delivered     uint64 // the link's count of deliveries when the consumer's progress was last sampled
	unread        int64  // the latest value of the flow property qd.unread
	// overdueMessage is the message that the consumer was processing when it timed out. It is 0 if
	// the consumer was held up by a transaction or by another link's message.
	overdueMessage queue.Seq
}

// An ackPosition is a snapshot of a consumer that changes whenever the consumer makes progress. The
// zero value means that the consumer has nothing to acknowledge or commit.
type ackPosition struct {
	seq         queue.Seq   // the message of the link's oldest delivery without an outcome; 0 = none
	id          amqp.Serial // the delivery id of seq
	ahead       amqp.Serial // the session's oldest delivery: the consumers of a JMS session work in one thread
	enlistments uint32
	busy        bool
}

// enlist counts acknowledgements that enter a transaction or, with a negative n, leave it.
func (c *ackClock) enlist(n int32) {
	c.enlisted += n
	c.enlistments++
}

// noteUnread takes the time for which the consumer's router has not read the client off the clock. total is the
// value of the flow property qd.unread, and now is core.elapsed.
func (c *ackClock) noteUnread(total, now int64) {
	if total > c.unread {
		c.since, c.unread = c.since+min(total-c.unread, now-c.since), total
	}
}

func (n *node) ackTimeout() time.Duration {
	return time.Duration(n.q.Definition.AckTimeout) * time.Millisecond
}

// timesAcks reports whether the queue has consumers to which an AckTimeout applies.
func (n *node) timesAcks() bool {
	return !n.forwards && n.q.Definition.AckTimeout > 0 && len(n.receivers) > 0
}

// maxAckWalk bounds the deliveries that one call of checkAcks visits for consumers with open
// transactions. To find such a consumer's oldest delivery without an outcome, the check must skip
// those acknowledged in a transaction, and any deliveries of other links between them.
const maxAckWalk = 1 << 18

// checkAcks detaches the consumers that have exceeded the queue's AckTimeout. The router's own link
// for message-routed traffic is exempt, because it serves many clients, which would not be notified
// of the detach.
func (n *node) checkAcks(k *core) {
	limit, walked := int64(n.q.Definition.AckTimeout), 0
	defer func() { k.work += walked / 16 }()
	for l := range n.receivers { // the order is random, so a link that is skipped is checked in a later call
		k.work++
		if l.waypoint || l.consumer.Browse || l.leaving || l.expectsClaims {
			continue
		}
		c := &l.acks
		if c.enlisted > 0 && walked > maxAckWalk {
			continue
		}
		switch at := l.ackPosition(&walked); {
		case at != c.position || n.suspended > 0:
			c.position, c.since, c.atTick = at, k.elapsed, k.ticks
		case at.busy && min(k.elapsed-c.since, (k.ticks-c.atTick)*tickInterval.Milliseconds()) >= limit: // a suspended process has no ticks
			l.timeOut(k)
		}
	}
}

// ackPosition returns a snapshot of the consumer's oldest unacknowledged delivery and its
// transactional acknowledgements. If it stays the same for the AckTimeout, the consumer has timed
// out. It may advance oldestUnsettled, and adds the deliveries that it visits to walked.
func (l *outLink) ackPosition(walked *int) ackPosition {
	if l.unsettled == 0 && l.acks.enlisted == 0 {
		return ackPosition{}
	}
	at := ackPosition{enlistments: l.acks.enlistments, busy: true}
	if at == l.acks.position && l.counts.Deliveries == l.acks.delivered { // all its deliveries are still in transactions
		return at
	}
	l.acks.delivered = l.counts.Deliveries
	for next, seen := l.oldestUnsettled, 0; seen < l.unsettled; *walked++ {
		id, d, ok := l.s.unsettled.Next(next, next+1<<31-1)
		if !ok {
			break
		}
		next = id + 1
		if d.l != l {
			continue
		}
		seen++
		if seen == 1 {
			l.oldestUnsettled = id
		}
		if d.txn == nil {
			at.seq = d.seq
			at.id = id
			at.ahead = l.s.progress(id)
			if l.s.overdue.valid && l.s.overdue.next == id { // a time-out has made this delivery the oldest, so it gets a full AckTimeout from now
				at.ahead = id
			}
			break
		}
	}
	return at
}

// An overdueHead keeps the time to detach all consumers of a hung session from growing with their
// number. A time-out removes the session's oldest deliveries, which looks like progress and
// restarts the clocks of its other consumers. The overdueHead records consecutive time-outs, so
// that only the first has this effect.
type overdueHead struct {
	was, next amqp.Serial // the session's oldest delivery after the first time-out, and after the latest
	valid     bool
}

// oldest returns the id of the session's oldest unsettled delivery. recent is any recent delivery
// id, which is needed because ids wrap around.
func (s *session) oldest(recent amqp.Serial) (id amqp.Serial, ok bool) {
	id, _, ok = s.unsettled.Next(recent-1<<30, recent+1<<30-1)
	return id, ok
}

// progress returns the id of the session's oldest unsettled delivery, ignoring changes caused by
// repeated time-outs; see overdueHead. unsettled is the id of any unsettled delivery.
func (s *session) progress(unsettled amqp.Serial) amqp.Serial {
	id, _ := s.oldest(unsettled)
	s.overdue.valid = s.overdue.valid && id == s.overdue.next
	if s.overdue.valid {
		return s.overdue.was
	}
	return id
}

// noteTimeOut records a consumer's time-out in s.overdue, so that consecutive time-outs do not look
// like progress of the session. before is the result of progress before the time-out.
func (s *session) noteTimeOut(before amqp.Serial) {
	switch next, ok := s.oldest(before); {
	case s.overdue.valid:
		s.overdue.next = next
		s.overdue.valid = ok
	case ok && next != before:
		s.overdue = overdueHead{was: next, next: next, valid: true}
	}
}

// noteProgress restarts the ackClock of each consumer that is being timed for a delivery from first
// to last. The router has reported that these deliveries are not due yet; see
// queuelink.StateWaiting.
func (s *session) noteProgress(first, last amqp.Serial) {
	for id, d, ok := s.unsettled.Next(first, last); ok; id, d, ok = s.unsettled.Next(id+1, last) {
		if d.l.acks.position.id == id {
			d.l.acks.position = ackPosition{}
		}
	}
}

// timeOut detaches a consumer that has exceeded the AckTimeout, and requeues its messages. They
// include messages acknowledged in open transactions, which can then only roll back. It does
// nothing while one of these transactions is being discharged.
func (l *outLink) timeOut(k *core) {
	txns, acks := l.enlistedAcks(k)
	if len(acks) < int(l.acks.enlisted) {
		return
	}
	n, d := l.n, l.n.q.Definition
	result := "its messages have returned to the queue"
	if n.isClientSubscription() && !d.Subscription.Durable && len(n.receivers) == 1 {
		result = "its non-durable subscription has ended"
	}
	e := &amqp.Error{Condition: queuelink.AckTimeout, Description: fmt.Sprintf(
		"the consumer has not acknowledged or committed a message of %q within its ackTimeout of %d ms, so %s", d.Name, d.AckTimeout, result)}
	k.opts.Logf("queue %q: a consumer has exceeded the ackTimeout of %d ms and is detached: %v", d.Name, d.AckTimeout, l.describe(k))
	who := l.describe(k)
	p := n.newProblem(k, problem.AckTimeout, problem.Warning, "Consumer %s has exceeded the ackTimeout of %d ms, and was detached", who.label(), d.AckTimeout)
	k.opts.Problems.Note(k.listed(&problem.Finding{Problem: p, Client: who.client()}))
	if at := l.acks.position; len(acks) == 0 && at.ahead == at.id { // otherwise the message may only have waited in the prefetch buffer
		l.acks.overdueMessage = at.seq
	}
	l.cause = clientrule.TimedOut
	defer l.s.noteTimeOut(l.s.progress(l.oldestUnsettled))
	l.detachAndRollBack(k, e, txns, acks)
}

// detachAndRollBack detaches the link with the error e, requeues its messages in order, and fails
// its transactions. txns and acks are the results of enlistedAcks; the messages of acks are
// requeued too.
func (l *outLink) detachAndRollBack(k *core, e *amqp.Error, txns []*txn, acks []txnAck) {
	defer l.n.suspend(k)()
	l.detachWithError(k, e)
	for i := range acks {
		a := &acks[i]
		delete(a.txn.acks, a.at)
		a.txn.finishAck(k, a, true)
	}
	for _, t := range txns {
		t.fail(k, e)
		t.tryCommit(k, neverYield)
	}
}

// enlistedAcks returns the link's acknowledgements in the transactions that are not being
// discharged, and those transactions.
func (l *outLink) enlistedAcks(k *core) (txns []*txn, acks []txnAck) {
	if l.acks.enlisted == 0 {
		return nil, nil
	}
	txns = slices.Collect(maps.Values(l.s.c.txns))
	for _, c := range k.clients.byKey {
		txns = slices.AppendSeq(txns, maps.Values(c.txns))
	}
	txns = slices.DeleteFunc(txns, func(t *txn) bool {
		if t.discharging || t.queues[l.n] == nil {
			return true
		}
		before := len(acks)
		for _, a := range t.acks {
			if a.l == l {
				acks = append(acks, a)
			}
		}
		return len(acks) == before
	})
	slices.SortFunc(acks, func(a, b txnAck) int { return int(a.at.id.Diff(b.at.id)) })
	return txns, acks
}
