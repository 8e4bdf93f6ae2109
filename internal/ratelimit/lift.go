package ratelimit

import "qdrouter/amqp"

// A Backlog is what peers still have to send of the messages that were waiting when their limits were lifted.
type Backlog struct {
	Links    int // that have such messages, or have not said yet
	Messages int // as far as it is known
	Arrived  int // since the lift
}

// A linkBacklog is the part of a Backlog on one link.
type linkBacklog struct {
	end     amqp.Opt[amqp.Serial] // the delivery-count after its last message
	counted amqp.Serial           // the delivery-count up to which Limiter.arrived has its messages
	asked   bool                  // an echo is outstanding
}

// Lift ends the limits on sending for the rest of the connection, and adds the peer's backlog to b. Each call asks the peer again, which
// may drop messages instead of sending them. m may be nil.
func (m *Limiter) Lift(b *Backlog) {
	if m == nil {
		return
	}
	if !m.lifted.Swap(true) {
		for l, s := range m.senders {
			s.allow(maxCredit) // the next transfer removes the ceilings
			put(&m.backlogs, l, &linkBacklog{counted: l.Received()})
		}
	}
	for l, x := range m.backlogs {
		count := l.Received()
		m.arrived, x.counted = m.arrived+int(count.Diff(x.counted)), count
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
	b.Arrived += m.arrived
}

// noteFlow records how many messages the peer has. Those that it has got since an earlier answer do not count. x may be nil.
func (x *linkBacklog) noteFlow(l *amqp.Link, f *amqp.Flow) {
	if x == nil {
		return
	}
	x.asked = false
	if end := l.Received() + amqp.Serial(min(f.Available.V, 1<<30)); !x.end.Set || end.Before(x.end.V) {
		x.end = amqp.Some(end)
	}
}
