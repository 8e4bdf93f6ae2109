// Package fair decides whose data a connection between routers sends next (RT F90). It implements
// start-time fair queueing at two levels: an [Order] sorts the deliveries within a link that
// several flows share, and a [Scheduler] chooses among the links that can send.
//
// Time is virtual, and advances by the [Cost] of what each busy flow has sent. In this package, a
// "turn" is a virtual start time, and the earliest turn is served first. So busy flows get bytes in
// proportion to their weights, a quiet flow goes next, and no flow can claim the time for which it
// was idle or blocked.
//
// A client that reconnects is a new flow. To preserve the order of its messages, a new flow never
// overtakes the deliveries that an ended flow has left for the same destination.
package fair

import "time"

// A Flow identifies a source of traffic that gets one share of the bandwidth. It is unrelated to
// the AMQP flow frame.
type Flow interface {
	comparable
	// Began returns when the flow's sender connected, or 0 if the flow has many senders.
	Began() int64
	// Ended returns when the flow's sender disconnected, or 0.
	Ended() int64
}

// overlap is how long before its close is noticed a client may have connected again.
const overlap = int64(time.Second)

// successorsAfter returns the time after which a new flow may have the same sender as an ended one.
func successorsAfter[F Flow](ended F) int64 { return max(ended.Began(), ended.Ended()-overlap) }

// A scanTrigger decides when to search for ended flows.
type scanTrigger struct {
	// Departures is a number that the caller raises after a flow has ended.
	Departures int64

	scanned int64 // Departures at the latest search
	newest  int64 // the latest time at which the sender of a flow has connected
}

// noteFlow reports whether to search for ended traffic sources now: this source is new, and another
// has ended since the latest search.
func (t *scanTrigger) noteFlow(began int64) (scan bool) {
	if began > t.newest {
		scan = t.scanned != t.Departures
		t.newest, t.scanned = began, t.Departures
	}
	return scan
}

// Cost returns the virtual time that bytes take at a priority from 0 to 9. Each level doubles the
// weight.
func Cost(bytes int, priority uint8) int64 { return int64(bytes) << (9 - priority) }

const (
	// headStart is how far a quiet flow starts ahead of the busy ones: 2 KiB at the default
	// priority.
	headStart = 2 << 10 << 5
	// creep is how far the start of a quiet flow advances the clock, so that an endless series of
	// new flows cannot stop it.
	creep = headStart / 16
	// minSweep is the number of flows below which idle ones are not removed.
	minSweep = 64
)

// A clock is the virtual time: the earliest start time that a flow can get.
type clock int64

// advance moves the clock forward when data with the virtual start time turn is sent.
func (c *clock) advance(turn int64) { *c = max(*c, clock(turn-headStart)) }

// start returns the virtual start time for the next data of a flow whose previous data finishes at
// end.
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
