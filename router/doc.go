// Package router is the forwarding core: the address table, links, deliveries, distributions, credit and settlement (RT sections 1,
// 2 and 6).
//
// # Control plane and data plane
//
// The core owns the address table, the links that are bound to addresses, and the address configuration. One goroutine at a time
// acts as the core, and every change to this state is an event on its queue. The core publishes the result: each address has an
// immutable forwarding set behind an atomic pointer.
//
// Deliveries never pass through the core. The reader of the incoming connection parses a whole read, looks up each destination in
// the forwarding set, groups the copies by destination connection, and locks each of these connections once. A copy that can be
// sent is encoded into the connection's output buffer; any other waits in the queue of its out-link. Settlements travel back the
// same way, as ranges. The goroutine that filled an output buffer also writes it, unless a write is in progress. A writer goroutine
// exists only while a socket is full.
//
// # Ownership
//
// A method's receiver type shows which state it may use. The type core has the state of the core, reader has the state of the
// goroutine that reads a connection, and lockedConn, which Conn.lock returns, has the state that the connection's lock guards. At
// most one connection is locked at a time. Work for other connections, such as settlements and credit, is recorded in a batch and
// done after the lock is released.
//
// # Parts
//
// The packages under internal make decisions, and a file NAME_host.go connects each to the router. The parts that forward stay here. Each
// has a file prefix and its own state, in named fields:
//
//   - edge: core.edge and Router.uplink at an edge router; core.edges and Router.heartbeats at its interior router
//   - routed, for link routes: core.routed, Router.linkRoutes, Conn.routed, lockedConn.routes and link.pair
//   - stream, for messages that are forwarded while they arrive: session.streams and lockedConn.streams
//   - slow, for slow consumers: lockedConn.slow, outLink.stall and outLink.response
//   - exchange, waypoint and join: core.exchanges, core.waypoints and core.join
//
// The files compat_*.go have what only older routers need.
package router
