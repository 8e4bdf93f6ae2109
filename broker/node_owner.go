package broker

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// asksForTemporary reports whether a target asks for a temporary queue or topic, as JMS does.
func asksForTemporary(t *amqp.Target) bool {
	return t.Dynamic && (t.Capabilities.HasSymbol(queuelink.TemporaryQueue) || t.Capabilities.HasSymbol(queuelink.TemporaryTopic))
}

// checkOwner refuses a receiver at a temporary queue or topic that another connection has created (QUEUE 8.6). The router checks that for
// the nodes whose names it has chosen, and only its broker links may receive from those. Another connection's dynamic source is
// refused to restricted clients, and to the router's, whose policy the broker does not know.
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
