package broker

import (
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// host returns the name by which routers know the broker.
func (k *core) host() queuelink.Host { return queuelink.NewHost(k.opts.Router, k.opts.Name) }

// brokerAddress reads a terminus address. forClient reports that a router has attached the link for one of its clients
// (QUEUE 3); any other address is the name of a queue.
func (c *conn) brokerAddress(k *core, written string) (a queuelink.Address, forClient bool) {
	if a, ok := queuelink.ParseAddress(written); ok && c.uplink && a.Host == k.host() {
		return a, true
	}
	return queuelink.Address{Queue: written}, false
}

// isWaypoint reports whether the link is one of the router's own for message-routed traffic.
func (c *conn) isWaypoint(a *amqp.Attach) bool {
	return c.uplink && a.DesiredCapabilities.HasSymbol(queuelink.Waypoint)
}

// findForClient is find for a router's client, which reaches only what the router advertises.
func (k *core) findForClient(name string) (*node, *amqp.Error) {
	t, templated := k.templates.Match(address.Plain(name))
	if n := k.named(name); (n == nil || !n.q.Definition.Waypoint) && (!templated || t.Unlisted) {
		return nil, &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("there is no queue %q", name)}
	}
	return k.find(name)
}

// passing marks an error as temporary for a router's client, whose router then keeps the link and tries again.
func passing(e *amqp.Error, forClient bool) *amqp.Error {
	if e == nil || !forClient {
		return e
	}
	return &amqp.Error{Condition: queuelink.Unavailable, Description: e.Description}
}
