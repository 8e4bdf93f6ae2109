// Package queuelink defines the protocol between routers and embedded brokers, which
// docs/spec/queues.md specifies: the records of the queue directory, the addresses of broker links,
// and the commands that end transactions.
//
// It also holds the rules that a router and a broker must apply identically: how a name selects a
// template, and which parts of a terminus are in force at a queue.
package queuelink
