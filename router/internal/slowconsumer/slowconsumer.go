// Package slowconsumer decides when the consumer of an outgoing link counts as slow (RT F36a, F93).
// It has no clock and no locks: the router observes a link whose queue is not empty, calls
// [State.Step], and acts on the result.
//
// All times are nanoseconds on the router's clock.
package slowconsumer

import (
	"cmp"
	"time"
)

// A State says how long the head of a link's queue has been unable to leave. Each state implies the
// previous one.
//
//	Flowing    -> Stalled     no link credit for StallAfter, or no window or socket space for UnwritableAfter
//	Stalled    -> Unwritable  no window or socket space for UnwritableAfter; not for links to other routers
//	Unwritable -> Abandoned   no window or socket space for AbandonAfter
//
// [State.Resume] leads back.
type State uint32

const (
	// Flowing is the normal state.
	Flowing State = iota
	// Stalled links are avoided by balanced and closest distribution. [Observation.ShedsAt] says
	// when they lose presettled deliveries.
	Stalled
	// Unwritable links no longer delay a multicast that other consumers receive, as long as their
	// copies fit into memory.
	Unwritable
	// Abandoned links lose their copies of a multicast on overload, and their unsent deliveries are
	// released.
	Abandoned
)

func (s State) String() string {
	return [...]string{"flowing", "stalled", "unwritable", "abandoned"}[s]
}

const (
	// StallAfter is how long a link must be without credit to count as stalled.
	StallAfter = int64(200 * time.Millisecond)
	// UnwritableAfter is how long the session window or the socket must block a link.
	UnwritableAfter = int64(500 * time.Millisecond)
	// AbandonAfter is how long the session window or the socket must block a link before unsettled
	// deliveries are released.
	AbandonAfter = int64(4 * time.Second)
	// NetworkPause is the extra time for which a link to another router may be blocked, in addition
	// to four round trips.
	NetworkPause = 3 * time.Second
	// PollInterval is how often a blocked link is observed before its state changes, because its
	// socket may make progress.
	PollInterval = int64(100 * time.Millisecond)
)

// An Observation describes a link whose queue is not empty.
type Observation struct {
	NoCreditSince int64 // when the next delivery began to wait for link credit; 0 = it does not
	BlockedSince  int64 // when the session window or the socket last accepted data; 0 = neither blocks the link
	NextScan      int64 // the queue must not be scanned before this time, which bounds the CPU spent on one link
	ToRouter      bool  // the peer is a router, which may have other consumers behind it
	IsUnicast     bool  // the link's address is balanced or closest, so no other consumer has a copy of its messages
}

// ShedsAt returns the time from which a stalled link sheds: its presettled deliveries no longer hold
// their publishers' credit, and are dropped on overload. A multicast must not wait for one consumer,
// so its link sheds at once. The only copy of a message waits until its link has stopped. The
// result is 0 if nothing blocks the link.
func (o Observation) ShedsAt() int64 {
	since := cmp.Or(o.NoCreditSince, o.BlockedSince)
	if since != 0 && o.IsUnicast {
		return since + AbandonAfter
	}
	return since
}

// A Decision is a link's new slow-consumer state, and what the router is to do next.
type Decision struct {
	State     State
	ScanQueue bool  // settle or release the queued deliveries as State allows, and choose the time of the next step
	NextStep  int64 // when to check again, unless ScanQueue is set; 0 = only after the peer's next flow
}

// Step returns the state of a link at the time now, and what the router is to do next. It never
// returns an earlier state than s.
func (s State) Step(now int64, o Observation) Decision {
	var stallsAt int64
	switch {
	case o.NoCreditSince != 0:
		stallsAt = o.NoCreditSince + StallAfter
	case o.BlockedSince != 0:
		stallsAt = o.BlockedSince + UnwritableAfter
	default:
		return Decision{State: s, NextStep: now + StallAfter}
	}
	if now < stallsAt {
		return Decision{State: s, NextStep: min(stallsAt, now+PollInterval)}
	}
	s = max(s, Stalled)
	switch unwritableAt := o.BlockedSince + UnwritableAfter; {
	case o.BlockedSince == 0: // a consumer may withhold credit for as long as it likes
		return Decision{State: s}
	case now < unwritableAt:
		return Decision{State: s, NextStep: min(unwritableAt, now+PollInterval)}
	case now < o.NextScan:
		return Decision{State: s, NextStep: o.NextScan}
	case o.ToRouter:
	case now-o.BlockedSince >= AbandonAfter:
		s = Abandoned
	default:
		s = max(s, Unwritable)
	}
	return Decision{State: s, ScanQueue: true}
}

// Resume returns the state of a link whose session window and socket accept data again. Unless
// canSend is set, as when it has no credit, a stalled link remains stalled.
func (s State) Resume(canSend bool) State {
	if canSend {
		return Flowing
	}
	return min(s, Stalled)
}
