package router

import (
	"cmp"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A claimLink brings a consumer's claims to the broker (QUEUE 9.4). It carries one message. The core owns it.
type claimLink struct {
	x        *brokerLink // the consumer's, on which the answers arrive
	lost     []*brokerLink
	call     brokerCall // ends when the broker has accepted the claims
	timeout  *Timer     // also for the answers
	answered bool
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
	var claims queuelink.Claims
	r.withConnLocked(b.client.conn, func(_ *lockedConn, work *batch) {
		for _, lost := range k.lost {
			for group, arrived := range lost.groups {
				x.noteGroup(group, arrived)
			}
			x.claimed = append(x.claimed, lost.claims...)
		}
		for group, arrived := range x.groups {
			mark := queuelink.NewMark(0, arrived, 0)
			mark.Group = group
			claims = claims.Add(mark)
		}
		for _, c := range x.claimed {
			mark := c.mark
			if consumes(c.state) {
				mark.Stamp |= queuelink.Consumed
			} else if c.txn != nil {
				mark.Stamp |= queuelink.Enlisted
			}
			claims = claims.Add(mark)
		}
		k.answered = len(x.claimed) == 0
		x.publishOffer(uint32(len(x.claimed)), false, work)
	})
	target := &amqp.Target{Address: amqp.Some(queuelink.Address{Host: x.host, Claimant: b.id}.String())}
	a := &amqp.Attach{Role: amqp.RoleSender, Source: &amqp.Source{}, Target: target, Properties: queuelink.UserProperties(b.client.conn.quotaUser())}
	k.call = brokerCall{settled: k.settled, failed: k.fail}
	if err := k.call.start(r, x.link.conn, b.client.sess, a); err != nil {
		k.fail(err)
		return
	}
	k.timeout = r.after(brokerRequestTimeout, func() { k.fail(errLinkLost) })
	k.call.Send(1, claims.Message())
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
	if !mayPass(err) {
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
	missing := 0
	b.r.withConnLocked(b.client.conn, func(s *lockedConn, work *batch) {
		for _, c := range x.claimed {
			if c.answer == nil {
				missing += s.dropClaim(x.out, c, work)
			} else {
				s.resumeClaim(x, c, work)
			}
		}
		x.claimed, x.answered = nil, 0
	})
	x.claiming = nil
	for _, lost := range k.lost {
		b.forgetLoss(lost)
	}
	b.warnOfMissing(missing, "the messages are gone, or another consumer has them")
	x.enterService()
}

// resumeClaim replaces the delivery of a claim by the one that has granted it on x.
func (c *lockedConn) resumeClaim(x *brokerLink, k *claim, b *batch) {
	out, st, state := x.out, k.answer, k.state
	k.binding.releaseOutcome(state)
	var old *deliveryCopy
	if !k.settled {
		old = out.sess.out.Get(k.id)
		state = old.state
	}
	if t := k.txn; t != nil && !c.addAwaitedWork(t.Transaction, x, b) && isTransactional(state) {
		if !t.RollingBack() {
			t.Excuse()
		}
		if state = nil; k.settled && t.Interrupted() {
			state = st.suspectOutcome()
		} else if k.settled {
			state = stateModifiedFailed // as after a rollback
		}
	}
	if k.settled {
		x.noteOutcome(k.mark, state)
		b.reportOutcome(st, state, true)
		return
	}
	out.removeUnsettled(old)
	st.state, st.terminal = state, old.terminal
	out.addUnsettled(k.id, st)
	out.putReceipt(st, k.mark)
	out.sess.resume.reordered = true
	if out.queue.n > 0 && out.queue.at(0).copy == old {
		out.queue.at(0).copy = st
	}
	if state != nil {
		b.reportOutcome(st, state, false)
	}
}

// dropClaim orphans the delivery of a claim that will not be granted, and fails the transaction that has acknowledged it. The result is 1
// if the broker has not had its outcome and the client has not returned it, and otherwise 0.
func (c *lockedConn) dropClaim(out *outLink, k *claim, b *batch) int {
	k.binding.releaseOutcome(k.state)
	if t := k.txn; t != nil {
		t.Excuse()
		c.r.postCall(func(*core) { t.FailAwaited(queuelink.AbandonedReason) })
	}
	if !k.settled {
		out.sess.resume.receipts.Take(k.id)
		if st := out.sess.out.Get(k.id); st.terminal {
			c.applySenderDisposition(&senderDisposition{copy: st, orphan: true}, b)
		} else {
			st.setOrphaned() // a client gives no outcome for a settled delivery, and reportProgress needs that
		}
	}
	return oneIf(k.isOpen && (!k.settled || k.txn != nil || consumes(k.state)))
}

// dropClaims gives up the claims of the lost link x.
func (x *brokerLink) dropClaims(why string) {
	b, missing := x.binding, 0
	b.r.withConnLocked(b.client.conn, func(s *lockedConn, work *batch) {
		for _, c := range x.claims {
			missing += s.dropClaim(x.out, c, work)
		}
		x.claims = nil
	})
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
