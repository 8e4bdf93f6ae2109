package router

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/outbox"
)

// resend has a sender's buffer send or settle its messages, and asks the brokers about those in doubt (QUEUE 9.3).
func (b *queueBinding) resend() {
	result, empty := b.resendBuffer()
	if result.Drops.Count > 0 {
		b.reportDrops(result.Drops)
	}
	for _, x := range b.lost {
		if !slices.Contains(result.Awaited, outbox.Link(x)) {
			x.endInquiry()
		}
	}
	b.lost = nil
	for _, link := range result.Awaited {
		x := link.(*brokerLink)
		b.lost = append(b.lost, x)
		if x.ended && x.store.ID != "" {
			x.inquire()
		}
	}
	b.expireAt(result.Expiry)
	if result.Enlisted {
		b.r.resumeCommits(b.client.conn)
	}
	if empty && b.flushing {
		b.finishClose()
	} else if b.flushing {
		b.trimLinks()
	}
}

// reportDrops records refused messages whose sender gets no outcome, and logs at most one line a minute.
func (b *queueBinding) reportDrops(drops outbox.Drops) {
	b.noteFailure(MessagesDropped, drops.Count, drops.Reason)
	if all, now := &b.r.queueBindings, b.r.now(); now >= all.nextDropLog {
		all.nextDropLog = now + refusalLogInterval
		b.r.logf("ROUTER_CORE", Warning, "queue %q: a presettled message is lost, or one of a closed sender: %s; qdstat --failures has the count", b.name, drops.Reason)
	}
}

// expireAt schedules resend for a time on the router's clock, unless that is 0 or an earlier call is scheduled.
func (b *queueBinding) expireAt(at int64) {
	if b.expiry != nil && (at == 0 || at < b.expiryAt) {
		b.expiry.Stop()
		b.expiry = nil
	}
	if b.expiry == nil && at != 0 {
		b.expiryAt = at
		b.expiry = b.r.after(time.Duration(at-b.r.now()), func() {
			b.expiry = nil
			b.resend()
		})
	}
}

// errRebound is the refusal for the waiting messages of a link that no longer leads to the queue.
func (b *queueBinding) errRebound() *amqp.Error {
	if b.External && b.r.catalog.HasOlderInterior() {
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
			"the message was not stored: an older router has joined the network, so %q has no private links, and its messages cannot wait for the broker", b.name)}
	}
	if b.External {
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
			"the message was not stored: the autolinks of %q were deleted, or no longer give private links, for example because an older router has joined", b.name)}
	}
	return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf(
		"the message was not stored: the queue or topic %q was deleted, or has become a waypoint", b.name)}
}

// hasOlderLink reports whether one of the broker links leads to or through an older release.
func (b *queueBinding) hasOlderLink() bool {
	return slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.up && x.store.ID == "" })
}

// An inquiry asks a broker which messages of a lost link it has enqueued. It is a link that ends with its answer.
type inquiry struct {
	lost    *brokerLink
	call    brokerCall
	beside  *brokerLink // the link that has shown which host to ask; nil = the lost link's host is asked
	timer   *Timer      // ends the attempt, or the pause after it
	backoff time.Duration
	answer  *queuelink.Numbers
	refused bool // the lost link's host has another store now
}

// successor returns the binding's link to the store that the lost link x has led to, or nil.
func (x *brokerLink) successor() *brokerLink {
	if i := slices.IndexFunc(x.binding.links, func(y *brokerLink) bool { return y.up && y.hasStoreOf(x) }); i >= 0 {
		return x.binding.links[i]
	}
	return nil
}

// isAnotherShard reports whether the binding's links lead to other brokers, while that of the lost link x cannot be asked.
func (x *brokerLink) isAnotherShard() bool {
	b := x.binding
	mayAsk := x.successor() != nil || (b.r.catalog.IsOnline(x.host) && (x.inquiry == nil || !x.inquiry.refused))
	return !mayAsk && len(b.links) > 0 && !slices.ContainsFunc(b.links, func(y *brokerLink) bool { return !y.up })
}

// inquire asks for the numbers of the lost link x, unless an attempt is in progress that is as good as a new one.
func (x *brokerLink) inquire() {
	x.inquiry = cmp.Or(x.inquiry, &inquiry{lost: x})
	q, b, successor := x.inquiry, x.binding, x.successor()
	if q.answer != nil || (q.timer != nil && (successor == nil || successor == q.beside)) || (q.refused && successor == nil) {
		return
	}
	x.endInquiry()
	q.beside = successor
	host := cmp.Or(successor, x).host
	to, _ := b.r.routeAndCost(host, b.name)
	if to == nil {
		return
	}
	a := b.plainAttach(host)
	a.Properties = queuelink.Inquiry{LinkID: queuelink.LinkID{Binding: b.id, Serial: x.serial}, Store: x.store.ID}.AddTo(a.Properties)
	q.call = brokerCall{attached: q.readAnswer, failed: func(*amqp.Error) { q.pause() }}
	if q.call.start(b.r, to, b.client.sess, a) != nil {
		q.pause()
		return
	}
	q.timer = b.r.after(to.patience(brokerRequestTimeout), q.pause)
}

// endInquiry ends the current attempt.
func (x *brokerLink) endInquiry() {
	q := x.inquiry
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
	b := q.lost.binding
	q.lost.endInquiry()
	q.backoff = timing.BrokerRetry.Next(q.backoff)
	q.timer = b.r.after(q.backoff, func() {
		q.timer = nil
		b.resend()
	})
}

func (q *inquiry) readAnswer(a *amqp.Attach) {
	numbers, answered := queuelink.ParseEnqueued(a.Properties)
	switch {
	case answered:
		q.answer = &numbers
	case q.beside != nil:
		q.answer = &queuelink.UnknownNumbers
	default:
		q.refused = true
	}
	q.lost.endInquiry()
	q.lost.binding.resend()
}
