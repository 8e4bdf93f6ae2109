package router

import (
	"cmp"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/external"
	"qdrouter/router/internal/incident"
)

// A link's "terms" are its conditions, such as the size limit and the settle modes. An external
// broker answers a message that violates them by ending the session or connection, which other
// clients share. The broker's router therefore refuses such a message itself (RT L38).

// noteTerms records the size limit in an external peer's attach. For a client's own link to an
// external queue it also enables the connection's checks of delivery states, because the peer is
// then a broker even if its product is unknown.
func (l *Link) noteTerms(a *amqp.Attach) {
	if !l.external {
		return
	}
	lc := l.conn.lock()
	defer lc.unlock()
	if l.out != nil {
		l.out.sizeLimit = a.MaxMessageSize.V
	}
	if l.leadsToBroker() {
		lc.boundary.Enforce()
	}
}

// hasTerms reports whether the link leads to an external peer, so that refusalOf may reject a
// message. The callers of both methods must hold the lock of the link's connection.
func (out *outLink) hasTerms() bool { return out.external || out.conn.locked.boundary.IsEnforced() }

// refusalOf returns the rejection for a message that is too large for an external peer, or that
// names a transaction unknown to it, and otherwise nil. For a streamed message, size is the number
// of bytes received so far.
func (out *outLink) refusalOf(size int, state amqp.Raw) amqp.Raw {
	switch {
	case out.sizeLimit > 0 && uint64(size) > out.sizeLimit:
		return rejectTooLong(int(out.sizeLimit))
	case state != nil && out.lacksCoordinator(state):
		return rejectSecondBroker
	case state != nil && out.conn.locked.boundary.LacksTransaction(state):
		return rejectUnknownTransaction
	}
	return nil
}

// isSizeRefusal reports whether an outcome rejects a message as too large, and so must wait for the
// message's last frame: go-amqp would miss an earlier outcome. A refusal by policy is excluded; it
// cannot wait, because it ends the connection.
func isSizeRefusal(outcome amqp.Raw) bool {
	e, _ := amqp.DecodeRejected(outcome)
	return e != nil && e.Condition == amqp.ErrCondMessageSizeExceeded && e.Description != errOversized.Description
}

// lacksCoordinator reports whether a state names a transaction that the link's external broker
// cannot have declared.
func (l *link) lacksCoordinator(state amqp.Raw) bool {
	if !l.external || l.conn.routed.coordinates.Load() || !l.conn.r.linkRoutes.hadCoordinator.Load() || !isTransactional(state) {
		return false
	}
	id, _ := queuelink.ParseState(state)
	_, ofRouter := queuelink.ClientOf(id)
	return !ofRouter
}

// refuseHead rejects the delivery at the head of a link's queue if it violates an external peer's
// limits, such as its message size, and reports whether it did. The caller must then remove the
// delivery from the queue.
func (lc *lockedConn) refuseHead(out *outLink, it *queuedDelivery, b *batch) bool {
	size := len(it.data)
	if it.stream != nil {
		size = it.stream.size
	}
	outcome := out.refusalOf(size, it.state)
	if outcome == nil {
		return false
	}
	if s := it.stream; s != nil {
		lc.discardStream(s, b)
	}
	if it.started {
		out.abortStarted(it)
	}
	if it.copy != nil || it.settled { // otherwise the receiver has settled it
		lc.abandonCopy(it.copy, it.creditTo, it.settled, it.own, out, outcome, b)
	}
	if why, _ := amqp.DecodeRejected(outcome); it.settled {
		lc.r.NoteFailure(Failure{What: incident.MessagesDropped, Address: out.target, Count: 1, Reason: why.Description})
	}
	if !out.isRouted() {
		return true
	}
	lc.addRoutedBacklog(out, -len(it.data), b)
	lc.noteLateWork(out, it.state)
	if !it.started {
		b.refundRoutedCredit(out.pair.in)
	}
	return true
}

// reportDrop detaches the sender of a presettled message that a routed link has dropped, because a
// detach is the only way to notify it. outcome is what an unsettled message would get. A
// non-anonymous sender whose far half has ended gets the far half's detach instead.
func (out *outLink) reportDrop(outcome amqp.Raw) {
	why, _ := amqp.DecodeRejected(outcome)
	if why == nil && out.pair.anonymous {
		why = cmp.Or(out.peerError, errLinkLost)
	}
	if why != nil {
		out.conn.r.postCall(func(co *core) { co.routed.detachSender(out.pair.in, why) })
	}
}

// detachSender detaches a routed or anonymous sender with an error, unless the link has ended.
func (rl *routedLinks) detachSender(in *inLink, err *amqp.Error) {
	if !in.hasOwner() {
		rl.core.withConnLocked(in.conn, func(*lockedConn, *batch) { in.amqp.BeginDetach(err) })
	} else if h, routed := in.own.owner.(*chainHalf); routed && !h.detachSent {
		h.sendDetach(true, err)
	}
}

// passTerms gives the onward attach of a routed link the settle modes and size limit of the peer's
// attach (RT L10).
func passTerms(to *Conn, onward, a *amqp.Attach) {
	onward.SndSettleMode = amqp.Some(a.SndSettleMode.Or(amqp.SndSettleModeMixed))
	if to.remote.Load().dispatch { // Qpid Dispatch would settle messages that may have to be released
		onward.SndSettleMode.V = amqp.SndSettleModeMixed
	}
	onward.RcvSettleMode = amqp.Some(a.RcvSettleMode.Or(amqp.RcvSettleModeFirst))
	onward.MaxMessageSize = amqp.Some(a.MaxMessageSize.V)
	onward.Source = to.product().Source(onward.Source)
	if to.product().RefusesBySession {
		onward.MaxMessageSize.V = 0 // a longer message would end the session
	}
}

var errNoLocal = &amqp.Error{Condition: amqp.ErrCondNotImplemented,
	Description: "no-local is not supported through a link route: the broker would withhold the messages of all the router's clients. Use a selector"}

// checkFilters returns the refusal of an attach whose no-local filter the broker would misapply, or
// nil. A durable subscription is allowed, because removing its filter would discard its backlog
// (RT L9a).
func (c *Conn) checkFilters(a *amqp.Attach) *amqp.Error {
	if a.Role == amqp.RoleReceiver && !namesSubscription(a) && c.product().NoLocalByConnection {
		if _, _, noLocal, _ := queuelink.TopicFilters(a.Source.Filter); noLocal {
			return errNoLocal
		}
	}
	return nil
}

// answerTerms sets the settle modes and size limit in the reply to a routed link's attach a, given
// the destination's attach far: the settle modes on which both agree, and the lower of the
// destination's size limit and the router's own.
func answerTerms(reply, a, far *amqp.Attach, ownLimit uint64) {
	reply.SndSettleMode, reply.RcvSettleMode = settleModeFor(a), amqp.Some(amqp.RcvSettleModeFirst)
	if a.SndSettleMode.Set && far.SndSettleMode == a.SndSettleMode {
		reply.SndSettleMode = a.SndSettleMode
	}
	if a.RcvSettleMode.Set && far.RcvSettleMode == a.RcvSettleMode {
		reply.RcvSettleMode = a.RcvSettleMode
	}
	reply.MaxMessageSize = amqp.Some(lowerSizeLimit(far.MaxMessageSize.V, ownLimit))
}

// lowerSizeLimit returns the stricter of two values of max-message-size, where 0 is no limit.
func lowerSizeLimit(a, b uint64) uint64 { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// product returns what is known about the broker that the peer names in its open.
func (c *Conn) product() external.Product { return c.remote.Load().product }
