package broker

import (
	"time"

	"qdrouter/internal/queuelink"
)

// An attach that a router has given up on a silent path may still arrive. One for a durable subscription could then end or replace what
// the client has made since, so the broker refuses it (QUEUE 9.2).

// An attachFence is the highest queuelink.Binding.Abandoned that a router's process has stated.
type attachFence struct {
	abandoned uint64
	keepUntil int64 // in ticks
}

const (
	fenceLifetime = 10 * time.Minute // far longer than a silent connection lasts
	maxFences     = 10_000
)

// isOvertaken reports whether the router had sent an attach before it gave one up, and before another that has arrived already.
func (k *core) isOvertaken(asker queuelink.Binding) bool {
	if asker.Binding == "" {
		return false
	}
	from := routerProcess{asker.Router, asker.Process}
	fence, known := k.fences[from]
	if asker.Abandoned > fence.abandoned && (known || len(k.fences) < maxFences) {
		k.fences[from] = attachFence{asker.Abandoned, k.ticks + ticksIn(fenceLifetime)}
	}
	return asker.Abandoned < fence.abandoned
}
