package router

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/incident"
	"qdrouter/router/internal/outbox"
)

// resend sends or settles the messages that the router retains for a sender until their queue has
// settled them, and asks the brokers whether they have enqueued the messages of lost links (QUEUE
// 9.3).
func (qb *queueBinding) resend() {
	result, empty := qb.resendBuffer()
	if result.Drops.Count > 0 {
		qb.reportDrops(result.Drops)
	}
	for _, bl := range qb.lost {
		if !slices.Contains(result.Awaited, outbox.Link(bl)) {
			bl.endInquiry()
		}
	}
	qb.lost = nil
	for _, link := range result.Awaited {
		bl := link.(*brokerLink)
		qb.lost = append(qb.lost, bl)
		if bl.ended && bl.store.ID != "" {
			bl.inquire()
		}
	}
	qb.expireAt(result.Expiry)
	if result.Enlisted {
		qb.core.resumeCommits(qb.client.conn)
	}
	if empty && qb.flushing {
		qb.finishClose()
	} else if qb.flushing {
		qb.trimLinks()
	}
}

// reportDrops records refused messages whose sender gets no outcome, and logs at most one line a
// minute.
func (qb *queueBinding) reportDrops(drops outbox.Drops) {
	qb.core.noteLost(drops.Count)
	qb.noteFailure(incident.MessagesDropped, drops.Count, drops.Reason)
	if all, now := &qb.core.queueBindings, qb.core.now(); now >= all.nextDropLog {
		all.nextDropLog = now + refusalLogInterval
		qb.core.logf("ROUTER_CORE", Warning, "queue %q: a presettled message is lost, or one of a closed sender: %s; qdstat --failures has the count", qb.name, drops.Reason)
	}
}

// expireAt schedules resend for the time at on the router's clock, unless an earlier call is
// scheduled. An at of 0 cancels the scheduled call.
func (qb *queueBinding) expireAt(at int64) {
	if qb.expiry != nil && (at == 0 || at < qb.expiryAt) {
		qb.expiry.Stop()
		qb.expiry = nil
	}
	if qb.expiry == nil && at != 0 {
		qb.expiryAt = at
		qb.expiry = qb.core.after(time.Duration(at-qb.core.now()), func() {
			qb.expiry = nil
			qb.resend()
		})
	}
}

// errRebound is the refusal for the waiting messages of a link that no longer leads to the queue.
func (qb *queueBinding) errRebound() *amqp.Error {
	if qb.External && qb.core.catalog.HasDispatchInterior() {
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
			"the message was not stored: a router of Qpid Dispatch has joined the network, so %q has no private links, and its messages cannot wait for the broker", qb.name)}
	}
	if qb.External {
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
			"the message was not stored: the autolinks of %q were deleted, or no longer give private links, for example because a router of Qpid Dispatch has joined", qb.name)}
	}
	return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
		"the message was not stored: the queue or topic %q was deleted, or has become a waypoint", qb.name)}
}

// hasLinkViaDispatch reports whether an attached link to a broker has no store id, as when Qpid
// Dispatch is on its path. Such a link cannot be used to ask which messages of a lost link were
// enqueued.
func (qb *queueBinding) hasLinkViaDispatch() bool {
	return slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.up && bl.store.ID == "" })
}

// An inquiry asks a broker which messages of a lost link it has enqueued, so that only the others
// are sent again. The question is an attach. The broker answers it, and the link is then detached.
type inquiry struct {
	lost    *brokerLink
	call    brokerCall
	beside  *brokerLink // a new link to the same store, whose broker is asked; nil = ask the lost link's
	timer   *Timer      // ends the attempt, or the pause after it
	backoff time.Duration
	answer  *queuelink.Answer
	refused bool // the lost link's broker has another message store now, and cannot answer
}

// successor returns the binding's link to the store that the lost link bl has led to, or nil.
func (bl *brokerLink) successor() *brokerLink {
	if i := slices.IndexFunc(bl.binding.links, func(y *brokerLink) bool { return y.up && y.hasStoreOf(bl) }); i >= 0 {
		return bl.binding.links[i]
	}
	return nil
}

// isAnotherShard reports whether the sender now reaches only other shards of the queue than the
// lost link bl did: bl's broker cannot be asked what it has enqueued, while the binding has links
// to other brokers and all of them are up.
func (bl *brokerLink) isAnotherShard() bool {
	qb := bl.binding
	mayAsk := bl.successor() != nil || (qb.core.catalog.IsOnline(bl.queueHost) && (bl.inquiry == nil || !bl.inquiry.refused))
	return !mayAsk && len(qb.links) > 0 && !slices.ContainsFunc(qb.links, func(y *brokerLink) bool { return !y.up })
}

// inquire asks which messages of the lost link bl were enqueued. It does nothing if the answer is
// known. An attempt that is pending or was refused is repeated only for a successor link.
func (bl *brokerLink) inquire() {
	bl.inquiry = cmp.Or(bl.inquiry, &inquiry{lost: bl})
	q, qb, successor := bl.inquiry, bl.binding, bl.successor()
	isPending := q.timer != nil && (successor == nil || successor == q.beside)
	hasNoBrokerToAsk := q.refused && successor == nil
	if q.answer != nil || isPending || hasNoBrokerToAsk {
		return
	}
	bl.endInquiry()
	q.beside = successor
	host := cmp.Or(successor, bl).queueHost
	to, _ := qb.core.routeAndCost(host, qb.name)
	if to == nil {
		return
	}
	a := qb.plainAttach(host)
	a.Properties = queuelink.Inquiry{LinkID: queuelink.LinkID{Binding: qb.id, Serial: bl.serial}, Store: bl.store.ID}.AddTo(a.Properties)
	q.call = brokerCall{attached: q.readAnswer, failed: func(*amqp.Error) { q.pause() }}
	if q.call.start(qb.core, to, qb.client.sess, a) != nil {
		q.pause()
		return
	}
	q.timer = qb.core.after(to.withRoundTrips(brokerRequestTimeout), q.pause)
}

// endInquiry stops asking the broker which messages of the lost link bl it has enqueued. It cancels
// the current attempt and the timer, if there are any.
func (bl *brokerLink) endInquiry() {
	q := bl.inquiry
	if q == nil {
		return
	}
	if q.timer != nil {
		q.timer.Stop()
	}
	q.timer = nil
	q.call.Close()
}

// pause ends a failed attempt, and schedules the next.
func (q *inquiry) pause() {
	qb := q.lost.binding
	q.lost.endInquiry()
	q.backoff = timing.BrokerRetry.Next(q.backoff)
	q.timer = qb.core.after(q.backoff, func() {
		q.timer = nil
		qb.resend()
	})
}

func (q *inquiry) readAnswer(a *amqp.Attach) {
	answer, answered := queuelink.ParseAnswer(a.Properties)
	switch {
	case answered:
		q.answer = &answer
	case q.beside != nil:
		q.answer = &queuelink.Answer{Enqueued: queuelink.UnknownNumbers}
	default:
		q.refused = true
	}
	q.lost.endInquiry()
	q.lost.binding.resend()
}
