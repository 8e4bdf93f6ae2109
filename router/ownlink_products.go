package router

import "qdrouter/amqp"

// brokerTraits are what tests have shown about an external broker product.
type brokerTraits struct {
	findsSubscriptions  bool // it answers a receiver without a source, and keeps the subscription (RT L40)
	refusesBySession    bool // it refuses a link by ending the session (RT L39)
	storesAborted       bool // it takes the first part of an aborted delivery for a message (RT L38)
	noLocalByConnection bool // it applies the no-local filter to all messages from the router (RT L9a)
	failsAtDisconnect   bool // deliveries that are unsettled at the orderly end of a connection count as failed (RT L34a)
}

var brokerProducts = map[string]brokerTraits{
	"apache-activemq-artemis": {findsSubscriptions: true, noLocalByConnection: true},
	"RabbitMQ":                {refusesBySession: true, storesAborted: true, failsAtDisconnect: true},
}

// brokerTraits returns those of the product that the peer names in its open.
func (c *Conn) brokerTraits() brokerTraits {
	v, _ := c.remote.Load().properties.Get(amqp.Symbol("product"))
	name, _ := v.(string)
	return brokerProducts[name]
}
