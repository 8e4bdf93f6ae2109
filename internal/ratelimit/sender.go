package ratelimit

import (
	"container/list"
	"math"
	"time"

	"qdrouter/amqp"
)

const (
	// quantum is the time's worth of credit that a link gets while its user is at the limit.
	quantum = 20 * time.Millisecond
	// A link's next credit is at most growth times the messages since the last, and what it sends in horizon at that pace. So many links
	// together hold little more than their user may send.
	growth  = 3
	horizon = time.Second
	// maxLead is how far a link may get ahead of the limits with credit that it already has, before its connection is read more slowly.
	maxLead = time.Second
)

// A sender is a limited link on which the peer sends.
type sender struct {
	link    *amqp.Link
	ceiling amqp.Serial
	window  int32 // the credit at the last grant

	// Since the last grant.
	grantedAt time.Time
	messages  int
	cost      float64 // of those messages, in seconds
	limits    *Limits // by which cost was computed

	largest  int  // bytes of the largest recent message
	arriving bool // a message is incomplete
	size     int  // its bytes so far

	ticket  ticket
	waiting *list.Element // in Limiter.waiting, or nil
	slowed  slowdown
}

// A slowdown is the latest wait of a link or connection.
type slowdown struct {
	at time.Time
	by Kind
}

// credit returns how many messages the ceiling still allows. It is negative if the peer has ignored it.
func (s *sender) credit() int32 { return s.ceiling.Diff(s.link.Received()) }

func (s *sender) needsCredit() bool { return !s.arriving && s.credit() <= s.window/2 }

func (s *sender) raiseCeiling(to amqp.Serial) {
	if s.ceiling.Before(to) {
		s.ceiling = to
		s.link.SetCeiling(amqp.Some(to))
	}
}

// grant gives the link the credit for about the time worth.
func (s *sender) grant(l *Limits, worth time.Duration) {
	now := time.Now()
	recent := float64(s.messages) * min(growth, horizon.Seconds()/max(now.Sub(s.grantedAt), 1).Seconds())
	affordable := worth.Seconds() / l.cost(s.largest)
	s.window = int32(max(1, min(math.Ceil(recent), affordable, 1<<20)))
	s.grantedAt, s.messages, s.cost, s.largest = now, 0, 0, s.largest-s.largest/8
	s.raiseCeiling(s.link.Received() + amqp.Serial(s.window))
}

// countFrame adds a frame to the current message. more says that it is not the last.
func (s *sender) countFrame(l *Limits, bytes int, more bool) {
	if s.size, s.arriving = s.size+bytes, more; more {
		return
	}
	if s.limits == nil || s.limits.PerSecond != l.PerSecond {
		s.limits, s.cost = l, 0
	}
	s.messages, s.cost, s.largest, s.size = s.messages+1, s.cost+l.cost(s.size), max(s.largest, s.size), 0
}

// isAhead reports whether the link has used its credit for far more than that was meant for: the messages have become larger, or the limits
// lower. One large message does not count, because the link's next grant waits for it.
func (s *sender) isAhead(l *Limits) bool { return s.cost-l.cost(s.largest) > maxLead.Seconds() }
