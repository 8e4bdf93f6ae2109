package router

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Every delivery state for an external broker is filtered by its connection's external.Boundary as
// the frame is written. The filter therefore covers every kind of link, and clients at any router
// (SEC 12.1).

var rejectUnknownTransaction = rejection(queuelink.UnknownID, "the message's transaction is not open at its external broker")

// dispose sends a disposition for the deliveries first to last, unless the peer is a broker that
// must not get it.
func (lc *lockedConn) dispose(s *session, role amqp.Role, first, last amqp.Serial, settled bool, state amqp.Raw) {
	if state, send := lc.boundary.Disposition(role, state, settled); send {
		s.s.Dispose(role, first, last, settled, state)
	}
}

func (out *outLink) leadsToCoordinator() bool { return out.isRouted() && out.pair.toCoordinator }
