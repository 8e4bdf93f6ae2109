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
	c         *conn
	e         *amqp.Session
	unsettled amqp.Unsettled[delivery] // deliveries that the peer has not settled
	// abandoned holds the deliveries that were still unsettled when their link ended. A transaction
	// that acknowledges one of them fails.
	abandoned     queuelink.Abandoned
	windowBlocked []*outLink   // links that wait for the peer's incoming window to open
	bridge        *bridge      // the bridge that began the session; nil if the peer did
	forward       *forwardLink // the forwarding link that began the session; nil if there is none
	overdue       overdueHead
	transacted    bool // the peer has attached a coordinator link in the session

	// Credit for the links that have no queue: anonymous, coordinator and control links.
	budget       queue.Budget
	unboundLinks map[*queue.Sender]*inLink
}

// settle sends a disposition that settles the deliveries first to last with the given state. It
// does nothing if the session or connection has ended.
func (s *session) settle(k *core, role amqp.Role, first, last amqp.Serial, state amqp.Raw) {
	if s.c.ended || s.e.Ended() {
		return
	}
	s.c.markDirty(k)
	s.e.Dispose(role, first, last, true, state)
}

// cleanUp releases the links of a session that has ended. Incoming links come first, which rolls
// back their transactions. The consumers' messages are then requeued in one pass. orderly reports
// that the peer has ended the session without an error.
func (s *session) cleanUp(k *core, y yielder, orderly bool) {
	// A router reports the failures of its clients by outcomes. When its connection ends, it is
	// stopping or failing over.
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

// afterCommit calls answer with the store's result when the pending operations on n are applied,
// unless the connection ends first.
func (s *session) afterCommit(k *core, n *node, answer func(error)) {
	b := k.batchFor(n, true)
	b.callbacks = append(b.callbacks, s.whileOpen(k, answer))
}

// whileOpen wraps answer as a callback for the store's result, which does nothing if the session's
// connection has ended or is closing.
func (s *session) whileOpen(k *core, answer func(error)) func(error) {
	return func(err error) {
		if s.c.ended || s.c.e.CloseSent() || (err != nil && k.opts.Store != nil) { // a cluster member closes its connections
			return
		}
		s.c.markDirty(k)
		answer(err)
	}
}

// A waitingAttach is the owner of a link whose attach is answered once a subscription's creation or
// deletion is stored.
type waitingAttach struct {
	s     *session
	ended bool
}

// answerAfterCommit calls answer with a copy of the attach a when the pending operations on n are
// applied, unless the link ends first.
func (s *session) answerAfterCommit(k *core, el *amqp.Link, a *amqp.Attach, n *node, answer func(*amqp.Attach)) {
	w, a := &waitingAttach{s: s}, a.Clone()
	el.Owner = w
	s.afterCommit(k, n, func(error) {
		if w.ended {
			return
		}
		el.Owner = nil
		answer(a)
		applyEarlyFlow(k, el)
	})
}

func (w *waitingAttach) cleanUp(*core, yielder) {
	if !w.ended {
		w.ended = true
		w.s.c.notifyGuardDetach(amqp.RoleReceiver)
	}
}
