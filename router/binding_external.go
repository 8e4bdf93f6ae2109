package router

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/external"
)

// This file handles the special cases of a binding to the queue of an external broker, which cannot
// resume a link (QUEUE 12.5).

// setExternal tells the forwarding path whether the queue is at an external broker or an embedded
// one.
func (qb *queueBinding) setExternal() {
	defer qb.client.conn.lock().unlock()
	if qb.anonymous != nil {
		qb.anonymous.external = qb.External
	} else if qe := qb.client.queueEnd; qe != nil {
		qe.external = qb.External
	}
	if qb.kept != nil {
		qb.kept.SetExternal(qb.External)
	}
}

// browses reports whether the client's link reads a queue without consuming its messages.
func (qb *queueBinding) browses() bool {
	if qb.requested != nil && qb.External {
		return external.Browses(qb.requested)
	}
	return qb.requested != nil && qb.requested.DistributionMode == "copy" && !qb.Topic
}

// inTurn rotates hosts, the external brokers' queues to which a sender may send, by a random
// amount. This spreads short-lived senders over the brokers, because a sender's first message uses
// the first link with credit.
func (qb *queueBinding) inTurn(hosts []queuelink.Host) []queuelink.Host {
	if !qb.External || !qb.isSender() || len(hosts) < 2 {
		return hosts
	}
	first := rand.IntN(len(hosts))
	return slices.Concat(hosts[first:], hosts[:first])
}

// externalCapabilities returns the capabilities to offer in the reply to the pending attach. A
// relay copies them from far, the broker's reply; otherwise far may be nil. A client is offered
// delayed delivery if it asks and all its attached brokers support it.
func (qb *queueBinding) externalCapabilities(far *amqp.Attach) amqp.Raw {
	if qb.Kind == bindstate.Relay {
		return far.OfferedCapabilities
	}
	delays := func(bl *brokerLink) bool { return bl.delays }
	lacksDelays := func(bl *brokerLink) bool { return bl.up && !bl.delays }
	isDesired := qb.pendingAttach.DesiredCapabilities.HasSymbol(queuelink.DelayedDelivery)
	if isDesired && slices.ContainsFunc(qb.links, delays) && !slices.ContainsFunc(qb.links, lacksDelays) {
		return amqp.AppendValue(nil, []amqp.Symbol{queuelink.DelayedDelivery})
	}
	return nil
}

// notePrivateEnd handles the unexpected end of a link that leads to an external broker for one
// client. If the attach has failed, it marks the path as failed. After a refused message, it
// requests a separate session for the sender's next link.
func (bl *brokerLink) notePrivateEnd(err *amqp.Error) {
	switch qb := bl.binding; {
	case !bl.private || bl.retired || qb.Kind == bindstate.Relay:
	case !bl.up:
		qb.noteFailedPath(bl.queueHost)
	case qb.isSender():
		defer qb.client.conn.lock().unlock()
		qb.terms.Isolated = external.RefusalIn(err) != nil && qb.kept.Len() > 0
	}
}

// errBrowseEnded returns the error that detaches a browser whose link to an external broker has
// ended. A new link would start again at the head of the queue.
func (qb *queueBinding) errBrowseEnded() *amqp.Error {
	return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("the browse is incomplete: the link to a broker of %q has ended", qb.name)}
}
