package router

import (
	"cmp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
)

// A claimLink brings a consumer's claims to the broker (QUEUE 9.4). It carries one message. The core owns it.
type claimLink struct {
	x        *brokerLink // the consumer's, on which the answers arrive
	lost     []*brokerLink
	call     brokerCall // ends when the broker has accepted the claims
	timeout  *Timer     // also for the answers
	answered bool
}

// vacate prepares for a new link to host, for which the broker ends the latest one if that has an earlier generation (QUEUE 9.2). It abandons
// such a link, so that its deliveries are claimed. It reports false while a detach awaits its answer, which leads to another attempt.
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

// startClaims claims the messages of the lost links whose queue the new link bl leads to. bl gets no other messages until that is done.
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
	err := k.call.start(co, bl.link.conn, new(session), a) // in the client's session, they would wait behind its messages
	if err != nil {
		k.fail(err)
		return
	}
	k.limitSilence()
	k.call.Send(1, claims.Message())
}

// limitSilence fails the claims once the consumer's session gets nothing. The answers wait behind the messages for its other consumers.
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

// fail replaces the consumer's link. Unless err may pass, the next one claims nothing.
func (k *claimLink) fail(err *amqp.Error) {
	if !bindstate.MayPass(err) {
		for _, lost := range k.lost {
			lost.dropClaims(err.Description)
		}
	}
	k.x.abandon(errLinkLost)
}

// completeClaims is called when the last answer has arrived.
func (bl *brokerLink) completeClaims() {
	if k := bl.claiming; k != nil {
		k.answered = true
		k.complete()
	}
}

// complete moves the client's deliveries to the new link and passes on their outcomes, once the claims are accepted and answered.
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

// dropClaims gives up the claims of the lost link bl.
func (bl *brokerLink) dropClaims(why string) {
	qb := bl.binding
	missing := qb.near().dropClaims(bl)
	qb.forgetLoss(bl)
	qb.warnOfMissing(missing, why)
}

// reviewClaims replaces a link that came up too early to make the claims of a lost one, and gives up those that no broker will answer.
func (qb *queueBinding) reviewClaims() {
	if len(qb.lost) == 0 || qb.isClosed() {
		return
	}
	for _, bl := range qb.links {
		if bl.up && slices.ContainsFunc(qb.lost, func(lost *brokerLink) bool { return bl.hasMessagesOf(lost) && !qb.isBeingClaimed(lost) }) {
			bl.abandon(errLinkLost) // which reviews the rest
			return
		}
	}
	if qb.usesBrokerLinks() && qb.mayReachMoreBrokers() {
		return
	}
	for _, lost := range slices.Clone(qb.lost) {
		if !qb.isBeingClaimed(lost) {
			lost.dropClaims("the broker no longer serves the link, or is of an earlier release")
		}
	}
}

// mayReachMoreBrokers reports whether a broker link may still come up.
func (qb *queueBinding) mayReachMoreBrokers() bool {
	return len(qb.links) == 0 || qb.awaitsHost() || slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return !bl.up })
}

// warnOfMissing reports the messages that a consumer has had and could not keep.
func (qb *queueBinding) warnOfMissing(count int, why string) {
	if c := qb.client.conn; count > 0 && !qb.core.stopping.Load() {
		qb.noteFailure(ConsumerNotResumed, count, why)
		qb.core.logf("ROUTER_CORE", Warning, "[C%d][L%d] The consumer of %q could not keep %d messages through an outage, "+
			"so they may be processed twice: %s", c.opts.ID, qb.client.id, qb.name, count, why)
	}
}
