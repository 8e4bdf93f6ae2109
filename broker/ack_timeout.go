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

// A consumer has its queue's AckTimeout for one message at a time, so the time that a message waits in the prefetch does not count
// (QUEUE 3.12). The ticker compares each consumer's position with the previous one, which adds nothing to the cost of a delivery.

// An ackClock measures for how long a consumer has made no progress.
type ackClock struct {
	position       ackPosition
	since, atTick  int64     // core.elapsed and core.ticks when it was first seen there
	enlisted       int32     // the link's acknowledgements in open transactions
	enlistments    uint32    // counts those that have entered or left one
	delivered      uint64    // the link's count of deliveries when position was found
	overdueMessage queue.Seq // what the consumer was working on when it timed out; 0 = a transaction, or another link's message
}

// An ackPosition changes when a consumer makes progress. The zero value means that it has nothing to do.
type ackPosition struct {
	seq         queue.Seq   // of the link's oldest delivery without an outcome; 0 = none
	id          amqp.Serial // of that delivery
	ahead       amqp.Serial // the session's oldest delivery: the consumers of a JMS session work in one thread
	enlistments uint32
	busy        bool
}

// enlist counts acknowledgements that enter a transaction or, with a negative n, leave it.
func (c *ackClock) enlist(n int32) {
	c.enlisted += n
	c.enlistments++
}

func (n *node) ackTimeout() time.Duration {
	return time.Duration(n.q.Definition.AckTimeout) * time.Millisecond
}

// timesAcks reports whether the queue has consumers and limits their time.
func (n *node) timesAcks() bool {
	return !n.forwards && n.q.Definition.AckTimeout > 0 && len(n.receivers) > 0
}

// maxAckWalk bounds the deliveries that one check of a queue visits behind the acknowledgements in transactions. Those of other links may lie
// between them.
const maxAckWalk = 1 << 18

// checkAcks detaches the consumers that have exceeded the queue's AckTimeout. A waypoint's link is exempt, because it stands for many
// clients, which would not learn of it.
func (n *node) checkAcks(k *core) {
	limit, walked := int64(n.q.Definition.AckTimeout), 0
	defer func() { k.work += walked / 16 }()
	for l := range n.receivers { // in a random order, so a link that is skipped gets its turn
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

// ackPosition returns the consumer's present position. It may advance oldestUnsettled, and adds the deliveries that it visits to walked.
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
			at.seq, at.id = d.seq, id
			at.ahead = l.s.progress(id)
			if l.s.overdue.valid && l.s.overdue.next == id { // it needs its own time before it can fail
				at.ahead = id
			}
			break
		}
	}
	return at
}

// An overdueHead records that time-outs in a row have removed a session's oldest deliveries. Only the first gives its other consumers
// their time again, so that the wait for a hung session does not grow with their number.
type overdueHead struct {
	was, next amqp.Serial // the oldest delivery after the first and the latest of them
	valid     bool
}

// oldest returns the session's oldest unsettled delivery, given any recent one.
func (s *session) oldest(recent amqp.Serial) (id amqp.Serial, ok bool) {
	id, _, ok = s.unsettled.Next(recent-1<<30, recent+1<<30-1)
	return id, ok
}

// progress returns the session's oldest delivery as if there had been no repeated time-outs, given one that is unsettled.
func (s *session) progress(unsettled amqp.Serial) amqp.Serial {
	id, _ := s.oldest(unsettled)
	s.overdue.valid = s.overdue.valid && id == s.overdue.next
	if s.overdue.valid {
		return s.overdue.was
	}
	return id
}

// noteTimeOut follows a time-out, given the result of progress before it.
func (s *session) noteTimeOut(before amqp.Serial) {
	switch next, ok := s.oldest(before); {
	case s.overdue.valid:
		s.overdue.next, s.overdue.valid = next, ok
	case ok && next != before:
		s.overdue = overdueHead{was: next, next: next, valid: true}
	}
}

// noteProgress restarts the clock of a consumer if its router says that the delivery which it is timed for is not due yet; see
// queuelink.StateWaiting.
func (s *session) noteProgress(first, last amqp.Serial) {
	for id, d, ok := s.unsettled.Next(first, last); ok; id, d, ok = s.unsettled.Next(id+1, last) {
		if d.l.acks.position.id == id {
			d.l.acks.position = ackPosition{}
		}
	}
}

// timeOut detaches a consumer that has exceeded the AckTimeout, and returns its messages. That includes those which it has acknowledged in
// open transactions, which can then only roll back. It does nothing while one of those is being discharged.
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
	if at := l.acks.position; len(acks) == 0 && at.ahead == at.id { // otherwise it may have waited in the prefetch too
		l.acks.overdueMessage = at.seq
	}
	l.cause = clientrule.TimedOut
	defer l.s.noteTimeOut(l.s.progress(l.oldestUnsettled))
	l.detachAndRollBack(k, e, txns, acks)
}

// detachAndRollBack ends a link and returns its messages in their order, with those of a result of enlistedAcks. Its transactions fail.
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

// enlistedAcks returns the link's acknowledgements in the transactions that are not being discharged, and those transactions.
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
