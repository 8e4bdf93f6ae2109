// Package fair decides whose data a connection between routers sends next (RT F90). It implements start-time fair queueing at two levels:
// an [Order] sorts the deliveries within a link that several flows share, and a [Scheduler] chooses among the links that can send.
//
// Time is virtual. It advances by the [Cost] of what each busy flow has sent, and the earliest turn goes first. So busy flows get bytes in
// proportion to their weights, a quiet flow goes next, and none can claim the time for which it was idle or blocked.
//
// A client that reconnects is a new flow. To keep its order, a flow never overtakes what an older flow has left for the same destination.
package fair

// A Flow identifies what gets one share.
type Flow interface {
	comparable
	// Began returns when the flow's sender connected, or 0 if the flow has many senders.
	Began() int64
	// Ended reports whether that sender has left.
	Ended() bool
}

// Cost returns the virtual time that bytes take at a priority from 0 to 9. Each level doubles the weight.
func Cost(bytes int, priority uint8) int64 { return int64(bytes) << (9 - priority) }

const (
	// headStart is how far a quiet flow starts ahead of the busy ones: 2 KiB at the default priority.
	headStart = 2 << 10 << 5
	// creep is how far each such start advances the clock, so that an endless series of new flows cannot stop it.
	creep = headStart / 16
	// minSweep is the number of flows below which idle ones are not removed.
	minSweep = 64
)

// A clock is the earliest turn that a flow can get.
type clock int64

// advance records that a turn has come.
func (c *clock) advance(turn int64) { *c = max(*c, clock(turn-headStart)) }

// start returns the next turn of a flow that has used the time up to end.
func (c *clock) start(end int64) int64 {
	if end > int64(*c) {
		return end
	}
	*c += creep
	return int64(*c)
}

// emptied returns a map without entries. It reuses m unless that is large.
func emptied[K comparable, V any](m map[K]V) map[K]V {
	if m == nil || len(m) > minSweep {
		return map[K]V{}
	}
	clear(m)
	return m
}
