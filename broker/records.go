package broker

import (
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// The broker keeps its own records as queues without messages that have the role queue.Counting, because every release can store and
// replicate those: the store's id, the commit journal, the applied sections, the templates, and the counters of bridges. Their nodes are
// in core.records, where no client, template or management request looks.

func isRecord(d *queue.Definition) bool { return d.Role == queue.Counting }

// registryOf returns the map that has the node of a queue: core.records or core.nodes.
func (k *core) registryOf(q *queue.Queue) map[string]*node {
	if isRecord(q.Definition) {
		return k.records
	}
	return k.nodes
}

// checkName returns why a new queue or topic cannot have its name, or nil. One that an earlier release has stored under a reserved name
// stays usable, and such a topic can have new subscriptions.
func checkName(d *queue.Definition) *amqp.Error {
	if isRecord(d) || isAnchor(d) || d.Subscription.Topic != "" {
		return nil
	}
	if prefix := queuelink.ReservedPrefix(d.Name); prefix != "" {
		return errNotAllowed("cannot create %q: names that start with %q are reserved", d.Name, prefix)
	}
	return nil
}

// declareRecord creates a record. It fails if an earlier release has stored a user's queue under its name.
func (k *core) declareRecord(d queue.Definition) *amqp.Error {
	if k.nodes[d.Name] != nil {
		return errNotAllowed("the broker needs the name %q, which a queue has: move its messages and delete it", d.Name)
	}
	d.Role = queue.Counting
	_, err := k.declare(&d)
	return err
}
