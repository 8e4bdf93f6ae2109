package router

import (
	"slices"
	"sync/atomic"
	"time"

	"qdrouter/address"
	"qdrouter/router/internal/bindstate"
)

// An anonymous sender gets a binding for each queue that it sends to (QUEUE 3.5), so each queue has
// its own flow control and a large message to one does not delay another sender. The binding ends
// when it has not been used for a while.

// An anonymousRoute lets a reader forward an anonymous sender's messages to one queue without
// calling the core. It is part of the sender's binding to that queue. The lock of the sender's
// connection guards the queueEnd.
type anonymousRoute struct {
	queueEnd
	target *addressEntry
	used   atomic.Uint32 // the value of connReader.round when the reader last chose the route
	closed atomic.Bool
	// downAt is when an exchange stops waiting for the unavailable queue, on the router's clock. It
	// is 0 if there is no outage.
	downAt     atomic.Int64
	swept      uint32      // used plus one at the last idle check, to detect use since; owned by the core
	attachTurn *attachTurn // paces the route's creation until a broker has answered; owned by the core
}

// isAttaching reports whether the route has broker links, and no broker has answered their attaches
// yet. The core calls it.
func (route *anonymousRoute) isAttaching() bool {
	return len(route.links) > 0 && !slices.ContainsFunc(route.links, func(bl *brokerLink) bool { return bl.up })
}

// anonymousBindings holds one queueBinding for each queue to which each anonymous sender of a
// connection has recently sent, and closes the idle ones. The core owns it.
type anonymousBindings struct {
	byLink map[*link]map[string]*queueBinding
	count  int
	sweep  *Timer
}

const (
	// anonymousIdle is the minimum time for which the router keeps an anonymous sender's unused
	// links to a queue.
	anonymousIdle = 5 * time.Second
	// maxAnonymous is the number of pairs of anonymous sender and queue on one connection at which
	// the router closes the idle ones early.
	maxAnonymous = 1024
)

// cachedRoute returns the cached route of an anonymous link for an address as the client wrote it,
// or nil.
func (cr *connReader) cachedRoute(in *inLink, to []byte) *anonymousRoute {
	if version := cr.r.core.catalog.Version(); version != in.directoryVersion {
		in.directoryVersion = version
		in.addresses = nil
		in.routes = nil
	}
	route := in.routes[string(to)]
	if route == nil {
		return nil
	}
	route.used.Store(cr.round) // before closed is read: see closeIfIdle
	if route.closed.Load() {
		return nil
	}
	return route
}

// findRoute returns the route to the queue of an address, or nil when the address has no queue with
// broker links. It may wait for the core, so no connection may be locked. It caches the route under
// to, the address as the client wrote it.
func (cr *connReader) findRoute(in *inLink, to []byte, name address.Name) (route *anonymousRoute) {
	if d := cr.r.core.catalog; !(d.InUse() && d.MayServe(name.String())) && !d.IsExternal(name.String()) {
		return nil
	}
	turn := cr.takeAttachTurn(attachOverhead+len(to), 1)
	cr.r.callCore(func(co *core) {
		if route = co.bindAnonymous(&in.link, name, cr.round); route != nil && route.attachTurn == nil && route.isAttaching() {
			route.attachTurn = turn
		} else {
			co.endAttachTurn(&turn)
		}
	})
	if route != nil {
		if in.routes == nil || len(in.routes) >= maxAnonymous {
			in.routes = map[string]*anonymousRoute{}
		}
		in.routes[string(to)] = route
	}
	return route
}

// bindAnonymous returns the route of an anonymous link to a queue, and creates its binding if
// necessary. round is the current round of the link's reader, which waits for the result. It
// returns nil if there is no such queue, if the queue is reached through the address table instead
// of a link for each client, or if the link has ended.
func (co *core) bindAnonymous(l *link, name address.Name, round uint32) *anonymousRoute {
	q := co.catalog.Serving(name.String(), true)
	isNotQueue := q == nil && !co.join.mayBeQueue(name.String())
	usesWaypoint := q != nil && co.catalog.IsShared(q)
	if isNotQueue || usesWaypoint || l.removed {
		return nil
	}
	s := &l.conn.anonymous
	qb := s.byLink[l][name.String()]
	if qb == nil {
		if s.count > 0 && s.count%maxAnonymous == 0 {
			s.closeIdle(func(route *anonymousRoute) bool { return route.used.Load() != round })
		}
		qb = co.newBinding(bindstate.Anonymous, l, name)
		qb.anonymous = &anonymousRoute{queueEnd: queueEnd{kept: qb.kept}}
		if s.byLink == nil {
			s.byLink = map[*link]map[string]*queueBinding{}
		}
		addToSet(s.byLink, l, qb.name, qb)
		s.count++
		qb.reconcile()
		qb.anonymous.target = qb.entry
		s.scheduleSweep(co)
	}
	qb.anonymous.used.Store(round)
	return qb.anonymous
}

func (s *anonymousBindings) remove(qb *queueBinding) {
	removeFromSet(s.byLink, qb.client, qb.name)
	s.count--
	if s.count == 0 && s.sweep != nil {
		s.sweep.Stop()
		s.sweep = nil
	}
}

// scheduleSweep starts a timer that, every anonymousIdle, closes the bindings that were not used
// since the previous sweep. It does nothing if the timer is running or there is no binding.
func (s *anonymousBindings) scheduleSweep(co *core) {
	if s.sweep != nil || s.count == 0 {
		return
	}
	s.sweep = co.after(anonymousIdle, func() {
		s.sweep = nil
		s.closeIdle(func(route *anonymousRoute) bool { return route.used.Load()+1 == route.swept })
		for _, bindings := range s.byLink {
			for _, qb := range bindings {
				qb.anonymous.swept = qb.anonymous.used.Load() + 1 // never 0, the value before the first sweep
			}
		}
		s.scheduleSweep(co)
	})
}

func (s *anonymousBindings) closeIdle(unused func(*anonymousRoute) bool) {
	for _, bindings := range s.byLink {
		for _, qb := range bindings {
			qb.closeIfIdle(unused)
		}
	}
}

// closeIfIdle closes a binding that is unused and has nothing in flight, so that a later binding
// cannot overtake its messages. The reader marks a route as used before it reads closed, and
// closeIfIdle sets closed before it reads the mark. A reader therefore never holds a route that
// closes.
func (qb *queueBinding) closeIfIdle(unused func(*anonymousRoute) bool) {
	route := qb.anonymous
	route.closed.Store(true)
	qb.client.conn.lock()
	heardAt := qb.client.conn.heardSince(0) // a paused reader may hold a message for the route
	wasPaused := heardAt != 0 && qb.client.conn.r.now()-heardAt < int64(anonymousIdle)
	idle := unused(route) && qb.kept.Len() == 0 && !wasPaused
	qb.client.conn.unlock()
	for _, bl := range qb.links {
		idle = idle && bl.far().idle()
	}
	if idle {
		qb.close()
	} else {
		route.closed.Store(false)
	}
}
