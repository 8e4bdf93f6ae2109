package queuelink

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"qdrouter/amqp"
)

// This file has the protocol of private links to the queues of external brokers (QUEUE 12).

// PrivateLinks is offered in the open of a router that passes them. An interior router also offers it on the tracking link of an edge router
// whose autolinks may have them.
const PrivateLinks amqp.Symbol = "qd.private-links"

// ExternalHost returns the host for one autolink on one connection, as ROUTER:CONNECTION:DIRECTION:NODE:NUMBER. node identifies the
// broker's queue, and number tells hosts apart that would be equal.
func ExternalHost(router, connection string, forSenders bool, node string, number int) Host {
	direction, digest := "in", sha256.Sum256([]byte(node))
	if forSenders {
		direction = "out"
	}
	return Host(fmt.Sprintf("%s:%s:%x:%d", string(NewHost(router, connection)), direction, digest[:8], number))
}

// IsExternal reports whether the host is a result of [ExternalHost].
func (h Host) IsExternal() bool { return strings.Count(string(h), ":") == 4 }

// ExternalNode returns the direction of an external host, and the digest of its node.
func (h Host) ExternalNode() (forSenders bool, node string) {
	parts := strings.Split(string(h), ":")
	return parts[2] == "out", parts[3]
}

// The capabilities in the answer to an attach.
const (
	// RejectInDoubt is from the broker's router: a message without an outcome must not be sent again.
	RejectInDoubt amqp.Symbol = "qd.reject-in-doubt"
	// QueueNode is from this product's broker, if a receiver desires it: the source is a queue.
	QueueNode amqp.Symbol = "qd.queue"
	// ExclusiveNode accompanies it if the queue has a single active consumer.
	ExclusiveNode amqp.Symbol = "qd.single-active-consumer"
)

// NodeCapabilities returns those for a queue.
func NodeCapabilities(exclusive bool) amqp.Raw {
	if exclusive {
		return amqp.AppendValue(nil, []amqp.Symbol{QueueNode, ExclusiveNode})
	}
	return amqp.AppendSymbol(nil, QueueNode)
}

// IsOn reports whether an external host is on a connection, which [NewHost] names.
func (h Host) IsOn(connection Host) bool {
	rest, ok := strings.CutPrefix(string(h), string(connection))
	return ok && strings.HasPrefix(rest, ":")
}

// propertyConnection, in the answer of an external coordinator between routers, names the connection to its broker.
const propertyConnection amqp.Symbol = "qd.connection"

// WithConnection adds that property.
func WithConnection(properties amqp.Raw, connection Host) amqp.Raw {
	return withProperty(properties, propertyConnection, amqp.List{string(connection)})
}

// CutConnection returns its value, or "", and the other properties.
func CutConnection(properties amqp.Raw) (Host, amqp.Raw) {
	fields, rest := cutProperty(properties, propertyConnection)
	return Host(field[string](fields, 0)), rest
}
