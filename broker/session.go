package broker

import (
	"slices"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// session is the broker's half of a session.
type session struct {
	c             *conn
	e             *amqp.Session
	unsettled     amqp.Unsettled[delivery] // deliveries that the peer has not settled
	abandoned     queuelink.Abandoned      // deliveries that have left unsettled because their link has ended
	windowBlocked []*outLink               // links that wait for the peer's incoming window to open
	bridge        *bridge                  // the bridge that began the session; nil if the peer did
	overdue       overdueHead
	transacted    bool // the peer has attached a coordinator link in it

	// Credit for the links that have no queue: anonymous, coordinator and control links.
	budget       queue.Budget
	unboundLinks map[*queue.Sender]*inLink
}

// settle sends a disposition that settles the deliveries first to last with the given state. It does nothing if the session or
// connection has ended.
func (s *session) settle(k *core, role amqp.Role, first, last amqp.Serial, state amqp.Raw) {
	if s.c.ended || s.e.Ended() {
		return
	}
	s.c.markDirty(k)
	s.e.Dispose(role, first, last, true, state)
}

// cleanUp releases the links of a session that has ended. Incoming links come first, which rolls back their transactions. The
// consumers' messages are then requeued in one pass. orderly reports that the peer has ended the session without an error.
func (s *session) cleanUp(k *core, y yielder, orderly bool) {
	// A router reports the failures of its clients by outcomes. When its connection ends, it is stopping or failing over.
	orderly = orderly || s.c.uplink
	var in []*inLink
	var out []*outLink
	s.e.Links(func(e *amqp.Link) {
		switch l := e.Owner.(type) {
		case *inLink:
			in = append(in, l)
		case *outLink:
			out = append(out, l)
		case linkOwner:
			l.cleanUp(k, y)
		}
	})
	for _, l := range in {
		if s.c.uplink && !l.detached {
			l.end = pathLost
		}
		l.cleanUp(k, y)
		k.work++
		y.yieldIfDue()
	}
	out = slices.DeleteFunc(out, func(l *outLink) bool { return l.detached })
	for _, l := range out {
		l.cause = clientrule.OfPeer(orderly)
		if s.c.uplink {
			l.end = pathLost
		}
		l.detachConsumer(k)
	}
	for _, l := range out {
		l.requeueUnsettled(k, y)
		k.work++
		y.yieldIfDue()
	}
}
