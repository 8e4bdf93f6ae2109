package router

import (
	"cmp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/incident"
)

// A claimLink lets a consumer keep the unsettled messages that it received before the router's link
// to the broker was lost. It sends the broker one message that lists them, so that they are not
// delivered again (QUEUE 9.4). The core owns it.
type claimLink struct {
	x        *brokerLink // the consumer's new broker link, on which the broker answers each claim
	lost     []*brokerLink
	call     brokerCall // the request that lists the messages; ends when the broker has accepted it
	timeout  *Timer     // limits the wait for both the acceptance and the answers
	answered bool
}

// vacate prepares for a new link to the broker host, and reports whether it may be attached now. An
// old link to host may still be waiting for outcomes. If a link has been lost since that one was
// attached, the broker will end it when the new link arrives (QUEUE 9.2), so vacate abandons it in
// order to recover its deliveries on the new link. The result is false while a detach at host is
// unconfirmed; the confirmation triggers another attempt.
func (qb *queueBinding) vacate(host queuelink.Host) bool {
	if slices.ContainsFunc(qb.unconfirmed, func(k *closingLink) bool { return k.x.queueHost == host }) {
		return false
	}
	if i := slices.IndexFunc(qb.retiring, func(bl *brokerLink) bool { return bl.queueHost == host }); i >= 0 {
		latest := qb.retiring[i]
		qb.retiring = slices.Delete(qb.retiring, i, i+1)
		if latest.generation < qb.generation {
			latest.abandon(errLinkLost)
		}
	}
	return true
}

// startClaims asks the broker to let the consumer keep ("claim") the messages of the lost links
// that led to the same queue as the new link bl. bl gets no other messages until the claims are
// answered.
func (bl *brokerLink) startClaims() {
	qb, co := bl.binding, bl.binding.core
	k := &claimLink{x: bl}
	bl.claiming = k
	for _, lost := range qb.lost {
		if bl.hasMessagesOf(lost) && !qb.isBeingClaimed(lost) {
			k.lost = append(k.lost, lost)
		}
	}
	claims, messages := qb.near().collectClaims(bl, k.lost)
	k.answered = messages == 0
	target := &amqp.Target{Address: amqp.Some(queuelink.Address{Host: bl.queueHost, Claimant: qb.id}.String())}
	a := &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: target, Properties: queuelink.UserProperties(qb.client.conn.quotaUser())}
	k.call = brokerCall{settled: k.settled, failed: k.fail}
	err := k.call.start(co, bl.link.conn, new(session), a) // a new session, so that the claims do not wait behind the client's messages
	if err != nil {
		k.fail(err)
		return
	}
	k.limitSilence()
	k.call.Send(1, claims.Message())
}

// limitSilence starts the timeout for the broker's answers to the claims, a consumer's requests to
// keep the messages of a lost link. Once the broker has accepted them, the timeout restarts as long
// as transfers arrive in the consumer's session, because the answers may be queued behind the
// messages for other consumers.
func (k *claimLink) limitSilence() {
	l := k.x.link
	received := l.sess.s.NextIncomingID()
	k.timeout = l.core.after(l.conn.withRoundTrips(brokerRequestTimeout), func() {
		if k.call.link == nil && l.sess.s.NextIncomingID() != received {
			k.limitSilence()
		} else {
			k.fail(errLinkLost)
		}
	})
}

func (qb *queueBinding) isBeingClaimed(lost *brokerLink) bool {
	return slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.claiming != nil && slices.Contains(bl.claiming.lost, lost) })
}

func (k *claimLink) settled(_ amqp.Serial, state amqp.Raw) {
	if code, _ := amqp.StateCode(state); code != amqp.CodeAccepted {
		refusal, _ := amqp.DecodeRejected(state)
		k.fail(cmp.Or(refusal, errLinkLost))
		return
	}
	k.call.Close()
	k.complete()
}

func (k *claimLink) close() {
	if k.timeout != nil {
		k.timeout.Stop()
	}
	k.call.Close()
}

// fail abandons the consumer's broker link, so that the binding attaches a new link. It also drops
// the consumer's requests to keep its messages, unless err may be temporary.
func (k *claimLink) fail(err *amqp.Error) {
	if !bindstate.MayPass(err) {
		for _, lost := range k.lost {
			lost.dropClaims(err.Description)
		}
	}
	k.x.abandon(errLinkLost)
}

// completeClaims records that the broker has answered the consumer's last request to keep a message
// of a lost link. The deliveries move to bl once the broker has also accepted the list of requests.
func (bl *brokerLink) completeClaims() {
	if k := bl.claiming; k != nil {
		k.answered = true
		k.complete()
	}
}

// complete moves the client's deliveries to the new link and passes on their outcomes, once the
// broker has accepted and answered the consumer's requests to keep them.
func (k *claimLink) complete() {
	bl := k.x
	qb := bl.binding
	if !k.answered || k.call.link != nil {
		return
	}
	k.close()
	missing := qb.near().resumeClaims(bl)
	bl.claiming = nil
	for _, lost := range k.lost {
		qb.forgetLoss(lost)
	}
	qb.warnOfMissing(missing, "the messages are gone, or another consumer has them")
	bl.enterService()
}

// dropClaims stops trying to keep the consumer's messages from the lost link bl, and warns of
// possible duplicates with the reason why.
func (bl *brokerLink) dropClaims(why string) {
	qb := bl.binding
	missing := qb.near().dropClaims(bl)
	qb.forgetLoss(bl)
	qb.warnOfMissing(missing, why)
}

// reviewClaims checks the lost links for which no claim, a request to let the consumer keep their
// messages, is in progress. It replaces a broker link that could claim them but came up before the
// loss, and drops the claims that no broker will answer.
func (qb *queueBinding) reviewClaims() {
	if len(qb.lost) == 0 || qb.isClosed() {
		return
	}
	for _, bl := range qb.links {
		if bl.up && slices.ContainsFunc(qb.lost, func(lost *brokerLink) bool { return bl.hasMessagesOf(lost) && !qb.isBeingClaimed(lost) }) {
			bl.abandon(errLinkLost) // abandon calls reviewClaims again for the other links
			return
		}
	}
	if qb.usesBrokerLinks() && qb.mayReachMoreBrokers() {
		return
	}
	for _, lost := range slices.Clone(qb.lost) {
		if !qb.isBeingClaimed(lost) {
			lost.dropClaims("the broker no longer serves the link, or is behind a router of Qpid Dispatch")
		}
	}
}

// mayReachMoreBrokers reports whether another link to a broker may still come up: the binding has
// none, one is still attaching, or one of the queue's brokers has no link yet.
func (qb *queueBinding) mayReachMoreBrokers() bool {
	return len(qb.links) == 0 || qb.awaitsHost() || slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return !bl.up })
}

// warnOfMissing reports to the operator that a consumer could not keep count messages through the
// loss of a broker link. They may therefore be processed twice.
func (qb *queueBinding) warnOfMissing(count int, why string) {
	if c := qb.client.conn; count > 0 && !qb.core.stopping.Load() {
		qb.noteFailure(incident.ConsumerNotResumed, count, why)
		qb.core.logf("ROUTER_CORE", Warning, "[C%d][L%d] The consumer of %q could not keep %d messages through an outage, "+
			"so they may be processed twice: %s", c.opts.ID, qb.client.id, qb.name, count, why)
	}
}
