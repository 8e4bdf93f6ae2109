package router

import (
	"qdrouter/address"
	"qdrouter/amqp"
)

// LinkRouting decides which links are link-routed, and where to (RT 3). Package linkroute
// implements it. The core calls the methods one at a time, and they must not block.
type LinkRouting interface {
	// Route decides how to handle a link that a peer attaches. A nil result leaves the link to
	// message routing. Route must not retain q. To keep the attach, it replaces q.Attach with a
	// copy.
	Route(q *LinkQuery) *RoutedLink
	// Serves reports whether a link route matches an address (known), and whether that route has a
	// destination (now). sends is true if the peer is a sender. The address includes the tenant
	// prefix. Serves retains none of its arguments.
	Serves(sends bool, address string, reachable func(router string) bool) (known, now bool)
	// Matches returns the key of the best link route for an address, by which the core tells the
	// routes of queue templates from configured ones.
	Matches(sends bool, address string) (key address.Key, ok bool)
	// Learned reports that another router has started or stopped serving a link route (IR 2.13).
	// key is the route's address key, and index is the router's index, from 1.
	Learned(key address.Key, router string, index int, serves bool)
	// CostsChanged reports that the paths through the network have changed (RT L17).
	CostsChanged()
}

// LinkQuery describes an attach for LinkRouting.Route.
type LinkQuery struct {
	Attach      *amqp.Attach  // the peer's attach
	Name        address.Name  // the network-wide form of the address that it asks for, which policy has allowed; zero if it has none
	Container   string        // the peer's container id
	Tenant      address.Space // the tenant of the peer's connection
	InterRouter bool          // the peer is an interior router
	FromRouter  bool          // the peer is an interior or edge router
	Broker      string        // the name of the embedded broker, if the peer is one

	// Reachable reports whether there is a route to a router.
	Reachable func(router string) bool

	// Uplink is the connection on which an edge router can ask its interior router about link
	// routes, or nil.
	Uplink *Conn
	Said   Said // the interior router's answer

	// EdgeClient says that the peer is a client of an edge router, which can answer RoutedLink.Ask
	// even without an Uplink.
	EdgeClient bool
}

// Said is an interior router's answer to the address lookup for a link that was attached at an edge
// router (IR 6.6).
type Said uint8

// The answers to an address lookup.
const (
	SaidNothing Said = iota // no lookup has been made yet
	SaidRouted              // the link is to be routed through the interior router
	SaidPlain               // the link is not routed, or the lookup got no answer
)

// RoutedLink is the decision about an attach that matches a link route.
type RoutedLink struct {
	Refusal *amqp.Error // if set, the link is refused and the other fields are ignored
	Ask     string      // if set, the interior router must first be asked about this address; the fields below are ignored

	// The destination: a container on a connection of this router, or else another router.
	Conn   *Conn
	Router string

	Matched    string // the full name that the route has matched; "" = the link's address
	IsPeersOwn bool   // the peer on Conn has created the route itself

	// Attach has the name, termini, capabilities and properties of the link to attach towards the
	// destination.
	Attach *amqp.Attach
	// Answer builds the attach for the peer from the attach of the far end, which it may modify.
	Answer func(far *amqp.Attach) *amqp.Attach
	// Survives says that the peer's terminus outlives its connection (RT L33).
	Survives bool
	// NamesByClient says that a new durable subscription's name does not depend on its client's
	// edge router (RT L40).
	NamesByClient bool
}

// SetLinkRouting enables link routing. It must be called before the first connection.
func (r *Router) SetLinkRouting(l LinkRouting) {
	r.callCore(func(co *core) {
		co.routed.routing, co.routed.query.Reachable = co.edge.withLearnedRoutes(l), co.reachableRouter
	})
}

// SetLinkRouteCount sets the number of configured link routes that the statistics report.
func (k *Core) SetLinkRouteCount(n int) {
	k.core.linkRoutes.configured.Store(int64(n))
	if n > 0 {
		k.core.catalog.DeclareBrokerPath()
	}
}

// IsOpen reports whether the connection with the id number is open.
func (k *Core) IsOpen(number uint64) bool { return k.core.open.all[number] != nil }

// A RouteHold keeps the entry of a link route's address in the address table.
type RouteHold struct {
	core *core
	addr *addressEntry
}

// HoldRoute keeps a link route's address in the address table until Release.
func (k *Core) HoldRoute(key address.Key) *RouteHold {
	h := &RouteHold{core: k.core, addr: k.core.ensureAddress(key, LinkBalanced, -1)}
	h.addr.refs++
	k.core.edges.reportRoute(h.addr)
	return h
}

// Serve sets how many local connections lead to containers that serve the route. The route is
// advertised to the network while there is at least one (RT L2).
func (h *RouteHold) Serve(connections int) {
	was := h.addr.containers.Swap(int32(connections))
	if (was > 0) != (connections > 0) {
		h.core.setLocalDestination(h.addr, connections > 0)
		if connections > 0 {
			h.core.routed.routeAppeared()
		}
	}
}

// Release withdraws the route and releases its table entry.
func (h *RouteHold) Release() {
	h.Serve(0)
	h.addr.refs--
	h.core.edges.reportRoute(h.addr)
	h.core.dropIfUnused(h.addr)
}

// notifyLinkRouting tells link routing that router n has started or stopped serving a, if a is a
// link route's address.
func (rl *routedLinks) notifyLinkRouting(a *addressEntry, n *node, serves bool) {
	if a.key.Class().LinkRoute() && rl.routing != nil {
		rl.routing.Learned(a.key, n.id, n.index, serves)
		rl.core.edges.reportRoute(a)
	}
}
