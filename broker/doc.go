// Package broker is an AMQP 1.0 message broker. It stores messages in queues until consumers take them, and serves the connections
// that its caller passes in. It is an ordinary AMQP container: routers and clients both attach links to it.
//
//	b, err := broker.New(broker.Options{Name: "b1"})
//	err = b.Declare(queue.Definition{Name: "orders", MaxCount: 1000})
//	err = b.Serve(ctx, nc, nil) // until the connection ends
//
// Package queue holds the queue logic, and package store makes it durable. This package connects them to the peers: it handles
// links, credit, settlement and transactions.
//
// # Locking
//
// One lock guards all queues, all links and the AMQP engines of all connections. [Broker.lock] returns the core, so a function that
// takes a *core must be called with the lock held. While the lock is held, queue operations are collected in batches and output is
// encoded. core.unlock submits the batches, dispatches messages to consumers, releases the lock and then writes the output. A
// connection's reader takes the lock once for many frames.
//
// Code that holds the lock never blocks. Output for a peer that does not read is buffered on its connection, up to a limit, and the
// store reports its commits through a callback. Long operations release the lock at intervals, but only in functions that take a
// yielder. Such a function first takes the data that it iterates over out of the shared structures, or looks it up again after each
// yield.
//
// # Replication between sites
//
// A replication log is the queue behind a replicationSource: it holds the changes to replicated queues, as events. A bridge at the
// other site consumes those events and applies them to its replicas. See the files replication_*.go and package replica.
package broker
