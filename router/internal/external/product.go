// Package external describes the behaviour of external brokers, such as RabbitMQ and Artemis, and
// makes the decisions about private links to their queues (QUEUE 12). A private link is a link that
// the router attaches to the broker for one client, instead of sharing an autolink.
package external

import (
	"strconv"
	"strings"

	"qdrouter/amqp"
)

// A Product describes the behaviour of a broker product that the router must allow for, as tests
// have shown it. The zero value stands for an unknown peer.
type Product struct {
	// FindsSubscriptions is set if the broker answers a receiver without a source by looking up its
	// subscription, and keeps the subscription (RT L40).
	FindsSubscriptions bool
	LacksSubscriptions bool // the broker has no durable subscriptions, so the router's container id means nothing to it
	RefusesBySession   bool // the broker refuses a link by ending the session (RT L39)
	// StoresAborted is set if the broker stores the first part of an aborted delivery as a message,
	// or stalls after the abort (RT L38).
	StoresAborted       bool
	NoLocalByConnection bool // the broker applies no-local to all messages from the router (RT L9a)
	FailsAtDisconnect   bool // deliveries that are unsettled at the orderly end of a connection count as failed (RT L34a)
	RevokesLate         bool // an outcome can overtake a flow that closely follows another (QUEUE 12.5)

	IsBroker bool // the product is a known broker, whose connection needs a [Boundary] (SEC 12.1)
	// RoutesByCC is set if the broker obeys keyCC. At other products, no message field is known
	// to route a message beyond the link's target (SEC 12.5).
	RoutesByCC            bool
	TransactsByConnection bool // a transaction outlives its coordinator link, and needs [HeldAcks] (SEC 12.8, 12.9)
	outcomesOnly          bool // any disposition but a receiver's outcome ends the session (SEC 12.2)
	// limitsAnnotations is set if the broker restricts the annotations in the outcome modified: a
	// key without "x-" ends the session, and a null or float value ends the connection (SEC 12.3).
	limitsAnnotations bool

	Inspection    Inspection
	since         int  // the first major version that supports Inspection
	ignoresSource bool // the broker's queues confirm a selector or browser, but do not apply it
	// forgetsFailures is set if the broker forgets a failed delivery when its link ends. Only the
	// shared autolink then marks the message as redelivered.
	forgetsFailures bool
	consumerLimit   string // text that identifies a refusal caused by a limit on consumers
}

// An Inspection is how the router tells a broker's queues from its topics and streams.
type Inspection uint8

// The methods of inspection.
const (
	Untested     Inspection = iota
	ByProbe                 // a topic refuses a receiver with the capability queue, which also creates a missing queue
	ByManagement            // ask RabbitMQ's management node with [QueueRequest]
	ByAnswer                // the broker's attach offers a capability such as queuelink.QueueNode
	ByPrefix                // only an address with topic:// is a topic
)

// brokerJ is the product of Qpid Broker-J. A build can change that name, so the property
// qpid.instance_name identifies it too.
const brokerJ = "qpid"

var products = map[string]Product{
	"apache-activemq-artemis": {IsBroker: true, TransactsByConnection: true,
		FindsSubscriptions: true, NoLocalByConnection: true, Inspection: ByProbe, consumerLimit: "AMQ229200"},
	"RabbitMQ": {IsBroker: true, LacksSubscriptions: true, RoutesByCC: true, outcomesOnly: true, limitsAnnotations: true,
		RefusesBySession: true, StoresAborted: true, FailsAtDisconnect: true, RevokesLate: true, Inspection: ByManagement, since: 4, ignoresSource: true},
	"ActiveMQ":        {IsBroker: true, StoresAborted: true, Inspection: ByPrefix, forgetsFailures: true},
	brokerJ:           {IsBroker: true},
	"qdrouter-broker": {Inspection: ByAnswer},
}

// ProductOf identifies a broker's product from the properties of its open frame, and returns its
// known behaviour. The result is zero for an unknown peer.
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

// IsConsumerLimit reports whether a receiver was refused because the queue allows no further
// consumer.
func (p Product) IsConsumerLimit(err *amqp.Error) bool {
	return err.Condition == amqp.ErrCondResourceLimitExceeded || err.Condition == amqp.ErrCondResourceLocked ||
		(p.consumerLimit != "" && strings.Contains(err.Description, p.consumerLimit))
}
