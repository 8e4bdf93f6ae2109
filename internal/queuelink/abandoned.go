package queuelink

import (
	"hash/maphash"
	"slices"

	"qdrouter/amqp"
)

// Abandoned records the deliveries of a session that have ended without their consumer's
// settlement, because a link was detached or lost. A later acknowledgement of one has no effect, so
// it must fail its transaction, unless it repeats the state that the delivery had (QUEUE 5.2). The
// zero value is empty.
type Abandoned struct {
	runs []abandonedRun // the ranges of delivery ids, in the order of Add; at most maxAbandonedRuns
}

// An abandonedRun is a range of delivery ids with the same state.
type abandonedRun struct {
	first, last amqp.Serial
	state       uint64 // a hash of the delivery state, because the peer chooses the size of a state
}

const maxAbandonedRuns = 1024

var stateSeed = maphash.MakeSeed()

func hashState(state amqp.Raw) uint64 { return maphash.Bytes(stateSeed, state) }

// Add records a delivery id with the last state that took effect, which may be nil.
func (r *Abandoned) Add(id amqp.Serial, state amqp.Raw) {
	hash := hashState(state)
	if n := len(r.runs); n > 0 && r.runs[n-1].last+1 == id && r.runs[n-1].state == hash {
		r.runs[n-1].last = id
		return
	}
	if len(r.runs) == maxAbandonedRuns {
		r.mergeOldest(maxAbandonedRuns / 2)
	}
	r.runs = append(r.runs, abandonedRun{id, id, hash})
}

// mergeOldest replaces the n oldest runs with one that covers them and has no state. Hit may then
// fail a transaction needlessly, but misses no lost acknowledgement.
func (r *Abandoned) mergeOldest(n int) {
	merged := abandonedRun{r.runs[0].first, r.runs[0].last, hashState(nil)}
	for _, run := range r.runs[1:n] {
		if run.first.Before(merged.first) {
			merged.first = run.first
		}
		if merged.last.Before(run.last) {
			merged.last = run.last
		}
	}
	r.runs = slices.Replace(r.runs, 0, n, merged)
}

// Hit reports whether a disposition gives an abandoned delivery a new state. The disposition covers
// the ids first to last, and found is how many of them were still unsettled.
func (r *Abandoned) Hit(first, last amqp.Serial, found int, state amqp.Raw) bool {
	if uint64(found) > uint64(last-first) {
		return false
	}
	hash := hashState(state)
	return slices.ContainsFunc(r.runs, func(run abandonedRun) bool {
		overlaps := run.first-first <= last-first || first-run.first <= run.last-run.first
		return overlaps && run.state != hash
	})
}

// AbandonedReason is why the acknowledgement of an abandoned delivery fails its transaction.
const AbandonedReason = "an acknowledged message had been delivered on a link that was detached or lost; the message is delivered again"
