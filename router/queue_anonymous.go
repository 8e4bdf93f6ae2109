package router

import (
	"sync/atomic"
	"time"

	"qdrouter/address"
)

// An anonymous sender gets a binding for each queue that it sends to (QUEUE 3.5), so each queue has its own flow control
// and a large message to one does not delay another sender. The binding ends when it has not been used for a while.

// An anonymousRoute is the part of such a binding that readers use. The lock of the sender's connection guards the
// directEnd.
type anonymousRoute struct {
	directEnd
	target *entry
	used   atomic.Uint32 // the reader's round in which it last chose the route
	closed atomic.Bool
	swept  uint32 // used, as the last sweep found it; owned by the core
}

// anonymousBindings are those of one connection. The core owns them.
type anonymousBindings struct {
	byLink map[*link]map[string]*queueBinding
	count  int
	sweep  *Timer
}

const (
	// anonymousIdle is how long a binding stays without messages, at least.
	anonymousIdle = 5 * time.Second
	// maxAnonymous is how many bindings a connection has before idle ones end early.
	maxAnonymous = 1024
)

// cachedRoute returns the route that an anonymous link has for an address as written, or nil.
func (c *reader) cachedRoute(in *inLink, to []byte) *anonymousRoute {
	if version := c.r.core.queues.version.Load(); version != in.directory {
		in.directory, in.addresses, in.routes = version, nil, nil
	}
	route := in.routes[string(to)]
	if route == nil {
		return nil
	}
	route.used.Store(c.round) // before closed is read: see closeIfIdle
	if route.closed.Load() {
		return nil
	}
	return route
}

// findRoute returns the route to the queue of an address, or nil when the address has no queue with broker links.
func (c *reader) findRoute(in *inLink, to []byte, key address.Key) (route *anonymousRoute) {
	if d := &c.r.core.queues; !d.inUse.Load() || key.Class() != address.Mobile || !d.mayServe(key.Text()) {
		return nil
	}
	c.r.call(func(r *core) { route = r.bindAnonymous(&in.link, key.Text(), c.round) })
	if route != nil {
		if in.routes == nil || len(in.routes) >= maxAnonymous {
			in.routes = map[string]*anonymousRoute{}
		}
		in.routes[string(to)] = route
	}
	return route
}

// bindAnonymous returns the route of an anonymous link to a queue. The link's reader waits for it, in the given round.
func (r *core) bindAnonymous(l *link, name string, round uint32) *anonymousRoute {
	if q := r.queues.lookup(name); q == nil || q.shared() || l.removed {
		return nil
	}
	s := &l.conn.anonymous
	b := s.byLink[l][name]
	if b == nil {
		if s.count > 0 && s.count%maxAnonymous == 0 {
			s.closeIdle(func(route *anonymousRoute) bool { return route.used.Load() != round })
		}
		b = r.newBinding(l, name)
		b.anonymous = &anonymousRoute{}
		if s.byLink == nil {
			s.byLink = map[*link]map[string]*queueBinding{}
		}
		put(s.byLink, l, name, b)
		s.count++
		b.review()
		b.anonymous.target = b.entry
		s.sweepLater(r)
	}
	b.anonymous.used.Store(round)
	return b.anonymous
}

func (s *anonymousBindings) remove(b *queueBinding) {
	drop(s.byLink, b.near, b.name)
	if s.count--; s.count == 0 && s.sweep != nil {
		s.sweep.Stop()
		s.sweep = nil
	}
}

func (s *anonymousBindings) sweepLater(r *core) {
	if s.sweep != nil || s.count == 0 {
		return
	}
	s.sweep = (&Core{r}).After(anonymousIdle, func() {
		s.sweep = nil
		s.closeIdle(func(route *anonymousRoute) bool { return route.used.Load()+1 == route.swept })
		for _, bindings := range s.byLink {
			for _, b := range bindings {
				b.anonymous.swept = b.anonymous.used.Load() + 1 // never 0, as before the first sweep
			}
		}
		s.sweepLater(r)
	})
}

func (s *anonymousBindings) closeIdle(unused func(*anonymousRoute) bool) {
	for _, bindings := range s.byLink {
		for _, b := range bindings {
			b.closeIfIdle(unused)
		}
	}
}

// closeIfIdle closes an unused binding with nothing in flight, so that a later one cannot overtake its messages. The
// reader marks a route as used before it reads closed, and this sets closed before it looks at the mark. So a reader
// never holds a route that closes.
func (b *queueBinding) closeIfIdle(unused func(*anonymousRoute) bool) {
	route := b.anonymous
	route.closed.Store(true)
	idle := unused(route)
	for _, x := range b.links {
		idle = idle && x.idle()
	}
	if idle {
		b.close()
	} else {
		route.closed.Store(false)
	}
}
