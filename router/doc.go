// Package router is the forwarding core: the address table, links, deliveries, distributions, credit and settlement (RT sections 1,
// 2 and 6).
//
// # Control plane and data plane
//
// The core owns the address table, the links that are bound to addresses, and the address configuration. One goroutine at a time
// acts as the core, and every change to this state is an event on its queue. The core publishes the result: each address has an
// immutable forwarding set behind an atomic pointer.
//
// A reader that has an event for the core and finds it idle runs the core itself, without a connection's lock. Waking another thread would
// cost more than the work, and the replies to one read would no longer leave in one write. A route is a pointer in the destination router's
// record, and an address lists the routers that have consumers, so a change of the topology touches no address.
//
// Deliveries never pass through the core. The reader of the incoming connection parses a whole read, looks up each destination in
// the forwarding set, groups the copies by destination connection, and locks each of these connections once. A copy that can be
// sent is encoded into the connection's output buffer; any other waits in the queue of its out-link. Settlements travel back the
// same way, as ranges. The goroutine that filled an output buffer also writes it, unless a write is in progress. A writer goroutine
// exists only while a socket is full.
//
// Connections are divided into shards, one for every four CPUs. A shard lends at most four read buffers per CPU at a time (readgate.go).
// While it reads many connections without a pause, small writes are left to its flusher, so that one write carries the results of many reads
// (coalesce.go). Connections between interior routers never wait for a buffer, and control traffic never waits for a flusher.
//
// # Flow control and memory
//
// Link credit is returned at settlement, and none is granted without a consumer. A client's session window is a few megabytes, which keeps the
// data in flight in the CPU caches, until the session carries a large message. Sockets are always read, because settlements and credit arrive
// on them too. Only a peer that floods a shared connection with frames that need no credit is read more slowly (pace.go).
//
// messageMemory bounds the total (memory.go). Data that goes straight from a read buffer to an output buffer is not charged. Retained data is
// charged to the connection that can free it: the receiver's for waiting messages, and the sender's for partial messages and requests to the
// router. The routing protocol's messages are charged but never refused.
//
// # Ownership
//
// A method's receiver type shows which state it may use. The type core has the state of the core, connReader has the state of the
// goroutine that reads a connection, and lockedConn, which Conn.lock returns, has the state that the connection's lock guards. At
// most one connection is locked at a time. Work for other connections, such as settlements and credit, is recorded in a batch and
// done after the lock is released.
//
// # Rooms
//
// The packages under internal make decisions, and a file NAME_host.go connects those that need a host. The rooms forward, and stay here.
// Each has a file prefix and its own state, in named fields:
//
//   - binding, for the life cycle of a client's link to a queue or topic: core.queueBindings and link.binding
//   - queue, for the messages and credit on such a link: link.queueEnd and brokerFlow
//   - external, for private links to the queues of external brokers: core.external and brokerFlow.share
//   - txn, for the work and commands of transactions: lockedConn.transactions
//   - edge: core.edge and Router.uplink at an edge router; core.edges and Router.heartbeats at its interior router
//   - routed, for link routes: core.routed, Router.linkRoutes, Conn.routed, lockedConn.routes and link.pair
//   - stream, for messages that are forwarded while they arrive: session.streams and lockedConn.streams
//   - fair and window, for slow and long links between routers: lockedConn.fair, outLink.fair and inLink.window
//   - deflate, for compression between routers: lockedConn.deflater and connReader.inflater
//   - slow, for slow consumers: lockedConn.slow, outLink.stall and outLink.response
//   - exchange, waypoint and join: core.exchanges, core.waypoints and core.join
//
// The files compat_*.go have what only older routers need.
package router
