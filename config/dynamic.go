package config

import "qdrouter/broker/queue"

// DynamicDefinition returns the limits of a broker's dynamic queues, which are its defaults for any queue.
func DynamicDefinition(broker *Entity) (d queue.Definition) {
	_, _ = queue.Limits{}.Resolve(&d, defaultsOf(broker)) // only limits that are given can conflict
	return d
}
