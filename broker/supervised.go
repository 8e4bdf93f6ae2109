package broker

import (
	"math"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/base/socket"
	"qdrouter/internal/brokerconn"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/departure"
	"qdrouter/internal/queuelink"
)

// settings returns the connection's settings: those of its listener, or else the broker's options.
func (c *conn) settings() brokerconn.Settings {
	s := brokerconn.Settings{MaxFrameSize: defaultMaxFrameSize, MaxSessions: 32768, IdleTimeout: c.b.opts.IdleTimeout}
	if c.supervisor != nil {
		s = c.supervisor.Settings()
	}
	if s.LinkCapacity == 0 {
		s.LinkCapacity = c.b.opts.LinkCapacity
	}
	return s
}

// connConfig returns the parameters of the broker's open frame.
func connConfig(name string, s *brokerconn.Settings) amqp.ConnConfig {
	return amqp.ConnConfig{
		ContainerID: name, MaxFrameSize: s.MaxFrameSize, ChannelMax: uint16(s.MaxSessions - 1), HandleMax: 65535,
		SessionFrames:       s.SessionFrames,
		IdleTimeout:         uint32(min(s.IdleTimeout.Milliseconds()/2, math.MaxUint32)),
		OfferedCapabilities: amqp.AppendValue(nil, []amqp.Symbol{"ANONYMOUS-RELAY", queuelink.SharedSubscriptions, queuelink.DelayedDelivery}),
		Properties:          amqp.AppendValue(nil, append(amqp.Map{{Key: amqp.Symbol("product"), Value: "qdrouter-broker"}}, s.Properties...)),
	}
}

// parseName converts an address that the peer has written into the broker's name, which includes
// the connection's tenant. A name that is too long is accepted only if a queue of that name exists.
func (c *conn) parseName(k *core, written string) (address.Name, *amqp.Error) {
	_, name, err := c.tenant.Parse(written)
	if err != nil && (err != address.ErrTooLong || k.lookup(name) == nil) {
		return address.Name{}, &amqp.Error{Condition: amqp.ErrCondInvalidField, Description: err.Error()}
	}
	return name, nil
}

// nextLinkID allocates a management identity for a link. It returns 0 if the connection has no
// supervisor.
func (c *conn) nextLinkID() uint64 {
	if c.supervisor == nil {
		return 0
	}
	return c.supervisor.NextLinkID()
}

// eachLink calls in or out for every attached link of the connection.
func (c *conn) eachLink(in func(*inLink), out func(*outLink)) {
	c.e.Sessions(func(s *amqp.Session) {
		s.Links(func(e *amqp.Link) {
			if l, ok := e.Owner.(*inLink); ok && !l.detached {
				in(l)
			} else if l, ok := e.Owner.(*outLink); ok && !l.detached {
				out(l)
			}
		})
	})
}

// isDismissed reports whether the connection of a direct client ends through no fault of that
// client: the broker or router is stopping, or the router has stopped its deliveries and closes it.
func (c *conn) isDismissed(k *core) bool {
	return !c.uplink && (k.closed || (c.quiesced && c.closedBySupervisor) || (c.supervisor != nil && c.supervisor.IsStopping()))
}

// supervisedConn is the handle by which the router manages a client's direct connection to the
// broker: it can list the links, stop deliveries and credit, and close the connection. See
// brokerconn.Supervisor.
type supervisedConn struct{ c *conn }

func (s supervisedConn) Links() (list []brokerconn.Link) {
	k := s.c.b.lock()
	defer k.unlock()
	s.c.eachLink(func(l *inLink) {
		i := brokerconn.Link{
			ID: l.id, Name: l.e.Name, Incoming: true, Capacity: s.c.linkCapacity, Credit: l.e.Announced(),
			Unsettled: uint64(l.sender.Unsettled()), Counts: l.counts, SlowedBy: s.c.limiter.LinkSlowedBy(l.e),
		}
		if l.n != nil {
			i.Queue = l.n.q.Definition.Name
		}
		list = append(list, i)
	}, func(l *outLink) {
		list = append(list, brokerconn.Link{
			ID: l.id, Name: l.e.Name, Queue: l.n.q.Definition.Name, Capacity: s.c.linkCapacity, Credit: l.e.Credit(),
			Unsettled: uint64(l.unsettled), Counts: l.counts,
		})
	})
	return list
}

// LastDelivery returns when a message last passed in either direction, or the zero time if none
// has.
func (s supervisedConn) LastDelivery() time.Time {
	k := s.c.b.lock()
	defer k.unlock()
	if s.c.delivered == 0 {
		return time.Time{}
	}
	return k.startTime.Add(time.Duration(s.c.delivered-1) * time.Millisecond)
}

