package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// This file finds the cause of a link's end. Package clientrule decides what follows from it.

func (l *link) noteCause(cause clientrule.Cause) {
	if !l.closed {
		l.cause = cause
	}
}

// causeOfDetach returns the cause that a receiver's detach states (EDGE 3.10).
func (c *lockedConn) causeOfDetach(out *outLink, d *amqp.Detach) clientrule.Cause {
	isProxy := c.edgeSettlesFirst && out.isEdgeProxy() && out.pair == nil && out.direct == nil
	if isProxy && d.Closed && d.Error == nil {
		return clientrule.Unseen
	}
	return clientrule.OfPeer(d.Error == nil)
}

// resolveCause adds to what the peer has stated about the end of a link what the router has done.
func (c *lockedConn) resolveCause(out *outLink) {
	if out.direct != nil {
		out.cause = out.direct.cause.Then(out.cause)
	}
	out.cause = out.cause.Then(c.cause)
	if c.isDismissed() {
		out.cause = out.cause.Then(clientrule.Dismissed)
	}
}

// isDismissed reports whether the router ends the connection through no fault of the client.
func (c *lockedConn) isDismissed() bool {
	return c.leaving || c.cause != clientrule.Failed || c.r.stopping.Load()
}

// leftInOrder reports whether a client has closed the link without an error, and so will not send its messages again.
func (in *inLink) leftInOrder() bool { return in.cause == clientrule.Closed && !in.isFromBroker() }

// abandonedOutcome returns the outcome of a queue's message that is unsettled when its consumer's link ends, or nil if its transaction or broker decides.
func (st *deliveryCopy) abandonedOutcome() amqp.Raw {
	if isTransactional(st.state) {
		return nil
	}
	if st.source().isPrivate() { // the broker takes it back at the detach, as from a direct client that closes its link
		if st.out.cause == clientrule.Failed && st.out.conn.servesClients() {
			return stateModifiedFailed
		}
		return nil
	}
	outcome, stage, d := stateModifiedFailed, clientrule.Held, st.out.direct
	if d != nil && !d.defaultOutcome.IsNull() {
		outcome = d.defaultOutcome
	}
	if d != nil && d.overdue == st {
		stage = clientrule.Overdue
	}
	switch verdict := st.out.cause.Abandon(stage, outcome); {
	case verdict == clientrule.Default:
		return outcome
	case verdict == clientrule.Fail:
		return stateModifiedFailed
	case verdict == clientrule.Suspect && st.receipt().mark.Seq != 0: // otherwise its broker does not know that outcome
		return queuelink.StateSuspect
	}
	return amqp.StateReleased
}
