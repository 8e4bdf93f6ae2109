package fair

import "maps"

// An Order shares one link fairly among flows, by giving each waiting delivery a virtual start
// time, its turn. Deliveries are sent in the order of their turns, and for equal turns in the order
// of arrival. The zero value is empty.
type Order[F Flow] struct {
	scanTrigger
	clock clock
	mixed bool

	// run is the flow and destination of the latest delivery. Consecutive deliveries usually share
	// them, so the maps are updated only when run changes.
	run    route[F]
	runEnd int64 // the virtual finish time of the latest delivery; 0 = none

	ends    map[F]int64        // the virtual finish time of each flow's latest delivery
	tails   map[route[F]]int64 // as ends, but by flow and destination, and only for flows that can end
	left    map[string]remainder
	sweepAt int
}

type route[F Flow] struct {
	flow        F
	destination string
}

// A remainder describes the waiting deliveries that ended flows have left for a destination. Flows
// that began after successorsAfter must not start before the virtual time end.
type remainder struct{ end, successorsAfter int64 }

// Reset forgets all traffic sources and their virtual times. Any deliveries that still wait must be
// passed to [Order.Book] again.
func (o *Order[F]) Reset() {
	if len(o.ends)+len(o.tails)+len(o.left) > 0 {
		o.emptyMaps()
	}
	o.run, o.runEnd, o.sweepAt, o.mixed = route[F]{}, 0, 0, false
}

// IsMixed reports whether several flows have queued deliveries with [Order.Book] since the latest
// Reset. o may be nil.
func (o *Order[F]) IsMixed() bool { return o != nil && o.mixed }

// IsEmpty reports whether no flow has queued a delivery with [Order.Book] since the latest Reset.
func (o *Order[F]) IsEmpty() bool { return o.runEnd == 0 }

func (o *Order[F]) emptyMaps() {
	o.ends, o.tails, o.left = emptied(o.ends), emptied(o.tails), emptied(o.left)
}

// Sent advances the virtual time when a delivery is sent. turn is the result of its [Order.Book].
func (o *Order[F]) Sent(turn int64) { o.clock.advance(turn) }

// Book returns the virtual start time of a flow's next delivery. Consecutive small deliveries get
// the same time, so that they stay together and can be settled in ranges.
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

// leave records that an ended flow has deliveries waiting for a destination until the virtual time
// end, so that its sender cannot overtake them after reconnecting.
func (o *Order[F]) leave(r route[F], end int64) {
	after := successorsAfter(r.flow)
	if left := o.left[r.destination]; left.end > int64(o.clock) {
		end, after = max(end, left.end), min(after, left.successorsAfter)
	}
	o.left[r.destination] = remainder{end, after}
	delete(o.tails, r)
}

// endBefore returns the virtual finish time of the deliveries that the next delivery of r must
// follow.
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

// sweep forgets the flows whose virtual finish time has passed, and records the waiting deliveries
// of ended flows by destination.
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

// A Place is a queued delivery's rank in the fair sending order of its link: by Turn, its virtual
// start time, and then by arrival.
type Place struct {
	Turn    int64
	Arrival int64 // the arrival time, which is unique and rises with each delivery
}

// An Overtaker is a queued delivery that must be sent before one that arrived earlier. Position is
// its place in the link's queue.
type Overtaker struct {
	Place
	Position uint32
}

func (o Overtaker) before(other Overtaker) bool {
	return o.Turn < other.Turn || (o.Turn == other.Turn && o.Arrival < other.Arrival)
}

func (Overtaker) setIndex(int) {}

// Overtakers lets a link's queue stay in the order of arrival: the next delivery to send is either
// the queue's head or the first Overtaker.
type Overtakers struct{ all minHeap[Overtaker] }

// Add records a queued delivery that must be sent before one that arrived earlier.
func (s *Overtakers) Add(o Overtaker) { s.all.push(o) }

// TakeBefore removes and returns the first Overtaker if it ranks before the queue's head. Its
// delivery may have left the queue since it was added.
func (s *Overtakers) TakeBefore(head Place) (first Overtaker, ok bool) {
	if len(s.all) == 0 || !s.all[0].before(Overtaker{Place: head}) {
		return first, false
	}
	first = s.all[0]
	s.all.remove(0)
	return first, true
}
