// Package load sends messages through AMQP 1.0 routers or brokers, receives them, and accounts for
// each one. It is the load generator of qdmanage bench and of the project's own benchmarks.
//
// [Start] connects and starts a [Run], [Run.Wait] waits for its end, and [Run.Close] disconnects
// and returns the [Result]. Each sender and each receiver has its own connection.
//
// Every body starts with a stamp, which has the run's id, the sender, a sequence number and a time.
// From the stamps, receivers fill a ledger of arrivals and a histogram of latencies. Neither grows
// with the length of a run.
package load

import (
	"context"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/management/client"
)

// A Dialer opens one connection to a router.
type Dialer func(context.Context) (*client.Stream, error)

// A Config describes a run. The caller checks its numbers.
type Config struct {
	DialSender, DialReceiver Dialer
	Address                  string
	Senders, Receivers       int

	Size       int // bytes in a body, at least MinSize
	Durable    bool
	Presettled bool

	Count    int64         // the number of messages that all senders send together; 0 = no limit
	Duration time.Duration // how long to send; 0 = no limit
	Rate     float64       // messages per second of all senders; 0 = as fast as credit allows
	InFlight int           // the most messages for which a sender awaits an outcome, or with Request a reply; 0 = maxInFlight
	Credit   int           // the link credit of each receiver

	Request bool // receivers answer each message, and only the reply counts as its arrival
	Fanout  bool // every receiver gets every message

	// TakeForeign lets receivers accept messages that the run has not sent. Otherwise they release
	// such a message, and the run fails.
	TakeForeign bool

	Patience time.Duration // the timeout for each step of Start, and for a run without progress
	Linger   time.Duration // the timeout for a run without progress once all messages are sent; 0 = Patience

	// AskForQueue gives the links at Address the capability "queue", which a topic leaves out of its answer.
	AskForQueue bool
	// Stores, unless it is nil, is filled from the answers to the attaches.
	Stores *Stores
	// Inspect, unless it is nil, is called by Start before it sends anything and before it closes
	// the links after an error. An error from Inspect ends the run.
	Inspect func() error

	Lab Lab
}

// Stores says which links at the address of a run are attached to a queue or topic.
type Stores struct {
	AtSenders, AtReceivers atomic.Bool
	HasTopic               atomic.Bool // a link is attached to a topic; senders notice that only with Config.AskForQueue
}

// Lab has the settings that only the project's own benchmarks need. Any function may be nil.
type Lab struct {
	Source func(receiver int) amqp.Source // returns a receiver's source, in place of Config.Address
	Target func(sender int) amqp.Target   // returns a sender's target, in place of Config.Address

	Sections func(sender int) amqp.Message    // returns a sender's message without a body
	Vary     func(encoded []byte, seq uint64) // changes each stamped message before it is sent
	Received func(messages int)               // is called by a receiver after each batch

	// OnDemand makes the senders wait for [Run.Permit].
	OnDemand bool
	// Bursts makes all senders of a run with a Rate send together, at most about once in a
	// millisecond. Latency then counts from the actual send.
	Bursts bool
	// Direct says that a receiver's peer is a sender instead of a router.
	Direct bool
}

// maxInFlight bounds a sender's memory if a peer grants credit but settles nothing.
const maxInFlight = 1 << 20

func (c *Config) source(receiver int) amqp.Source {
	if c.Lab.Source != nil {
		return c.Lab.Source(receiver)
	}
	return amqp.Source{Address: amqp.Some(c.Address), Capabilities: c.capabilities()}
}

func (c *Config) target(sender int) amqp.Target {
	if c.Lab.Target != nil {
		return c.Lab.Target(sender)
	}
	return amqp.Target{Address: amqp.Some(c.Address), Capabilities: c.capabilities()}
}

// capabilityQueue is the capability by which a terminus asks for a queue, as in JMS.
const capabilityQueue amqp.Symbol = "queue"

func (c *Config) capabilities() amqp.Raw {
	if !c.AskForQueue {
		return nil
	}
	return amqp.AppendSymbol(nil, capabilityQueue)
}

func (c *Config) sections(sender int) (m amqp.Message) {
	if c.Lab.Sections != nil {
		return c.Lab.Sections(sender)
	}
	if c.Durable {
		m.Header = &amqp.Header{Durable: true}
	}
	return m
}
