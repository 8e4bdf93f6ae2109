package ratelimit

import (
	"time"

	"qdrouter/amqp"
)

// A receiver's drain lasts until its credit is used or returned, which a limit can stretch to hours. Qpid JMS drains its prefetch whenever a
// receive finds no message, and closes the consumer if that takes a minute. So a long drain is ended early (SEC 9.2).

// drainPatience is for how long a drain waits for a limit. It also lasts until the peer has used or returned some credit, so that its
// receiver does not take a limited source for an empty one.
const drainPatience = 5 * time.Second

// A DrainOwner is the owner of a link whose drain may be that of a receiver beyond it.
type DrainOwner interface {
	// EndDrain takes back the link's credit, of which the peer knows nothing, and reports it to that receiver as drained. The connection's
	// lock is held.
	EndDrain()
}

// A drainProgress is the start of a link's drain, as of its first grant.
type drainProgress struct {
	limit, count amqp.Serial // a higher limit is that of the next drain; other shards may lower it
	since        time.Time
}

// limitDrain is called before a grant, and ends a drain that has waited long enough. It reports false if the grant must be omitted, because
// the peer must first use or return its credit.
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
