package ratelimit

import (
	"time"

	"qdrouter/amqp"
)

// A receiver's drain lasts until its credit is used or returned, which a limit can stretch to
// hours. Qpid JMS drains its prefetch whenever a receive finds no message, and closes the consumer
// if that takes a minute. So a long drain is ended early (SEC 9.2).

// drainPatience is how long a rate limit may prolong a drain. The drain also continues until the
// peer has used or returned some credit, so that the receiver does not mistake a limited source for
// an empty source.
const drainPatience = 5 * time.Second

// A DrainOwner is the owner of a link that may be relaying the drain request of a downstream
// receiver.
type DrainOwner interface {
	// EndDrain withdraws the link's remaining credit, which has not been announced to the peer, and
	// reports it to the downstream receiver as drained. The caller holds the connection's lock.
	EndDrain()
}

// A drainProgress lets limitDrain measure the duration and progress of a drain. It records the
// link's state at the first grant during the drain.
type drainProgress struct {
	// limit and count are the link's delivery limit and delivery-count. A higher limit means that a
	// new drain has started; other shards may lower the limit during a drain.
	limit, count amqp.Serial
	since        time.Time
}

// limitDrain is called before a grant, and ends a drain that has waited long enough. It reports
// false if the grant must be omitted, because the peer must first use or return its credit.
func (s *sender) limitDrain() bool {
	l := s.link
	owner, ok := l.Owner.(DrainOwner)
	if l.Limit().Before(s.drain.limit) {
		s.drain.limit = l.Limit()
	}
	switch d := &s.drain; {
	case !ok || !l.Draining || l.CreditOut() == l.Announced():
		*d = drainProgress{}
	case d.since.IsZero() || d.limit != l.Limit():
		*d = drainProgress{l.Limit(), l.Received(), time.Now()}
	case d.count == l.Received() || time.Since(d.since) < drainPatience:
	case l.Announced() > 0:
		return false
	default:
		*d = drainProgress{}
		owner.EndDrain()
	}
	return true
}
