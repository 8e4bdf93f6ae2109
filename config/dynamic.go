package config

import "qdrouter/broker/queue"

// DynamicDefinition returns the limits of a broker's dynamic queues, which are the broker's queue defaults.
func DynamicDefinition(broker *Entity) (d queue.Definition) {
	_, _ = queue.Limits{}.Resolve(&d, queueDefaults(broker)) // only explicit limits can conflict
	return d
}
