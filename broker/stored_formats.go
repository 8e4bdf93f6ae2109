package broker

import (
	"errors"
	"fmt"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// This file handles what earlier releases have stored, and what a cluster may store while it is upgraded.

// A versionedStore is shared with cluster members that may lack the newest stored format.
type versionedStore interface {
	RequireVersion(version int, feature string) error
}

// requireFormatOf returns an error if a durable queue, topic or template has a setting that a
// cluster member does not support, as during a rolling upgrade. Without a cluster it returns nil.
// Call it before the definition takes effect.
func (k *core) requireFormatOf(d *queue.Definition) *amqp.Error {
	s, clustered := k.store.(versionedStore)
	if !clustered || !d.Durable { // the other members never see a transient queue
		return nil
	}
	if err := s.RequireVersion(d.Version(), fmt.Sprintf("the definition of %q", d.Name)); err != nil {
		return &amqp.Error{Condition: amqp.ErrCondNotImplemented, Description: err.Error()}
	}
	return nil
}

// CheckSettings returns why the broker's cluster cannot have a queue with this definition yet, or
// nil.
func (b *Broker) CheckSettings(d *queue.Definition) error {
	k := b.lock()
	defer k.unlock()
	if e := k.requireFormatOf(d); e != nil {
		return errors.New(e.Description)
	}
	return nil
}

// logShadowed logs the queues that no client can reach, because a release up to 0.2.0 has stored a
// second queue under another spelling of the same address.
func (k *core) logShadowed() {
	for _, q := range k.state.All() {
		name := q.Definition.Name
		if n, reached := k.nodes[name], k.lookup(address.NameOf(name)); n != nil && n.subscription == nil && reached != n {
			k.opts.Logf("no client can reach %q, because its address leads to %q: move its messages or those of its subscriptions, and delete it",
				name, reached.q.Definition.Name)
		}
	}
}
