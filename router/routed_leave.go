package router

import (
	"bytes"
	"cmp"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// The deliveries that are unsettled when a routed link ends get no outcome on the way. As on a direct connection, the detach tells their sender
// (RT L34). A broker cannot see that a consumer's connection has ended, so its router acts on that (RT L34a).

// stateLinkEnded fails a delivery's transaction, and is never sent; see awaitsDetach.
var stateLinkEnded = rejection(errLinkLost.Condition, "its link has ended")

// routedLoss returns the outcome of a delivery whose routed link has ended. sent says that the receiver may have all of it. The link's
// connection must be locked.
func (out *outLink) routedLoss(sent bool) amqp.Raw {
	p := out.pair
	switch {
	case p.toCoordinator && sent:
		return stateCommandInDoubt
	case p.toCoordinator:
		return stateCommandUnsent
	case sent && p.pendingDetach != nil && !p.toConsumer && !out.peerDetached:
		return nil // its sender has closed the link after it
	case !p.anonymous:
		return stateLinkEnded
	}
	// An anonymous sender sees no detach, and go-amqp takes released and modified for success.
	why := cmp.Or(out.peerError, out.sess.reasonOfLoss(false))
	if sent {
		return rejection(queuelink.SendInDoubt, "the broker may or may not have the message: "+why.Error())
	}
	p.unsent++
	return amqp.AppendRejected(nil, why)
}

// awaitsDetach reports whether a sender must not get an outcome, because the detach that follows tells it more.
func (c *lockedConn) awaitsDetach(d *delivery, state amqp.Raw) bool {
	p := d.in.pair
	return p != nil && (bytes.Equal(state, stateLinkEnded) ||
		(p.toCoordinator && bytes.Equal(state, stateCommandInDoubt) && c.remote.Load().traits.FailsByDetach))
}

const infoOrderly amqp.Symbol = "qd.orderly"

var errLeftInOrder = &amqp.Error{Condition: errLinkLost.Condition, Description: errLinkLost.Description,
	Info: amqp.AppendValue(nil, amqp.Map{{Key: infoOrderly, Value: true}})}

// errorOfLoss returns the error to pass on for a near half that has ended with its session or connection.
func (l *Link) errorOfLoss() *amqp.Error {
	defer l.conn.lock().unlock()
	if l.pair != nil && l.pair.toConsumer && l.cause != clientrule.Failed {
		return errLeftInOrder
	}
	return errLinkLost
}

// failUnsettled reports the link's unsettled deliveries as failed, if the detach that follows with err calls for that. It first revokes the
// credit, so that they do not come again.
func (in *inLink) failUnsettled(err *amqp.Error) {
	switch {
	case in.first == nil || in.pair == nil || !in.pair.toConsumer || (in.conn.o.Role.OfRouters() && !in.leadsToDispatch()):
	case err == nil || err.Condition != errLinkLost.Condition:
	case queuelink.Lookup(err.Info, infoOrderly).IsNull() || in.conn.brokerTraits().failsAtDisconnect:
		in.l.Choked = true
		in.l.FlowDue()
		for d := in.first; d != nil && d.arriving == nil; d = d.next {
			in.sess.s.Dispose(amqp.RoleReceiver, d.id, d.id, true, stateModifiedFailed)
		}
	}
}
