package router

import (
	"bytes"

	"qdrouter/amqp"
)

// This file bounds the work that a peer can cause with dispositions that do not settle.

// dispositionCache remembers the peer's latest unsettled disposition of a range of deliveries.
// Repeating it changes nothing, and must not cost a visit to each delivery: one 30-byte frame can
// cover 100,000. The zero value is empty.
type dispositionCache struct {
	first amqp.Serial
	n     uint32 // length of the range
	state amqp.Raw
	final bool // state is an outcome, so later states are ignored (RT F76)
}

// applyUncached calls apply for the parts of first..last that may not have this state yet, and
// updates the cache. final says that state is an outcome. apply returns the last delivery that it
// found.
func (s *dispositionCache) applyUncached(first, last amqp.Serial, state amqp.Raw, final bool, apply func(first, last amqp.Serial) (latest amqp.Serial, found bool)) {
	next := s.first + amqp.Serial(s.n)
	hasRange := s.n > 0 && s.n < 1<<30
	known := hasRange && (s.final || !final && bytes.Equal(s.state, state))
	if !known || next.Before(first) || (last + 1).Before(s.first) {
		if latest, found := apply(first, last); found {
			*s = dispositionCache{first, uint32(latest-first) + 1, state, final}
		}
		return
	}
	more := s.final == final // a non-final state must not extend a final range
	if first.Before(s.first) {
		apply(first, s.first-1)
		if more {
			s.first, s.n = first, s.n+uint32(s.first-first)
		}
	}
	if !last.Before(next) {
		if latest, found := apply(next, last); found && more {
			s.n = uint32(latest-s.first) + 1
		}
	}
}

// invalidate empties the cache if a new delivery has an id within the cached range.
func (s *dispositionCache) invalidate(id amqp.Serial) {
	if uint32(id-s.first) < s.n {
		*s = dispositionCache{}
	}
}

// dispositionLimit caps the work that a peer can cause with dispositions that do not settle: one
// 30-byte frame can cover 100,000 deliveries, and the next can give them another state. Each
// delivery allows updatesPerDelivery such updates, which is more than any client needs. Frames that
// touch few deliveries are not counted.
type dispositionLimit struct {
	left    int
	next    amqp.Serial // the transfer id up to which updates have been credited
	started bool
}

const (
	updatesPerDelivery = 16
	uncountedUpdates   = 64 // a frame that touches at most this many deliveries is not counted
)

// allow charges a disposition for the deliveries that it touched, and reports whether the peer is
// within its limit. unsettled is the session's number of unsettled deliveries, which caps the
// allowance, and next is the id of its next transfer.
func (p *dispositionLimit) allow(touched, unsettled int, next amqp.Serial) bool {
	if touched <= uncountedUpdates {
		return true
	}
	if !p.started {
		p.left = updatesPerDelivery * unsettled
		p.started = true
	}
	p.left = min(p.left+updatesPerDelivery*int(uint32(next-p.next)), updatesPerDelivery*unsettled) - touched
	p.next = next
	return p.left >= 0
}

var errTooManyDispositions = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: "too many dispositions change the state of deliveries without settling them"}
