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
func (b *queueBinding) vacate(host queuelink.Host) bool {
	if slices.ContainsFunc(b.unconfirmed, func(k *closingLink) bool { return k.x.host == host }) {
		return false
	}
	if i := slices.IndexFunc(b.retiring, func(x *brokerLink) bool { return x.host == host }); i >= 0 {
		latest := b.retiring[i]
		b.retiring = slices.Delete(b.retiring, i, i+1)
		if latest.generation < b.generation {
			latest.abandon(errLinkLost)
		}
	}
	return true
}

// startClaims claims the messages of the lost links whose queue the new link x leads to. x gets no other messages until that is done.
func (x *brokerLink) startClaims() {
	b, r := x.binding, x.binding.r
	k := &claimLink{x: x}
	x.claiming = k
	for _, lost := range b.lost {
		if x.hasMessagesOf(lost) && !b.isBeingClaimed(lost) {
			k.lost = append(k.lost, lost)
		}
	}
	claims, messages := b.near().collectClaims(x, k.lost)
	k.answered = messages == 0
	target := &amqp.Target{Address: amqp.Some(queuelink.Address{Host: x.host, Claimant: b.id}.String())}
	a := &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: target, Properties: queuelink.UserProperties(b.client.conn.quotaUser())}
	k.call = brokerCall{settled: k.settled, failed: k.fail}
	err := k.call.start(r, x.link.conn, new(session), a) // in the client's session, they would wait behind its messages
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
	k.timeout = l.r.after(l.conn.patience(brokerRequestTimeout), func() {
		if k.call.link == nil && l.sess.s.NextIncomingID() != received {
			k.limitSilence()
		} else {
			k.fail(errLinkLost)
		}
	})
}

func (b *queueBinding) isBeingClaimed(lost *brokerLink) bool {
	return slices.ContainsFunc(b.links, func(x *brokerLink) bool { return x.claiming != nil && slices.Contains(x.claiming.lost, lost) })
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
func (x *brokerLink) completeClaims() {
	if k := x.claiming; k != nil {
		k.answered = true
		k.complete()
	}
}

// complete moves the client's deliveries to the new link and passes on their outcomes, once the claims are accepted and answered.
func (k *claimLink) complete() {
	x := k.x
	b := x.binding
	if !k.answered || k.call.link != nil {
		return
	}
	k.close()
	missing := b.near().resumeClaims(x)
	x.claiming = nil
	for _, lost := range k.lost {
		b.forgetLoss(lost)
	}
	b.warnOfMissing(missing, "the messages are gone, or another consumer has them")
	x.enterService()
}

// dropClaims gives up the claims of the lost link x.
func (x *brokerLink) dropClaims(why string) {
	b := x.binding
	missing := b.near().dropClaims(x)
	b.forgetLoss(x)
	b.warnOfMissing(missing, why)
}

// reviewClaims replaces a link that came up too early to make the claims of a lost one, and gives up those that no broker will answer.
func (b *queueBinding) reviewClaims() {
	if len(b.lost) == 0 || b.isClosed() {
		return
	}
	for _, x := range b.links {
		if x.up && slices.ContainsFunc(b.lost, func(lost *brokerLink) bool { return x.hasMessagesOf(lost) && !b.isBeingClaimed(lost) }) {
			x.abandon(errLinkLost) // which reviews the rest
			return
		}
	}
	if b.usesBrokerLinks() && b.mayReachMoreBrokers() {
		return
	}
	for _, lost := range slices.Clone(b.lost) {
		if !b.isBeingClaimed(lost) {
			lost.dropClaims("the broker no longer serves the link, or is of an earlier release")
		}
	}
}

// mayReachMoreBrokers reports whether a broker link may still come up.
func (b *queueBinding) mayReachMoreBrokers() bool {
	return len(b.links) == 0 || b.awaitsHost() || slices.ContainsFunc(b.links, func(x *brokerLink) bool { return !x.up })
}

// warnOfMissing reports the messages that a consumer has had and could not keep.
func (b *queueBinding) warnOfMissing(count int, why string) {
	if c := b.client.conn; count > 0 && !b.r.stopping.Load() {
		b.noteFailure(ConsumerNotResumed, count, why)
		b.r.logf("ROUTER_CORE", Warning, "[C%d][L%d] The consumer of %q could not keep %d messages through an outage, "+
			"so they may be processed twice: %s", c.o.ID, b.client.id, b.name, count, why)
	}
}
