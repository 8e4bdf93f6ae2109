package queuelink

import (
	"crypto/sha256"
	"fmt"
	"strings"

	"qdrouter/amqp"
)

// This file has the protocol of private links to the queues of external brokers (QUEUE 12).

// PrivateLinks is the capability that a router offers in its open if it relays private links, which
// connect a single client to an external broker's queue. An interior router also offers it on the
// tracking link of an edge router whose autolinks may have private links.
const PrivateLinks amqp.Symbol = "qd.private-links"

// ExternalHost returns the routable name of an external broker's queue, as reached by one autolink
// on one connection: ROUTER:CONNECTION:DIRECTION:NODE:NUMBER. node names the broker's queue, and
// number distinguishes names that would be equal. Unless endpoint is "", NUMBER ends with a hyphen
// and the digest of endpoint.
func ExternalHost(router, connection string, forSenders bool, node, endpoint string, number int) Host {
	direction := "in"
	if forSenders {
		direction = "out"
	}
	host := fmt.Sprintf("%s:%s:%s:%d", string(NewHost(router, connection)), direction, shortDigest(node), number)
	if endpoint != "" {
		host += "-" + shortDigest(endpoint)
	}
	return Host(host)
}

func shortDigest(text string) string {
	digest := sha256.Sum256([]byte(text))
	return fmt.Sprintf("%x", digest[:8])
}

// ExternalQueue returns a text that two external hosts share only if they are known to lead to the
// same queue. The node alone does not show that, because separate brokers often have their
// product's default container id.
func (h Host) ExternalQueue() string {
	parts := strings.Split(string(h), ":")
	if _, endpoint, known := strings.Cut(parts[4], "-"); known {
		return parts[3] + endpoint
	}
	return string(h)
}

// IsExternal reports whether the host stands for a queue of an external broker; see [ExternalHost].
func (h Host) IsExternal() bool { return strings.Count(string(h), ":") == 4 }

// ExternalNode returns, for a result of [ExternalHost], whether its autolink sends to the external
// broker, and the digest of the queue's name there.
func (h Host) ExternalNode() (forSenders bool, node string) {
	parts := strings.Split(string(h), ":")
	return parts[2] == "out", parts[3]
}

// The capabilities in the answer to an attach.
const (
	// RejectInDoubt is offered by the external broker's router: a message without an outcome must
	// not be sent again.
	RejectInDoubt amqp.Symbol = "qd.reject-in-doubt"
	// QueueNode is offered by this product's broker, if a receiver desires it: the source is a
	// queue.
	QueueNode amqp.Symbol = "qd.queue"
	// ExclusiveNode accompanies QueueNode if the queue has a single active consumer.
	ExclusiveNode amqp.Symbol = "qd.single-active-consumer"
	// LastingNode accompanies QueueNode if the queue has no lifetime policy, and so needs no link
	// to keep it.
	LastingNode amqp.Symbol = "qd.lasting"
)

// NodeCapabilities returns the encoded capabilities that a broker offers for a queue: QueueNode,
// and optionally ExclusiveNode and LastingNode.
func NodeCapabilities(exclusive, lasting bool) amqp.Raw {
	list := []amqp.Symbol{QueueNode}
	if exclusive {
		list = append(list, ExclusiveNode)
	}
	if lasting {
		list = append(list, LastingNode)
	}
	return amqp.AppendValue(nil, list)
}

// IsOn reports whether an external broker's queue h is reached over the given router connection,
// which [NewHost] names.
func (h Host) IsOn(connection Host) bool {
	rest, ok := strings.CutPrefix(string(h), string(connection))
	return ok && strings.HasPrefix(rest, ":")
}

// propertyConnection is a link property that routers add to an external coordinator's attach
// response. It names the connection to the coordinator's broker.
const propertyConnection amqp.Symbol = "qd.connection"

// WithConnection returns link properties that name the connection to an external coordinator's
// broker.
func WithConnection(properties amqp.Raw, connection Host) amqp.Raw {
	return withProperty(properties, propertyConnection, amqp.List{string(connection)})
}

// CutConnection returns the connection that [WithConnection] has added, or "", and the other
// properties.
func CutConnection(properties amqp.Raw) (Host, amqp.Raw) {
	fields, rest := cutProperty(properties, propertyConnection)
	return Host(field[string](fields, 0)), rest
}

// PrivateTerms are what the client's router asks of the last hop of a private link, which connects
// a single client to an external broker's queue.
type PrivateTerms struct {
	Isolated   bool     // the sender needs a session of its own, because one of its messages may end that session (QUEUE 12.8)
	Publishes  bool     // the sender takes the address for a topic
	Priorities amqp.Map // the consumer's link properties that state its priority
}

const (
	propertyIsolated  amqp.Symbol = "qd.isolated"
	propertyPublishes amqp.Symbol = "qd.publishes"
)

// ParsePrivateTerms reads link properties. Of the priorities, it keeps the integers under the keys
// of Artemis and RabbitMQ.
func ParsePrivateTerms(properties amqp.Raw) (terms PrivateTerms) {
	terms.Isolated = !Lookup(properties, propertyIsolated).IsNull()
	terms.Publishes = !Lookup(properties, propertyPublishes).IsNull()
	for _, key := range []amqp.Symbol{"priority", "rabbitmq:priority"} {
		switch value, _ := Lookup(properties, key).Value(); value.(type) {
		case int8, int16, int32, int64, uint8, uint16, uint32, uint64:
			terms.Priorities = append(terms.Priorities, amqp.MapEntry{Key: key, Value: value})
		}
	}
	return terms
}

// AddTo returns link properties with the terms added.
func (terms PrivateTerms) AddTo(properties amqp.Raw) amqp.Raw {
	if terms.Isolated {
		properties = withProperty(properties, propertyIsolated, true)
	}
	if terms.Publishes {
		properties = withProperty(properties, propertyPublishes, true)
	}
	for _, priority := range terms.Priorities {
		properties = withProperty(properties, priority.Key.(amqp.Symbol), priority.Value)
	}
	return properties
}

// DurableConfiguration is the terminus durability that keeps no state of deliveries (AMQP 1.0 part
// 3 §3.5.5).
const DurableConfiguration = 1
