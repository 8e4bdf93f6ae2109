package fair

import (
	"maps"
	"slices"
)

// A Scheduler shares a connection fairly among the links that wait only for that connection. A link
// counts for the flow of its next delivery, and within a flow the oldest delivery goes first. But
// every second time that a flow is served, it prefers a link in which deliveries of other flows may
// wait behind its own. The zero value is empty.
type Scheduler[F Flow, L any] struct {
	// Contended preserves the flows' virtual times while no link waits in the scheduler. Set it
	// while links wait for a session window that they may share.
	Contended bool
	scanTrigger

	clock   clock
	shares  map[route[F]]*share[F, L] // the groups of waiting links: by flow, or by destination for ended flows
	ready   minHeap[*share[F, L]]     // the groups that have waiting links, earliest virtual start time first
	serving *share[F, L]
	free    []*share[F, L]
	sweepAt int
}

// A Head describes the next delivery of a link.
type Head[F Flow] struct {
	Flow        F
	Destination string // the delivery's address or queue; "" if the link has an Order
	Arrival     int64
	Mixed       bool // deliveries of other flows may wait behind this delivery
}

// An Entry is a link's state in a Scheduler.
type Entry[F Flow, L any] struct {
	Link L

	head  Head[F]
	share *share[F, L] // the group of links, usually of one flow, in which the link waits to send; or nil
	index int
	left  bool // the flow of the link's next delivery has ended
}

func (e *Entry[F, L]) before(other *Entry[F, L]) bool { return e.head.Arrival < other.head.Arrival }
func (e *Entry[F, L]) setIndex(i int)                 { e.index = i }

// Waits reports whether the link is queued in the scheduler for its share of the connection.
func (e *Entry[F, L]) Waits() bool { return e.share != nil }

// A share is a group of waiting links that together get one fair part of the bandwidth: the links
// of one flow, or those with deliveries that ended flows have left for one destination.
type share[F Flow, L any] struct {
	turn  int64
	links minHeap[*Entry[F, L]]
	index int

	mixed     []*Entry[F, L] // the links in which other flows' deliveries may wait too, longest wait first
	mixedTurn bool           // the group last sent on a link in mixed, and so does not prefer one next time

	left            int   // the number of links whose flows have ended
	successorsAfter int64 // the earliest time from which a new flow may be an ended flow's reconnected sender
}

func (s *share[F, L]) before(other *share[F, L]) bool { return s.turn < other.turn }
func (s *share[F, L]) setIndex(i int)                 { s.index = i }

// IsBusy reports whether a link waits.
func (s *Scheduler[F, L]) IsBusy() bool { return len(s.ready) > 0 }

// All iterates over the links that wait.
func (s *Scheduler[F, L]) All(yield func(*Entry[F, L]) bool) {
	for _, f := range s.ready {
		for _, e := range f.links {
			if !yield(e) {
				return
			}
		}
	}
}

// Wait queues a link for its share of the connection. head describes its next delivery. If the link
// is queued already, its head is updated.
func (s *Scheduler[F, L]) Wait(e *Entry[F, L], head Head[F]) {
	if e.Waits() && e.head.Arrival == head.Arrival && e.head.Mixed == head.Mixed {
		return
	}
	s.remove(e)
	scan := s.noteFlow(head.Flow.Began())
	if scan {
		for _, other := range slices.Collect(s.All) {
			if !other.left && other.head.isLeft() {
				s.place(other)
			}
		}
	}
	e.head = head
	s.place(e)
}

func (h *Head[F]) isLeft() bool { return h.Destination != "" && h.Flow.Ended() != 0 }

