package broker

import (
	"fmt"

	"qdrouter/broker/queue"
)

// appliedName is the hidden queue that records which sections of a configuration file were applied to the store. It has
// no messages. The record is the origin in its definition, which every release can store and replicate.
const appliedName = "$qd.applied-sections"

// AppliedSections returns the record that [Broker.SetAppliedSections] has stored, or "" if there is none.
func (b *Broker) AppliedSections() string {
	k := b.lock()
	defer k.unlock()
	if n := k.nodes[appliedName]; n != nil {
		return n.q.Definition.Feed.Origin
	}
	return ""
}

// SetAppliedSections stores the caller's record of the configuration that it has applied, and waits for the commit. The broker does
// not interpret the record. A broker without a store keeps none.
func (b *Broker) SetAppliedSections(record string) error {
	return b.execute(func(k *core) error {
		d := &queue.Definition{Name: appliedName, Role: queue.Counting, Durable: true, Feed: queue.Feed{Origin: record}}
		switch n := k.nodes[appliedName]; {
		case k.store == nil:
		case n == nil:
			if _, err := k.declare(d); err != nil {
				return err
			}
		case n.role != queue.Counting:
			return fmt.Errorf("the name %q is reserved, and a queue has it: rename that queue", appliedName)
		case *n.q.Definition != *d:
			k.redefine(n.q, func(stored *queue.Definition) { *stored = *d })
		}
		return nil
	})
}
