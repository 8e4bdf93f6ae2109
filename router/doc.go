// Package router is the forwarding core: the address table, links, deliveries, distributions,
// credit and settlement (RT sections 1, 2 and 6).
//
// # Reading order
//
// These files are the path of a plain message, from a sender to a receiver and back:
//
//   - conn.go opens and closes a connection.
//   - link.go defines incoming and outgoing links, and takes them out of service.
//   - table.go maintains the address table, and publishes each address's destinations.
//   - conn_recv.go collects the messages of one socket read.
//   - message.go parses a message and resolves its address.
//   - delivery.go tracks an unsettled delivery and its copies.
//   - forward.go selects the destinations, and composes a copy for each.
//   - forward_balance.go picks one consumer of a closest or balanced address.
//   - batch.go carries copies, dispositions and credit to other connections.
//   - outbound.go encodes a copy, or queues it on its link.
//   - conn_send.go writes the output to the socket.
//   - disposition.go relays outcomes and settlement.
//   - credit.go returns credit to the sender, or withholds it.
//
// link_kind.go lists the kinds of link and their predicates, such as isRouted and usesQueue. On a
// first reading, skip the branches that these predicates guard.
//
// # Terms
//
// References such as RT F21 and QUEUE 3.4 name rules in docs/spec. "1.19" is Qpid Dispatch 1.19,
// whose routers can be part of the network. The comments on forwarding use these terms:
//
//   - engine: the protocol state machine of one connection, an [amqp.Conn].
//   - reader: the goroutine that reads a connection. A read is the input of one [Conn.Input] call.
//   - in-link, out-link: a link on which the router receives, and one on which it sends.
//   - copy: a message on one out-link. A multicast has several.
//   - stream: a message that is forwarded while it is still arriving.
//   - orphan: an unsettled copy whose in-link has ended.
//   - neighbour: a directly connected interior router.
//   - uplink: an edge router's connection to an interior router.
//   - proxy link: a link on the uplink that stands for an address's local senders or receivers.
//   - routed link: one half of a link route, which pairs two links instead of routing each message.
//   - lane: the frames of a session with routed links that wait, in order, behind a blocked
//     transfer.
//   - waypoint: a node, usually a queue, between an address's senders and receivers. The two sides
//     are separate entries of the address table, distinguished by a digit, the phase.
//   - cut: to close a connection's socket.
//   - the router's clock: the monotonic time since the router's start.
//
// The comments on queues and topics add these:
//
//   - embedded broker: a broker in a router's process. An external broker is another product.
//   - queue host: the routable name of an embedded broker or an external queue, a [queuelink.Host].
//   - directory: the network's record of which brokers have which names, with one list per broker.
//     The catalog answers this router's lookups in it.
//   - shard: one broker's part of a queue that several brokers host. Shards of connections,
//     described below, are unrelated.
//   - primary: the broker that receives the messages that are published to a topic.
//   - binding: a queueBinding, which connects a client's link to a queue or topic. The bindings of
//     an exchange are unrelated.
//   - broker link: a link that a binding attaches towards one queue host.
//   - private link: a broker link that leads to an external broker.
//   - relay: a binding at an intermediate router, which extends a broker link by one hop.
//   - offer: the delivery limit that a receiver's credit allows on one broker link.
//   - outbox: the buffer that retains a sender's messages until their queue has settled them.
//   - receipt: the identity of a queue's message that a consumer has not settled.
//   - claim: a consumer's request to keep a message that it received on a lost broker link.
//   - creator: the client's link that keeps a temporary queue or topic in existence.
//
// # Control plane and data plane
//
// The core owns the address table, the links that are bound to addresses, and the address
// configuration. One goroutine at a time acts as the core, and every change to this state is an
// event on its queue. The core publishes the result: each address has an immutable forwarding set
// behind an atomic pointer.
//
// A reader that has an event for the core and finds it idle runs the core itself, without a
// connection's lock. Waking another thread would cost more than the work, and the replies to one
// read would no longer leave in one write. A route is a pointer in the destination router's record,
// and an address lists the routers that have consumers, so a change of the topology touches no
// address.
//
// Deliveries never pass through the core. The reader of the incoming connection parses a whole
// read, looks up each destination in the forwarding set, groups the copies by destination
// connection, and locks each of these connections once. A copy that can be sent is encoded into the
// connection's output buffer; any other waits in the queue of its out-link. Settlements travel back
// the same way, as ranges. The goroutine that filled an output buffer also writes it, unless a
// write is in progress. A writer goroutine exists only while a socket is full.
//
// Connections are divided into shards, one for every four CPUs. A shard lends at most four read
// buffers per CPU at a time (readgate.go). While it reads many connections without a pause, small
// writes are left to its flusher, so that one write carries the results of many reads
// (coalesce.go). Connections between interior routers never wait for a buffer, and control traffic
// never waits for a flusher.
//
// # Flow control and memory
//
// Link credit is returned at settlement, and none is granted without a consumer. A client's session
// window is unlimited, unless memory is short and a pause cannot replace it (stream_window.go,
// memory_cover.go). A presettled message holds its credit until its last router sends it
// (presettled.go). Sockets are normally read without a pause, because settlements and credit arrive
// on them too. A peer is read more slowly only if it floods a shared connection with attaches
// (pace.go) or other frames that need no credit (congestion.go), or if its credit allows more than
// the memory can hold (memory_wait.go).
//
// messageMemory bounds the total (memory.go). Data that goes straight from a read buffer to an
// output buffer is not charged. Retained data is charged to the connection that can free it: the
// receiver's for waiting messages, and the sender's for partial messages and requests to the
// router. The routing protocol's messages are charged but never refused.
//
// # Ownership
//
// A method's receiver type shows which state it may use. The type core has the state of the core,
// connReader has the state of the goroutine that reads a connection, and lockedConn, which
// Conn.lock returns, has the state that the connection's lock guards. At most one connection is
// locked at a time. Work for other connections, such as settlements and credit, is recorded in a
// batch and done after the lock is released.
//
// Each of the main types has one receiver name, so that a method's body shows its context too:
//
//	co       core          runs as the core
//	cr       connReader    runs on the connection's reader
//	lc       lockedConn    holds the connection's lock
//	fh       frameHandler  is called by the engine on the reader, with the lock held
//	                       except in Transfer, Flush and Follow
//	r, c     Router, Conn  implies no lock or goroutine
//	b        batch         belongs to one goroutine
//	m        message       belongs to the goroutine that routes it
//	l        link          see the headings of the fields
//	in       inLink        see the headings of the fields
//	out      outLink       see the headings of the fields
//	d        delivery      is guarded by the in-link's connection
//	dc       deliveryCopy  is guarded by the out-link's connection
//	qb       queueBinding  is owned by the core
//	bl       brokerLink    is owned by the core, except for its brokerFlow
//	qe       queueEnd      is guarded by its link's connection
//
// # Rooms
//
// Decisions that need no access to links are made in the packages under internal. A file
// NAME_host.go connects such a package to the router. Features that take part in forwarding stay in
// this package. Each is a room: a group of files with one prefix, and its own state in named
// fields:
//
//   - binding, for the life cycle of a client's link to a queue or topic: core.queueBindings and
//     link.binding
//   - queue, for the messages and credit on such a link: link.queueEnd and brokerFlow
//   - external, for private links to the queues of external brokers: core.external and
//     brokerFlow.share
//   - txn, for the work and commands of transactions: lockedConn.transactions
//   - edge: core.edge and Router.uplink at an edge router; core.edges and Router.heartbeats at its
//     interior router
//   - routed, for link routes: core.routed, Router.linkRoutes, Conn.routed, lockedConn.routes and
//     link.pair
//   - stream, for messages that are forwarded while they arrive: session.streams and
//     lockedConn.streams
//   - fair and window, for slow and long links between routers: lockedConn.fair, outLink.fair and
//     inLink.window
//   - deflate, for compression between routers: lockedConn.deflater and connReader.inflater
//   - heads, for what repeats in the frames between routers: lockedConn.shortener and connReader.expander
//   - slow, for slow consumers: lockedConn.slow, outLink.stall and outLink.response
//   - exchange, waypoint and join: core.exchanges, core.waypoints and core.join
//
// The files dispatch_*.go contain the code that only neighbours of Qpid Dispatch need.
package router
