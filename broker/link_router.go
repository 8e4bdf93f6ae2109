package broker

import (
	"cmp"
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/internal/quota"
	"qdrouter/internal/queuelink"
)

// host returns the name by which routers know the broker.
func (k *core) host() queuelink.Host { return queuelink.NewHost(k.opts.Router, k.opts.Name) }

// brokerAddress reads the address of a link's terminus. forClient reports that a router has
// attached the link for one of its clients (QUEUE 3); any other address is the name of a queue. A
// dynamic terminus has no address: a link route would pass on one that policy has not checked.
func (c *conn) brokerAddress(k *core, a *amqp.Attach) (_ queuelink.Address, forClient bool) {
	var written string
	if s := a.Source; a.Role == amqp.RoleReceiver && s != nil && !s.Dynamic {
		written = s.Address.V
	} else if t := a.Target; a.Role == amqp.RoleSender && t != nil && !t.Dynamic {
		written = t.Address.V
	}
	if to, ok := queuelink.ParseAddress(written); ok && c.uplink && to.Host == k.host() {
		return to, true
	}
	return queuelink.Address{Queue: written}, false
}

// routedUser is the pseudo-user whose quotas are charged for clients whose router does not name
// their user: those that reach the broker through a link route, or through the router's own links
// for message-routed traffic.
const routedUser = "the clients of link routes and waypoints"

// userOf returns the user whose quotas a new link uses: the connection's user or, on the router's
// connection, the user named in a link that a router has attached for its client, or else
// routedUser. Only a router can attach such a link, so the user property is trusted only there; a
// link route passes on whatever properties its client has set.
func (c *conn) userOf(k *core, a *amqp.Attach) string {
	if !c.uplink {
		return c.account.User()
	}
	if _, forClient := c.brokerAddress(k, a); forClient {
		return cmp.Or(queuelink.ParseUser(a.Properties), routedUser)
	}
	return routedUser
}

// isWaypoint reports whether the link is one of the router's own for message-routed traffic.
func (c *conn) isWaypoint(a *amqp.Attach) bool {
	return c.uplink && a.DesiredCapabilities.HasSymbol(queuelink.Waypoint)
}

// isAnonymousSender reports whether a router has attached the link to carry the messages of a
// client's anonymous sender to one queue, as the source capability queuelink.AnonymousSender shows.
func isAnonymousSender(a *amqp.Attach) bool {
	return a.Source != nil && a.Source.Capabilities.HasSymbol(queuelink.AnonymousSender)
}

// findForClient returns the named queue or topic for a router's client, and creates it if a
// template matches. Such a client reaches only the queues and templates that the router advertises.
// Any other name gives queuelink.Unavailable. A temporary queue is never created: a missing one
// gives amqp:not-found.
func (k *core) findForClient(name address.Name, creator *quota.Account) (*node, *amqp.Error) {
	if _, _, temporary := queuelink.ParseTemporaryName(name.String()); temporary {
		if n := k.lookup(name); n != nil {
			return n, nil
		}
		return nil, &amqp.Error{Condition: amqp.ErrCondNotFound, Description: fmt.Sprintf("the temporary queue or topic %q no longer exists", name)}
	}
	if !k.isAdvertised(name) {
		return nil, &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("there is no queue %q", name)}
	}
	return k.findOrCreate(name, creator)
}

// isAdvertised reports whether the router offers a name to its clients, as that of a queue or topic
// or through a template.
func (k *core) isAdvertised(name address.Name) bool {
	if n := k.lookup(name); n != nil && (n.q.Definition.Waypoint || n.isListedByName(k)) {
		return true
	}
	t, templated := k.templates.Match(name.String())
	return templated && !t.Unlisted
}

// checkKind returns an error if the attach a expects a topic and n is a queue, or the reverse. A
// router whose queue directory is out of date may expect the wrong kind.
func checkKind(n *node, a *amqp.Attach, forClient bool) *amqp.Error {
	name := n.q.Definition.Name
	if topic, stated := queuelink.ParseExpectedKind(a.Properties); forClient && stated && topic != (n.topic != nil) {
		return &amqp.Error{Condition: queuelink.Unavailable, Description: fmt.Sprintf("%q has changed between a queue and a topic", name)}
	}
	if a.Role == amqp.RoleReceiver && n.topic == nil && queuelink.NeedsTopic(name, a.Source) {
		return queuelink.NotATopic(name)
	}
	return nil
}

// asTemporary returns a copy of e with the condition queuelink.Unavailable, so that the client's
// router keeps the link and tries again. It returns e itself if e is nil or forClient is false.
func asTemporary(e *amqp.Error, forClient bool) *amqp.Error {
	if e == nil || !forClient {
		return e
	}
	return &amqp.Error{Condition: queuelink.Unavailable, Description: e.Description}
}

// asksForTemporary reports whether a target asks for a temporary queue or topic, as JMS does.
func asksForTemporary(t *amqp.Target) bool {
	return t.Dynamic && (t.Capabilities.HasSymbol(queuelink.TemporaryQueue) || t.Capabilities.HasSymbol(queuelink.TemporaryTopic))
}

// checkOwner refuses a receiver at a temporary queue or topic that another connection has created
// (QUEUE 8.6). If a router has chosen the node's name, the router checks the owner, so only links
// that a router attaches for its clients may receive from the node. A queue created by another
// connection's dynamic source is refused to clients restricted by policy, and to the router's
// clients, whose policy the broker does not know.
func (c *conn) checkOwner(k *core, n *node, a *amqp.Attach, forClient bool) *amqp.Error {
	name := n.q.Definition.Name
	if queuelink.IsOwned(name) && !forClient {
		return queuelink.NotOwner(name)
	}
	if n.onDemand == nil || !n.onDemand.dynamic {
		return nil
	}
	for _, l := range n.senders {
		if l.ownsQueue && (l.s.c != c || l.container != c.topicClient(k, a).Container) {
			return queuelink.NotOwner(name)
		}
	}
	for l := range n.receivers {
		if l.createdQueue && l.s.c != c && (forClient || (c.supervisor != nil && c.supervisor.Restricted())) {
			return queuelink.NotOwner(name)
		}
	}
	return nil
}
