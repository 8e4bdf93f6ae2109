package broker

import (
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/files/format"
	"qdrouter/internal/queuelink"
)

// The broker keeps its own records as queues that have the role queue.Counting, because every
// release can store and replicate those: the store's id, the commit journal and its copy, the
// applied sections, the templates, the counters of bridges, the ledger, the owners of queues, the
// steps of the clock and a handover. Their nodes are in core.records, where no client, template or management request looks.
// A change to their contents needs a new version: see [format.Records].

func isRecord(d *queue.Definition) bool { return d.Role == queue.Counting }

// registryOf returns the map that has the node of a queue: core.records for an internal queue with
// the broker's own state, and otherwise core.nodes.
func (k *core) registryOf(q *queue.Queue) map[string]*node {
	if isRecord(q.Definition) {
		return k.records
	}
	return k.nodes
}

// checkName returns why a new queue or topic cannot have its name, or nil. One that an earlier
// release has stored under a reserved name stays usable, and such a topic can have new
// subscriptions.
func checkName(d *queue.Definition) *amqp.Error {
	if isRecord(d) || isAnchor(d) || (d.Subscription.Topic != "" && !d.Subscription.Declared) {
		return nil
	}
	if _, err := address.Parse(d.Name); err == address.ErrNotUTF8 {
		return &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: fmt.Sprintf("cannot create %q: %v", d.Name, err)}
	}
	if prefix := queuelink.ReservedPrefix(d.Name); prefix != "" {
		return errNotAllowed("cannot create %q: names that start with %q are reserved", d.Name, prefix)
	}
	return nil
}

// declareRecord creates a record, an internal queue for the broker's own state. It fails if an
// earlier release has stored a user's queue under its name.
func (k *core) declareRecord(d queue.Definition) *amqp.Error {
	if k.nodes[d.Name] != nil {
		return errNotAllowed("the broker needs the name %q, which a queue has: move its messages and delete it", d.Name)
	}
	d.MakeRecord(format.First)
	_, err := k.declare(&d)
	return err
}

// appendToRecord adds a message to the store batch, for a record (an internal queue) whose name no
// user's queue has. It creates the record if necessary.
func (k *core) appendToRecord(name string, content []byte) queue.Seq {
	if k.records[name] == nil {
		k.declareRecord(queue.Definition{Name: name, Durable: true})
	}
	n := k.records[name]
	seq, b := n.q.Next(), k.batchFor(n, true)
	m := b.newMessage()
	*m = queue.Message{Payload: content, Size: uint32(len(content)), Durable: true, Arrived: k.now}
	b.ops, _ = n.q.Propose(b.ops, m)
	return seq
}

// readRecord calls f with each message of a record (an internal queue) that has just been loaded,
// in no particular order. A damaged one is empty.
func (k *core) readRecord(name string, f func(queue.Seq, []byte)) error {
	n := k.records[name]
	if n == nil {
		return nil
	}
	var missing []queue.Seq
	for seq, m := range n.q.Waiting(0) {
		if m.Payload == nil {
			missing = append(missing, seq)
		} else {
			f(seq, m.Payload)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	return k.store.Read(n.q.ID, missing, f)
}

// deleteRecord deletes a record (an internal queue for the broker's own state), if it exists.
func (k *core) deleteRecord(name string) {
	if n := k.records[name]; n != nil {
		k.proposeOps(n, true, func(ops []queue.Op) []queue.Op { return k.state.Delete(ops, n.q) })
		delete(k.records, name)
	}
}

// hasLedger reports whether the broker stores its ledger, the state that is needed to resume links
// after a restart. An earlier release may have stored a user's queue under the ledger's name.
func (k *core) hasLedger() bool {
	return k.store != nil && k.storeErr == nil && k.nodes[ledgerName] == nil
}

// confirmLeadership ensures that a cluster's store batch contains a write, so that its commit
// proves that this member is still the leader.
func (k *core) confirmLeadership() {
	if k.opts.Store != nil && k.hasLedger() && len(k.storeBatch.ops) == 0 {
		seq := k.appendToRecord(ledgerName, nil)
		k.records[ledgerName].removeMessage(k, seq, true, queue.Taken)
	}
}
