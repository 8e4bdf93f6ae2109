package broker

import (
	"errors"
	"fmt"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// requireFormatOf returns an error if a durable queue, topic or template has a setting that a cluster member does not support; see
// requireFormat.
func (k *core) requireFormatOf(d *queue.Definition) *amqp.Error {
	for _, s := range []struct {
		attribute string
		used      bool
	}{
		{"defaultTtl", d.DefaultTTL != 0}, {"maxTtl", d.MaxTTL != 0}, {"redeliveryDelay", d.Backoff != queue.Backoff{}},
		{"persistAll", d.PersistAll}, {"singleActiveConsumer", d.SingleActiveConsumer},
	} {
		if s.used && d.Durable { // the other members never see a transient queue
			return k.requireFormat(3, fmt.Sprintf("the queue setting %s", s.attribute))
		}
	}
	return nil
}

// CheckSettings returns why the broker's cluster cannot have a queue with this definition yet, or nil.
func (b *Broker) CheckSettings(d *queue.Definition) error {
	k := b.lock()
	defer k.unlock()
	if e := k.requireFormatOf(d); e != nil {
		return errors.New(e.Description)
	}
	return nil
}
