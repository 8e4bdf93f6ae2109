package cluster

import "qdrouter/broker/store"

// StoreStats returns the statistics of the member's own store, whether or not it is the leader.
func (m *Member) StoreStats() store.Stats { return m.fsm.store.Load().Stats() }
