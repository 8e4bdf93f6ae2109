package fair

import "maps"

// An Order gives turns to the deliveries that wait in one link. They leave by turn, and those of one turn as they have arrived. The zero value
// is empty.
type Order[F Flow] struct {
	scanTrigger
	clock clock
	mixed bool

	// Deliveries arrive in runs of one route, which enter the maps only when they end.
	run    route[F]
	runEnd int64 // 0 = there is no run

	ends    map[F]int64        // of each flow's latest delivery
	tails   map[route[F]]int64 // the same by destination, for flows that can end
	left    map[string]remainder
	sweepAt int
}

type route[F Flow] struct {
	flow        F
	destination string
}

// A remainder is what ended flows have left for a destination.
type remainder struct{ end, successorsAfter int64 }

// Reset forgets all flows. Any deliveries that still wait must be booked again.
func (o *Order[F]) Reset() {
	if len(o.ends)+len(o.tails)+len(o.left) > 0 {
		o.emptyMaps()
	}
	o.run, o.runEnd, o.sweepAt, o.mixed = route[F]{}, 0, 0, false
}

// IsMixed reports whether several flows have booked since the latest Reset. o may be nil.
func (o *Order[F]) IsMixed() bool { return o != nil && o.mixed }

// IsEmpty reports whether no flow has booked since the latest Reset.
func (o *Order[F]) IsEmpty() bool { return o.runEnd == 0 }

func (o *Order[F]) emptyMaps() {
	o.ends, o.tails, o.left = emptied(o.ends), emptied(o.tails), emptied(o.left)
}

// Sent records that a delivery with a turn has left.
func (o *Order[F]) Sent(turn int64) { o.clock.advance(turn) }

// Book returns the turn of a flow's next delivery. A run of short ones has one turn, so that their outcomes return in ranges.
func (o *Order[F]) Book(flow F, destination string, cost int64) (turn int64) {
	next := route[F]{flow, destination}
	if o.runEnd != 0 && next != o.run {
		o.mixed = o.mixed || flow != o.run.flow
		o.endRun()
		o.runEnd = o.endBefore(next)
	}
	turn = o.clock.start(o.runEnd)
	o.run, o.runEnd = next, turn+cost
	return turn - turn%headStart
}

func (o *Order[F]) endRun() {
	if o.ends == nil {
		o.emptyMaps()
	}
	o.ends[o.run.flow] = o.runEnd
	if o.run.flow.Ended() != 0 {
		o.leave(o.run, o.runEnd)
	} else if o.run.flow.Began() != 0 {
		o.tails[o.run] = o.runEnd
	}
}

// leave adds the route of an ended flow to the remainder for its destination.
func (o *Order[F]) leave(r route[F], end int64) {
	after := successorsAfter(r.flow)
	if left := o.left[r.destination]; left.end > int64(o.clock) {
		end, after = max(end, left.end), min(after, left.successorsAfter)
	}
	o.left[r.destination] = remainder{end, after}
	delete(o.tails, r)
}

// endBefore returns the end of the deliveries that the next one on a route must follow.
func (o *Order[F]) endBefore(r route[F]) int64 {
	began := r.flow.Began()
	scan := o.noteFlow(began)
	if scan || len(o.ends)+len(o.tails) > o.sweepAt+minSweep {
		o.sweep()
	}
	if left := o.left[r.destination]; left.successorsAfter < began {
		return max(o.ends[r.flow], left.end)
	}
	return o.ends[r.flow]
}

// sweep removes what the clock has passed, and finds the flows that have ended.
func (o *Order[F]) sweep() {
	now := int64(o.clock)
	maps.DeleteFunc(o.ends, func(_ F, end int64) bool { return end <= now })
	maps.DeleteFunc(o.left, func(_ string, r remainder) bool { return r.end <= now })
	for r, end := range o.tails {
		switch {
		case end <= now:
			delete(o.tails, r)
		case r.flow.Ended() != 0:
			o.leave(r, end)
		}
	}
	o.sweepAt = 2 * (len(o.ends) + len(o.tails))
}

// A Place is the rank of a delivery in its link.
type Place struct {
	Turn    int64
	Arrival int64 // unique, and rising
}

// An Overtaker is a delivery at a position in a queue, which has an earlier turn than one before it.
type Overtaker struct {
	Place
	Position uint32
}

func (o Overtaker) before(other Overtaker) bool {
	return o.Turn < other.Turn || (o.Turn == other.Turn && o.Arrival < other.Arrival)
}

func (Overtaker) setIndex(int) {}

// Overtakers lets a queue stay in the order of arrival: its next delivery is either its head or the first of these.
type Overtakers struct{ all minHeap[Overtaker] }

// Add lists a delivery.
func (s *Overtakers) Add(o Overtaker) { s.all.push(o) }

// TakeBefore removes the first one if it ranks before the head. It may have left the queue since it was added.
func (s *Overtakers) TakeBefore(head Place) (first Overtaker, ok bool) {
	if len(s.all) == 0 || !s.all[0].before(Overtaker{Place: head}) {
		return first, false
	}
	first = s.all[0]
	s.all.remove(0)
	return first, true
}
