package ratelimit

import "qdrouter/amqp"

// A Backlog counts the messages that were waiting at peers when [Limiter.Lift] removed their
// limits, and that have yet to arrive.
type Backlog struct {
	Links    int // links that still have waiting messages, or whose peer has not reported a number
	Messages int // waiting messages, as far as peers have reported them
}

// A linkBacklog is the part of a Backlog on one link.
type linkBacklog struct {
	end   amqp.Opt[amqp.Serial] // the delivery-count after the last waiting message; unset until the peer reports
	asked bool                  // a flow with echo set has not been answered
}

// Lift ends the limits on sending for the rest of the connection, and adds the peer's backlog to b.
// Each call asks the peer for its backlog again, because the peer may drop messages instead of
// sending them. m may be nil.
func (m *Limiter) Lift(b *Backlog) {
	if m == nil {
		return
	}
	if !m.lifted.Swap(true) {
		for l, s := range m.senders {
			s.allow(maxCredit) // the next transfer removes the ceilings
			put(&m.backlogs, l, &linkBacklog{})
		}
	}
	for l, x := range m.backlogs {
		count := l.Received()
		if hasEnded(l) || (x.end.Set && !count.Before(x.end.V)) {
			delete(m.backlogs, l)
			continue
		}
		if b.Links++; x.end.Set {
			b.Messages += int(x.end.V.Diff(count))
		}
		if !x.asked {
			x.asked = true
			l.RequestEcho()
		}
	}
}

// noteFlow sets the end of the backlog from the available field of the peer's flow. The end never
// moves later, so messages that the peer has queued since an earlier flow do not count. x may be
// nil.
func (x *linkBacklog) noteFlow(l *amqp.Link, f *amqp.Flow) {
	if x == nil {
		return
	}
	x.asked = false
	if end := l.Received() + amqp.Serial(min(f.Available.V, 1<<30)); !x.end.Set || end.Before(x.end.V) {
		x.end = amqp.Some(end)
	}
}
