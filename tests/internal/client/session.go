package client

import (
	"fmt"
	"time"

	"qdrouter/amqp"
)

// WideWindow is a session window, in frames, that no test exhausts.
const WideWindow = 1 << 30

// A Session is a session of the test client. Its transfer and delivery ids start at 0.
type Session struct {
	Conn    *Conn
	Channel uint16
	begun   bool
	PeerEnd *amqp.End

	nextIncoming  uint32 // transfer id
	IncomingLeft  uint32 // frames that the peer may still send; never replenished
	nextOutgoing  uint32 // transfer id
	outgoingLimit uint32 // first transfer id outside the peer's window
	nextDelivery  uint32

	Links    []*Link          // by local handle
	remote   map[uint32]*Link // by the peer's handle
	sent     map[uint32]*Delivery
	Received map[uint32]*Delivery
}

// Session begins a session.
func (c *Conn) Session() *Session {
	c.T.Helper()
	return c.SessionWithWindow(WideWindow)
}

// SessionWithWindow begins a session that accepts the given number of transfer frames and then stalls.
func (c *Conn) SessionWithWindow(frames uint32) *Session {
	c.T.Helper()
	s := &Session{Conn: c, IncomingLeft: frames, remote: map[uint32]*Link{}, sent: map[uint32]*Delivery{}, Received: map[uint32]*Delivery{}}
	c.Do(func() {
		s.Channel = uint16(len(c.sessions))
		c.sessions = append(c.sessions, s)
		begin := &amqp.Begin{IncomingWindow: frames, OutgoingWindow: WideWindow}
		if c.AnswersBegin {
			begin.OutgoingWindow = amqp.UnlimitedWindow // Proton's, by which the router recognizes it
		}
		c.Write(s.Channel, begin)
	})
	c.Await("the peer's begin", func() bool { return s.begun })
	return s
}

// End ends the session in good order.
func (s *Session) End() {
	s.Conn.T.Helper()
	s.Conn.Do(func() { s.Conn.Write(s.Channel, &amqp.End{}) })
	s.Conn.Await("the peer's end", func() bool { return s.PeerEnd != nil })
}

// handle records a frame of the peer. An error is a protocol violation.
func (s *Session) handle(p amqp.Performative, payload []byte) error {
	switch p := p.(type) {
	case *amqp.End:
		s.PeerEnd = p
		if s.Channel == barrierChannel {
			s.Conn.Write(s.Channel, &amqp.End{})
		}
	case *amqp.Attach:
		for _, l := range s.Links {
			if l.Name == p.Name && l.Answer == nil {
				l.Answer, s.remote[p.Handle] = p, l
				if l.Role == amqp.RoleReceiver {
					l.DeliveryCount, l.Limit = p.InitialDeliveryCount.V, p.InitialDeliveryCount.V+l.Limit // credit may precede the answer
					if l.AutoAccept {                                                                     // see RequestReceiver
						l.WriteFlow(10000, false)
					}
				}
				return nil
			}
		}
		return fmt.Errorf("attach of link %q, which is unknown or already attached", p.Name)
	case *amqp.Flow:
		defer s.flush()
		s.outgoingLimit = p.NextIncomingID.V + min(p.IncomingWindow, WideWindow)
		if p.Handle.Set {
			return s.withLink(p.Handle.V, func(l *Link) error { return l.handleFlow(p) })
		}
	case *amqp.Transfer:
		if s.IncomingLeft == 0 {
			return fmt.Errorf("transfer %d is outside the session window", s.nextIncoming)
		}
		s.nextIncoming++
		s.IncomingLeft--
		return s.withLink(p.Handle, func(l *Link) error { return l.handleTransfer(p, payload) })
	case *amqp.Disposition:
		deliveries := s.Received
		if p.Role == amqp.RoleReceiver {
			deliveries = s.sent
		}
		for id := p.First; int32(p.Last.Or(p.First)-id) >= 0; id++ {
			if d := deliveries[id]; d != nil && !d.PeerSettled {
				d.PeerSettled, d.AnsweredAt = p.Settled, time.Now()
				if !p.State.IsNull() {
					d.PeerState = p.State
				}
			}
		}
	case *amqp.Detach:
		return s.withLink(p.Handle, func(l *Link) error {
			l.PeerDetach = p
			delete(s.remote, p.Handle)
			return nil
		})
	}
	return nil
}

func (s *Session) withLink(handle uint32, f func(*Link) error) error {
	l := s.remote[handle]
	if l == nil {
		return fmt.Errorf("a frame for unattached handle %d", handle)
	}
	return f(l)
}

// flush sends the buffered messages for which a flow has opened the window or given credit.
func (s *Session) flush() {
	for _, l := range s.Links {
		l.flush()
	}
}
