package router

import (
	"qdrouter/address"
	"qdrouter/amqp"
)

// LinkRouting decides which links are routed, and where to (RT 3). There is one for a router,
// package linkroute's. The core calls its methods, one at a time; none may wait for anything.
type LinkRouting interface {
	// Route decides about a link that a peer attaches. nil leaves it to the address table. It keeps
	// nothing of the query; what it needs of the attach it keeps in a copy, which takes the attach's
	// place in the query.
	Route(q *LinkQuery) *RoutedLink
	// Serves reports whether a link to an address is one to be routed, and whether it would be, to somebody,
	// now: of a peer that sends, or of one that receives. The address has the tenant's name before it, and
	// nothing is kept.
	Serves(sends bool, address string, reachable func(router string) bool) (known, now bool)
	// Learned tells that another router has begun to serve a link route, or has ceased to (IR
	// 2.13). key is that of the route's address; index tells routers apart and is 1 and up.
	Learned(key address.Key, router string, index int, serves bool)
	// CostsChanged tells that paths through the network have changed (RT L17).
	CostsChanged()
}

// LinkQuery is an attach to be decided about.
type LinkQuery struct {
	Attach      *amqp.Attach  // the peer's
	Container   string        // the peer's container id
	Tenant      address.Space // of its connection
	InterRouter bool          // the peer is a router of the network
	FromRouter  bool          // the peer is such a router, or an edge router
	Broker      string        // the peer is the embedded broker of that name

	// Reachable reports whether there is a way to a router.
	Reachable func(router string) bool

	// Uplink is set at an edge router whose interior router knows better: the connection to that one.
	Uplink *Conn
	Said   Said // by that router
}

// Said is what an interior router has said of a link that was attached at an edge router (IR 6.6).
type Said uint8

// What it may say.
const (
	SaidNothing Said = iota // it was not asked yet
	SaidRouted              // the link is to be routed by that router
	SaidPlain               // it is not, or there was no answer
)

// RoutedLink says what becomes of an attach that is routed.
type RoutedLink struct {
	Refusal *amqp.Error // it is refused; all else is of no interest then
	Ask     string      // the interior router is to be asked about this address first; likewise

	// Where it goes: to a container at a connection of this router, or else towards a router.
	Conn   *Conn
	Router string

	// Attach is what the router attaches there: name and termini, link capabilities and properties.
	Attach *amqp.Attach
	// Answer returns what the peer is told, from the attach of the far end. It may change that.
	Answer func(far *amqp.Attach) *amqp.Attach
	// Survives says that the peer's terminus outlives its connection (RT L33).
	Survives bool
}

// SetLinkRouting puts link routing into force; it comes before the first connection.
func (r *Router) SetLinkRouting(l LinkRouting) {
	r.call(func(r *core) { r.routing, r.query.Reachable = l, r.reachableRouter })
}

// SetLinkRouteCount says how many link routes are configured, for the statistics.
func (k *Core) SetLinkRouteCount(n int) { k.r.linkRoutes.Store(int64(n)) }

// IsOpen reports whether a connection is open.
func (k *Core) IsOpen(number uint64) bool { return k.r.open.all[number] != nil }

// A RouteHold keeps the entry of a link route's address in the address table.
type RouteHold struct {
	r    *core
	addr *entry
}

// HoldRoute makes sure that a link route's address has an entry, until Release.
func (k *Core) HoldRoute(key address.Key) *RouteHold {
	h := &RouteHold{r: k.r, addr: k.r.addressFor(key, LinkBalanced, -1)}
	h.addr.refs++
	return h
}

// Serve says how many connections of this router lead to containers that serve the route. The
// network is told when there are some, and when there are none any more (RT L2).
func (h *RouteHold) Serve(connections int) {
	was := h.addr.containers.Swap(int32(connections))
	if (was > 0) != (connections > 0) {
		h.r.localDestination(h.addr, connections > 0)
		if connections > 0 {
			h.r.routeAppeared()
		}
	}
}

// Release gives the entry up.
func (h *RouteHold) Release() {
	h.Serve(0)
	h.addr.refs--
	h.r.dropIfUnused(h.addr)
}

// reachable reports whether there is a way to a router.
func (r *core) reachableRouter(id string) bool {
	n := r.nodes[id]
	return n != nil && !n.lost()
}

// nextHop returns the connection that leads to a router, nil when there is none.
func (r *core) nextHop(id string) *Conn {
	if n := r.nodes[id]; n != nil {
		if via := n.route.Load().via; via != nil {
			return via.c
		}
	}
	return nil
}

// learned tells link routing of a route's address that another router has, or has no more.
func (r *core) learned(a *entry, n *node, serves bool) {
	if a.key.Class().LinkRoute() && r.routing != nil {
		r.routing.Learned(a.key, n.id, n.index, serves)
	}
}