// place moves a link into the group of waiting links for the flow of its next delivery. An ended
// flow and its possible successors are grouped by destination instead, which keeps their order.
func (s *Scheduler[F, L]) place(e *Entry[F, L]) {
	s.remove(e)
	key, began := route[F]{flow: e.head.Flow}, e.head.Flow.Began()
	e.left = e.head.isLeft()
	if common := (route[F]{destination: e.head.Destination}); common.destination != "" {
		if f := s.shares[common]; e.left || (f != nil && f.left > 0 && f.successorsAfter < began) {
			key = common
		}
	}
	f := s.shareOf(key)
	if e.left {
		if after := successorsAfter(e.head.Flow); f.left == 0 || after < f.successorsAfter {
			f.successorsAfter = after
		}
		f.left++
	}
	if e.head.Mixed {
		f.mixed = append(f.mixed, e)
	}
	e.share = f
	f.links.push(e)
	if len(f.links) == 1 {
		if f != s.serving {
			f.turn = s.clock.start(f.turn)
		}
		s.ready.push(f)
	}
}

func (s *Scheduler[F, L]) shareOf(key route[F]) (f *share[F, L]) {
	if f = s.shares[key]; f != nil {
		return f
	}
	if s.shares == nil {
		s.shares = emptied(s.shares)
	}
	if len(s.shares) > s.sweepAt+minSweep {
		maps.DeleteFunc(s.shares, func(_ route[F], f *share[F, L]) bool {
			return len(f.links) == 0 && f.turn <= int64(s.clock) && f != s.serving
		})
		s.sweepAt = 2 * len(s.shares)
	}
	if n := len(s.free); n > 0 {
		f, s.free = s.free[n-1], s.free[:n-1]
	} else {
		f = new(share[F, L])
	}
	s.shares[key] = f
	return f
}

// remove ends a link's wait, if it waits.
func (s *Scheduler[F, L]) remove(e *Entry[F, L]) {
	f := e.share
	if f == nil {
		return
	}
	e.share = nil
	if e.left {
		f.left--
	}
	if e.head.Mixed {
		i := slices.Index(f.mixed, e)
		f.mixed = slices.Delete(f.mixed, i, i+1)
	}
	f.links.remove(e.index)
	if len(f.links) == 0 {
		s.ready.remove(f.index)
	}
}

// BeginTurn dequeues and returns the link that may send next, from the flow with the earliest
// virtual start time. At least one link must be waiting.
func (s *Scheduler[F, L]) BeginTurn() L {
	f := s.ready[0]
	e := f.links[0]
	s.serving, f.mixedTurn = f, !f.mixedTurn && len(f.mixed) > 0
	if f.mixedTurn {
		e = f.mixed[0]
	}
	s.remove(e)
	e.head = Head[F]{}
	return e.Link
}

// EndTurn charges cost to the flow of the link that BeginTurn has returned. If the link has more to
// send, call Wait first. All flows' virtual times are reset once no link waits, unless Contended is
// set.
func (s *Scheduler[F, L]) EndTurn(cost int64) {
	f := s.serving
	s.serving = nil
	if cost > 0 { // a link that finds its window closed has had no turn
		s.clock.advance(f.turn)
	}
	f.turn += cost
	if len(f.links) > 0 {
		s.ready.fix(f.index)
	}
	if s.IsBusy() || s.Contended {
		return
	}
	for _, f := range s.shares {
		if len(s.free) < minSweep {
			f.turn = 0
			s.free = append(s.free, f)
		}
	}
	s.shares, s.sweepAt = emptied(s.shares), 0
}

// Check recounts the links that wait, and passes each invariant to require. No turn may be in
// progress.
func (s *Scheduler[F, L]) Check(require func(holds bool, rule string)) {
	require(s.serving == nil, "a turn must be charged to its flow")
	for i, f := range s.ready {
		left, mixed := 0, 0
		for j, e := range f.links {
			require(e.share == f && e.index == j, "a link that waits must know its flow and its index")
			if e.left {
				left++
			}
			if e.head.Mixed {
				mixed++
			}
		}
		require(f.index == i && len(f.links) > 0, "a flow that waits must know its index, and have a link")
		require(f.left == left && len(f.mixed) == mixed, "a flow's counts must equal its links")
	}
}
