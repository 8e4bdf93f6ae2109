package router

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/catalog"
	"qdrouter/router/internal/clientid"
	"qdrouter/router/internal/gate"
)

// This file decides whether a client's link outlives the end of a broker link, and when the router attaches again (QUEUE 3.4).

// linkFailed handles the end of a broker link that the binding did not ask for. If the client's link survives err, it schedules a
// retry with backoff. Otherwise, and always for a relay, it ends the binding.
func (b *queueBinding) linkFailed(err *amqp.Error) {
	b.setStolen(b.stolen || queuelink.IsTakenOver(err))
	if err.Condition != amqp.ErrCondNotFound && !queuelink.IsTakenOver(err) {
		b.hadOutage = true
		b.refusedSince = time.Time{}
	} else if b.refusedSince.IsZero() {
		b.refusedSince = time.Now()
	}
	switch {
	case b.State == bindstate.Closed:
	case b.State == bindstate.Leaving && !mayPass(err):
		b.setRefusal(err)
		b.finishClose()
	case b.Kind == bindstate.Relay:
		b.fail(err)
	case !b.isClosed() && !b.survives(err):
		b.fail(err)
	case b.retry == nil:
		b.backoff = timing.BrokerRetry.Next(b.backoff)
		b.retry = b.r.after(b.backoff, func() {
			b.retry = nil
			b.reconcile()
		})
		fallthrough
	default:
		b.replyIfUnavailable()
	}
}

// survives reports whether the client's link stays attached when a broker link ends with err.
func (b *queueBinding) survives(err *amqp.Error) bool {
	switch err.Condition {
	case amqp.ErrCondResourceDeleted:
		if catalog.IsTemporary(b.name) {
			return b.awaitsLocalCreator()
		}
		return !b.Template && !b.isSubscriber() // another attach would create the queue again
	case amqp.ErrCondResourceLocked: // an attached client's earlier broker link may still hold its subscription, unless that is shared
		return b.isSubscriber() && (b.backoff < lockedPatience || (b.subscribed && (b.requested == nil || !queuelink.IsShared(b.requested))))
	case amqp.ErrCondStolen:
		return !queuelink.IsTakenOver(err) || b.outlastsTakeover()
	case amqp.ErrCondNotFound: // after an outage, the creator of a temporary node needs time to create it again
		return catalog.IsTemporary(b.name) && time.Since(b.refusedSince) < timing.RetryPatience && (b.hadOutage || b.hasLocalCreator())
	}
	return queuelink.IsOutage(err)
}

// setStolen records whether a later link has the subscription, and with it the messages that this one may leave unsettled.
func (b *queueBinding) setStolen(stolen bool) {
	if b.stolen == stolen {
		return
	}
	b.stolen = stolen
	b.client.conn.lock()
	defer b.client.conn.unlock()
	if d := b.client.direct; d != nil {
		d.cause = clientrule.Failed
		if stolen {
			d.cause = clientrule.CutOff
		}
	}
}

// outlastsTakeover reports whether a subscriber waits for the link that has taken it over to end. That may be the link of a duplicate, which
// an outage has admitted and which is about to be closed (QUEUE 10.5).
func (b *queueBinding) outlastsTakeover() bool {
	return b.client.conn.remote.Load().instance != "" && time.Since(b.refusedSince) < clientid.Recovery
}

// isLinkLimit reports whether an interior router has refused a link because this edge router has too many.
func isLinkLimit(err *amqp.Error) bool {
	return err.Condition == gate.ErrTooManyLinks.Condition && err.Description == gate.ErrTooManyLinks.Description
}

// mayPass reports whether the router tries a link for claims, or for a client that has left, again after err.
func mayPass(err *amqp.Error) bool { return queuelink.IsOutage(err) || isLinkLimit(err) }
