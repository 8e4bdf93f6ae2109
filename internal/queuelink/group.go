package queuelink

import "hash/fnv"

// HashGroup returns the hash of a group-id, or 0 for an empty one. Brokers store it, and routers
// choose a group's shard by it, so it must never change. Groups whose hashes collide only share a
// consumer and a shard.
func HashGroup(id []byte) uint64 {
	if len(id) == 0 {
		return 0
	}
	h := fnv.New64a()
	h.Write(id)
	return max(1, h.Sum64())
}
