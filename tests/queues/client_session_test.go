package queues

import (
	"fmt"

	"qdrouter/amqp"
)

// wideWindow is a session window, in frames, that no test exhausts.
const wideWindow = 1 << 30

// A session is a session of the test client. Its transfer and delivery ids start at 0.
type session struct {
	conn    *conn
	channel uint16
	begun   bool
	peerEnd *amqp.End

	nextIncoming  uint32 // transfer id
	incomingLeft  uint32 // frames that the peer may still send; never replenished
	nextOutgoing  uint32 // transfer id
	outgoingLimit uint32 // first transfer id outside the peer's window
	nextDelivery  uint32

	links    []*link          // by local handle
	remote   map[uint32]*link // by the peer's handle
	sent     map[uint32]*delivery
	received map[uint32]*delivery
}

// session begins a session.
func (c *conn) session() *session {
	c.t.Helper()
	return c.sessionWithWindow(wideWindow)
}

// sessionWithWindow begins a session that accepts the given number of transfer frames and then stalls.
func (c *conn) sessionWithWindow(frames uint32) *session {
	c.t.Helper()
	s := &session{conn: c, incomingLeft: frames, remote: map[uint32]*link{}, sent: map[uint32]*delivery{}, received: map[uint32]*delivery{}}
	c.do(func() {
		s.channel = uint16(len(c.sessions))
		c.sessions = append(c.sessions, s)
		c.write(s.channel, &amqp.Begin{IncomingWindow: frames, OutgoingWindow: wideWindow})
	})
	c.await("the peer's begin", func() bool { return s.begun })
	return s
}

// end ends the session in good order.
func (s *session) end() {
	s.conn.t.Helper()
	s.conn.do(func() { s.conn.write(s.channel, &amqp.End{}) })
	s.conn.await("the peer's end", func() bool { return s.peerEnd != nil })
}

// handle records a frame of the peer. An error is a protocol violation.
func (s *session) handle(p amqp.Performative, payload []byte) error {
	switch p := p.(type) {
	case *amqp.End:
		s.peerEnd = p
	case *amqp.Attach:
		for _, l := range s.links {
			if l.name == p.Name && l.answer == nil {
				l.answer, s.remote[p.Handle] = p, l
				if l.role == amqp.RoleReceiver {
					l.deliveryCount, l.limit = p.InitialDeliveryCount.V, p.InitialDeliveryCount.V+l.limit // credit may precede the answer
					if l.autoAccept {                                                                     // see requestReceiver
						l.writeFlow(10000, false)
					}
				}
				return nil
			}
		}
		return fmt.Errorf("attach of link %q, which is unknown or already attached", p.Name)
	case *amqp.Flow:
		s.outgoingLimit = p.NextIncomingID.V + min(p.IncomingWindow, wideWindow)
		if p.Handle.Set {
			return s.withLink(p.Handle.V, func(l *link) error { return l.handleFlow(p) })
		}
	case *amqp.Transfer:
		if s.incomingLeft == 0 {
			return fmt.Errorf("transfer %d is outside the session window", s.nextIncoming)
		}
		s.nextIncoming++
		s.incomingLeft--
		return s.withLink(p.Handle, func(l *link) error { return l.handleTransfer(p, payload) })
	case *amqp.Disposition:
		deliveries := s.received
		if p.Role == amqp.RoleReceiver {
			deliveries = s.sent
		}
		for id := p.First; int32(p.Last.Or(p.First)-id) >= 0; id++ {
			if d := deliveries[id]; d != nil && !d.peerSettled {
				d.peerSettled = p.Settled
				if !p.State.IsNull() {
					d.peerState = p.State
				}
			}
		}
	case *amqp.Detach:
		return s.withLink(p.Handle, func(l *link) error {
			l.peerDetach = p
			delete(s.remote, p.Handle)
			return nil
		})
	}
	return nil
}

func (s *session) withLink(handle uint32, f func(*link) error) error {
	l := s.remote[handle]
	if l == nil {
		return fmt.Errorf("a frame for unattached handle %d", handle)
	}
	return f(l)
}
