package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The deliveries that a routed consumer leaves unsettled get no outcome on the way. The broker applies its own rule at the detach, but cannot
// see that the consumer's connection has ended, so its router acts on that (RT L34a).

const infoOrderly amqp.Symbol = "qd.orderly"

var errLeftInOrder = &amqp.Error{Condition: errLinkLost.Condition, Description: errLinkLost.Description,
	Info: amqp.AppendValue(nil, amqp.Map{{Key: infoOrderly, Value: true}})}

// errorOfLoss returns the error to pass on for a near half that has ended with its session or connection.
func (l *Link) errorOfLoss() *amqp.Error {
	defer l.conn.lock().unlock()
	if l.pair != nil && l.pair.toConsumer && l.pair.leftInOrder {
		return errLeftInOrder
	}
	return errLinkLost
}

// failUnsettled reports the link's unsettled deliveries as failed, if the detach that follows with err calls for that. It first revokes the
// credit, so that they do not come again.
func (in *inLink) failUnsettled(err *amqp.Error) {
	switch {
	case in.first == nil || in.pair == nil || !in.pair.toConsumer || in.conn.o.Role.OfRouters():
	case err == nil || err.Condition != errLinkLost.Condition:
	case queuelink.Lookup(err.Info, infoOrderly).IsNull() || in.conn.traits().failsAtDisconnect:
		in.l.Choked = true
		in.l.FlowDue()
		for d := in.first; d != nil && d.arriving == nil; d = d.next {
			in.sess.s.Dispose(amqp.RoleReceiver, d.id, d.id, true, stateModifiedFailed)
		}
	}
}
