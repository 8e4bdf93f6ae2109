package router

import (
	"sync/atomic"

	"qdrouter/amqp"
)

// consumerOutcomes counts the outcomes that this router's clients give to the messages of queues. No sender's link sees them. It omits
// accepted, as which each of those messages has been counted at its sender (QUEUE 4.1).
type consumerOutcomes struct{ rejected, released, modified atomic.Uint64 }

func (o *consumerOutcomes) count(code uint64) {
	switch code {
	case amqp.CodeRejected:
		o.rejected.Add(1)
	case amqp.CodeReleased:
		o.released.Add(1)
	case amqp.CodeModified:
		o.modified.Add(1)
	}
}

func (o *consumerOutcomes) addTo(s *RouterStats) {
	s.Rejected += o.rejected.Load()
	s.Released += o.released.Load()
	s.Modified += o.modified.Load()
}

// lacksSenderLink reports whether a copy for a client has arrived on an internal link, which counts no outcomes. Unlike fromQueue, that
// includes a waypoint at this router, and omits a link route to another router's broker. The client's connection must be locked.
func (st *deliveryCopy) lacksSenderLink() bool {
	in := st.d.in
	return st.out.direct != nil || (in != nil && in.conn != nil && in.conn.o.Broker != "")
}
