package broker

import (
	"time"

	"qdrouter/internal/queuelink"
)

// An attach that a router has abandoned on a silent path may still arrive. One for a durable subscription could then end or replace what
// the client has created since, so the broker refuses it (QUEUE 9.2).

// An attachFence is the highest queuelink.Binding.Abandoned that a router's latest process has stated.
type attachFence struct {
	process   uint64
	abandoned uint64
	keepUntil int64 // in ticks
}

const (
	fenceLifetime = 10 * time.Minute // far longer than a silent connection lasts
	maxFences     = 10_000
)

// passFence records the count of an attach. It reports false if the router's latest process has stated a higher one before.
func (x *resumption) passFence(k *core, asker queuelink.Binding) bool {
	fence, known := x.fences[asker.Router]
	if asker.Binding == "" || asker.Process < fence.process {
		return true
	}
	if asker.Process > fence.process {
		fence = attachFence{}
	}
	if asker.Abandoned > fence.abandoned && (known || len(x.fences) < maxFences) {
		x.fences[asker.Router] = attachFence{asker.Process, asker.Abandoned, k.ticks + ticksIn(fenceLifetime)}
	}
	return asker.Abandoned >= fence.abandoned
}
