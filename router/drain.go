package router

import (
	"slices"

	"qdrouter/internal/ratelimit"
	"qdrouter/router/linkstate"
)

// This file has the steps by which a server empties its router before it stops.

// AvoidTransit asks the other routers to route around this one wherever they have another path. It cannot be undone.
func (r *Router) AvoidTransit() {
	r.callCore(func(r *core) {
		r.stopsBrokers = true
		r.stepLinkState(linkstate.AvoidTransit{})
	})
}

// LiftEdgeLimits ends the rate limits of the edge routers that are connected. It returns what they still have to send of the messages that
// were waiting for those limits, and may be called again to find out.
func (r *Router) LiftEdgeLimits() (left ratelimit.Backlog) {
	for _, c := range r.allConns() {
		if c.o.Role == RoleEdge {
			connHost{c}.Do(func() { c.out.interceptors.limiter.Lift(&left) })
		}
	}
	return left
}

// RateLimitedBacklog reports whether an interior router limits this edge router's rate, and how many messages wait here because of that.
// They include those that wait for their queue after an outage.
func (r *Router) RateLimitedBacklog() (count int, limited bool) {
	r.callCore(func(r *core) {
		limited = r.uplinkWasLimited()
		for _, c := range r.allConns() {
			c.lock().forEachLink(func(l *link) {
				if out := l.out; out != nil && (out.rateLimited.Load() || (limited && out.backlog != nil)) {
					count += out.queue.len()
				}
			})
			c.unlock()
		}
		for _, bindings := range r.queueBindings.byName {
			for b := range bindings {
				if limited && b.flushing {
					b.client.conn.lock()
					count += b.kept.Len()
					b.client.conn.unlock()
				}
			}
		}
	})
	return count, limited || count > 0
}

// ClientConnections returns the identities of the incoming connections of clients, brokers and edge routers, oldest first.
func (r *Router) ClientConnections() (ids []uint64) {
	r.callCore(func(r *core) {
		for id, c := range r.open.all {
			if c.o.Incoming && c.o.Role != RoleInterRouter {
				ids = append(ids, id)
			}
		}
	})
	for _, v := range r.visitors.all() {
		ids = append(ids, v.o.ID)
	}
	slices.Sort(ids)
	return ids
}

// CloseGracefully starts to close a connection as a [Reconnect] does. It reports whether the connection is still open, and may be
// called again to find out.
func (r *Router) CloseGracefully(id uint64) (open bool) {
	r.callCore(func(r *core) {
		if c := r.open.all[id]; c != nil {
			open = true
			r.closeGracefully(c, "")
		} else if v := r.visitors.get(id); v != nil {
			open = true
			v.closeGracefully(r, "")
		}
	})
	return open
}

// Traffic is the activity of a set of links at one moment. The links are idle between two equal samples that are not Busy.
type Traffic struct {
	Busy       bool   // a delivery is queued or unsettled
	Queued     int    // deliveries that wait to be sent
	Deliveries uint64 // so far
}

// Traffic samples all links, except those of the routing protocol.
func (r *Router) Traffic() (t Traffic) {
	for _, c := range r.allConns() {
		c.lock().forEachLink(func(l *link) {
			if l.kind != linkControl {
				t.add(l)
			}
		})
		c.unlock()
	}
	return t
}

// add counts a link, whose connection the caller has locked.
func (t *Traffic) add(l *link) {
	t.Deliveries += l.counts.Deliveries
	if l.in != nil {
		t.Busy = t.Busy || l.in.first != nil
	} else {
		t.Busy = t.Busy || l.out.first != nil || l.out.queue.n > 0
		t.Queued += l.out.queue.len()
	}
}