// Silence returns the time since the client was last heard, or the longest duration if the
// connection is closing.
func (s supervisedConn) Silence() time.Duration {
	k := s.c.b.lock()
	defer k.unlock()
	switch {
	case s.c.ended || s.c.e.CloseSent():
		return math.MaxInt64
	case s.c.reading:
		return 0
	}
	return time.Duration(k.elapsed-s.c.heardAt) * time.Millisecond
}

func (s supervisedConn) Quiesce() { s.Do(func() { s.c.quiesced, s.c.repliesDue = true, 0 }) }

func (s supervisedConn) Departure() departure.Host { return s }

// Peer implements departure.Host, as do the methods up to Cut.
func (s supervisedConn) Peer() departure.Peer {
	return departure.Peer{Conn: s.c.e, Transactions: s.c.followed, Traits: s.c.traits, IsRouter: s.c.peerIsRouter}
}

func (s supervisedConn) StopDeliveries() (inFlight bool) {
	c, k := s.c, frameHandler{s.c}.core()
	if !c.quiesced && c.delivered != 0 {
		c.repliesDue = c.delivered + departure.ReplyWait.Milliseconds()
	}
	c.quiesced = true
	c.eachLink(func(*inLink) {}, func(l *outLink) { inFlight = inFlight || l.awaitsReplies(k) })
	return inFlight
}

// awaitsReplies reports whether a consumer whose connection is about to be closed still gets
// messages for a short time, because its queue is dynamic or temporary and so may hold replies to
// its requests.
func (l *outLink) awaitsReplies(k *core) bool {
	if c := l.s.c; k.elapsed >= c.repliesDue || c.closedBySupervisor || l.n == nil {
		return false
	}
	name := l.n.q.Definition.Name
	return queuelink.IsTemporary(name) || strings.HasPrefix(strings.TrimPrefix(name, string(l.s.c.tenant)), k.opts.Dynamic.Name)
}

func (s supervisedConn) StopCredit() {
	k := frameHandler{s.c}.core()
	s.c.closedBySupervisor = true
	s.c.eachLink(func(l *inLink) {
		if !l.control && !l.e.Draining {
			l.e.Draining = true
			l.e.FlowDue()
		}
	}, func(*outLink) {})
	if k.stopping {
		for n := range k.withholding { // an anonymous sender may have sent to any queue
			n.acceptDeparting(k)
		}
	}
}

func (s supervisedConn) IsBusy(e *amqp.Link) bool {
	switch l := e.Owner.(type) {
	case *inLink:
		return !l.detached && l.sender.Unsettled() > 0
	case *outLink:
		return !l.detached && (l.unsettled > 0 || l.sending)
	}
	return false
}

func (s supervisedConn) IsReading() bool { return s.c.reading }

func (s supervisedConn) CloseWrite() bool {
	c := s.c
	defer c.b.lock().unlock()
	if c.ended || len(c.e.Out) > 0 || c.writeState.Load() != writerIdle {
		return false
	}
	c.writers.Go(func() { // TLS may block
		err := socket.CloseWrite(c.wire.nc)
		if err != nil {
			c.abort()
		}
	})
	return true
}

func (s supervisedConn) Cut() { s.Close(nil) }

// Close sends a close frame with e. If e is nil, it drops the connection without one.
func (s supervisedConn) Close(e *amqp.Error) {
	k := s.c.b.lock()
	defer k.unlock()
	if s.c.ended {
		return
	}
	s.c.closedBySupervisor = true
	if s.c.quiesced && e != nil && e.Condition == amqp.ErrCondResourceLocked {
		s.c.cause = clientrule.CutOff
	}
	if e == nil {
		s.c.hasDeadline = true
		s.c.abort()
	} else {
		s.c.close(k, e)
	}
}

func (s supervisedConn) SlowedBy() string {
	k := s.c.b.lock()
	defer k.unlock()
	return s.c.limiter.SlowedBy()
}

// Do calls f under the broker's lock and then writes the connection's output, unless the connection
// has ended. It implements intercept.Host.
func (s supervisedConn) Do(f func()) {
	k := s.c.b.lock()
	defer k.unlock()
	if !s.c.ended {
		s.c.markDirty(k)
		f()
	}
}

// FailTransaction makes the open transaction id rollback-only. It implements intercept.Host.
func (s supervisedConn) FailTransaction(id, reason string) {
	k := frameHandler{s.c}.core()
	if t := s.c.openTransaction(k, id); t != nil {
		t.interrupt(k, reason)
	}
}

// Closing reports whether the connection is being closed, or a write has failed. It implements
// intercept.Host.
func (s supervisedConn) Closing() bool {
	c := s.c
	return c.closedBySupervisor || c.writeFailed || c.e.CloseSent()
}
