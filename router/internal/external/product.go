// Package external has what is known about external brokers, and the decisions about private links to their queues (QUEUE 12).
package external

import (
	"strconv"
	"strings"

	"qdrouter/amqp"
)

// A Product is what tests have shown about a broker. The zero value is for any other peer.
type Product struct {
	FindsSubscriptions  bool // it answers a receiver without a source, and keeps the subscription (RT L40)
	RefusesBySession    bool // it refuses a link by ending the session (RT L39)
	StoresAborted       bool // it takes the first part of an aborted delivery for a message, or stalls after it (RT L38)
	NoLocalByConnection bool // it applies the no-local filter to all messages from the router (RT L9a)
	FailsAtDisconnect   bool // deliveries that are unsettled at the orderly end of a connection count as failed (RT L34a)
	RevokesLate         bool // an outcome can overtake a flow that closely follows another (QUEUE 12.5)

	IsBroker              bool // the product is a known broker, whose connection needs a [Boundary] (SEC 12.1)
	RoutesByCC            bool // it obeys [KeyCC]; no field of a message is known to lead past the link's target at the others (SEC 12.5)
	TransactsByConnection bool // a transaction outlives its coordinator link, and needs [HeldAcks] (SEC 12.8, 12.9)
	outcomesOnly          bool // any disposition but a receiver's outcome ends the session (SEC 12.2)
	limitsAnnotations     bool // in the outcome modified, a key without x- ends the session, and a null or float the connection (SEC 12.3)

	Inspection      Inspection
	since           int    // the first major version that has that inspection
	ignoresSource   bool   // its queues confirm a selector or browser, and do not apply it
	forgetsFailures bool   // the count of a failed delivery ends with its link, so only the shared link marks it as redelivered
	consumerLimit   string // in the description of a refusal for a limit on consumers
}

// An Inspection is how the router tells a broker's queues from its topics and streams.
type Inspection uint8

// The inspections.
const (
	Untested     Inspection = iota
	ByProbe                 // a topic refuses a receiver with the capability queue, which also creates a missing queue
	ByManagement            // see [QueueRequest]
	ByAnswer                // see queuelink.QueueNode
	ByPrefix                // only an address with topic:// is a topic
)

// brokerJ is the product of Qpid Broker-J. A build can change that name, so the property qpid.instance_name identifies it too.
const brokerJ = "qpid"

var products = map[string]Product{
	"apache-activemq-artemis": {IsBroker: true, TransactsByConnection: true,
		FindsSubscriptions: true, NoLocalByConnection: true, Inspection: ByProbe, consumerLimit: "AMQ229200"},
	"RabbitMQ": {IsBroker: true, RoutesByCC: true, outcomesOnly: true, limitsAnnotations: true,
		RefusesBySession: true, StoresAborted: true, FailsAtDisconnect: true, RevokesLate: true, Inspection: ByManagement, since: 4, ignoresSource: true},
	"ActiveMQ":        {IsBroker: true, StoresAborted: true, Inspection: ByPrefix, forgetsFailures: true},
	brokerJ:           {IsBroker: true},
	"qdrouter-broker": {Inspection: ByAnswer},
}

// ProductOf returns the product that the properties of an open name.
func ProductOf(open amqp.Map) Product {
	p := products[get[string](open, "product")]
	if get[string](open, "qpid.instance_name") != "" {
		p = products[brokerJ]
	}
	major, _, _ := strings.Cut(get[string](open, "version"), ".")
	if n, _ := strconv.Atoi(major); n < p.since {
		p.Inspection = Untested
	}
	return p
}

// get returns the value of a key that is a string or symbol, or the zero value.
func get[T any](m amqp.Map, key string) T {
	v, found := m.Get(amqp.Symbol(key))
	if !found {
		v, _ = m.Get(key)
	}
	value, _ := v.(T)
	return value
}

// IsConsumerLimit reports whether a receiver was refused because of the others.
func (p Product) IsConsumerLimit(err *amqp.Error) bool {
	return err.Condition == amqp.ErrCondResourceLimitExceeded || err.Condition == amqp.ErrCondResourceLocked ||
		(p.consumerLimit != "" && strings.Contains(err.Description, p.consumerLimit))
}
