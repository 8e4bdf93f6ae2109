package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// This file determines why a link has ended. Package clientrule decides what that cause means for
// the link's unsettled messages.

func (l *link) noteCause(cause clientrule.Cause) {
	if !l.closed {
		l.cause = cause
	}
}

// noteCause records why a sender's link ends. A close that may only answer the close frame of a drain
// is not orderly (CFG A28c).
func (in *inLink) noteCause(cause clientrule.Cause) {
	c := in.conn
	mayBeAnswer := c.servesClients() && c.closedForReconnect.Load() && !c.remote.Load().traits.LeavesWithoutClose()
	if cause == clientrule.Closed && mayBeAnswer {
		cause = clientrule.Dismissed
	}
	in.link.noteCause(cause)
}

// causeOfDetach returns why a receiver's link has ended, judging by its detach: an orderly close, a
// failure, or an edge router's close before any consumer saw the messages (EDGE 3.10).
func (lc *lockedConn) causeOfDetach(out *outLink, d *amqp.Detach) clientrule.Cause {
	isProxy := lc.edgeSettlesFirst && out.isEdgeProxy() && !out.isRouted() && !out.usesQueue()
	if isProxy && d.Closed && d.Error == nil {
		return clientrule.Unseen
	}
	return clientrule.OfPeer(d.Error == nil)
}

// resolveCause sets the final cause of a link's end. It combines the cause that the peer has stated
// with the router's own reasons for ending the link or its connection.
func (lc *lockedConn) resolveCause(out *outLink) {
	if out.usesQueue() {
		out.cause = out.queueEnd.cause.Then(out.cause)
	}
	out.cause = out.cause.Then(lc.cause)
	if lc.isDismissed() {
		out.cause = out.cause.Then(clientrule.Dismissed)
	}
}

// isDismissed reports whether the router ends the connection through no fault of the client.
func (lc *lockedConn) isDismissed() bool {
	return lc.leaving || lc.cause != clientrule.Failed || lc.r.stopping.Load()
}

// leftInOrder reports whether a client has closed the link without an error, and so will not send
// its messages again. The caller holds the connection's lock, unless it knows that the link has ended.
func (in *inLink) leftInOrder() bool {
	return in.cause == clientrule.Closed && !in.isFromBroker()
}

// abandonedOutcome returns the outcome of a queue's message that is unsettled when its consumer's
// link ends, or nil if its transaction or broker decides.
func (dc *deliveryCopy) abandonedOutcome() amqp.Raw {
	if isTransactional(dc.state) {
		return nil
	}
	// An external broker requeues the message at the detach, as it would for a directly connected
	// client that closes its link.
	if dc.source().isPrivate() {
		if dc.out.cause == clientrule.Failed && dc.out.conn.servesClients() {
			return stateModifiedFailed
		}
		return nil
	}
	outcome, stage, qe := stateModifiedFailed, clientrule.Held, dc.out.queueEnd
	if qe != nil && !qe.defaultOutcome.IsNull() {
		outcome = qe.defaultOutcome
	}
	if qe != nil && qe.overdue == dc {
		stage = clientrule.Overdue
	}
	switch verdict := dc.out.cause.Abandon(stage, outcome); {
	case verdict == clientrule.Default:
		return outcome
	case verdict == clientrule.Fail:
		return stateModifiedFailed
	case verdict == clientrule.Suspect && dc.receipt().mark.Seq != 0: // a broker that sends no marks does not know StateSuspect
		return queuelink.StateSuspect
	}
	return amqp.StateReleased
}
