package broker

import (
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

// frameHandler receives the callbacks of the AMQP engine. They run on the connection's reader, which holds the broker's lock, so
// Lock, Unlock, Flush and Follow have nothing to do.
type engine struct{ *conn }

func (engine) Lock() {}

func (engine) Unlock() {}

func (engine) Flush() {}

func (engine) Follow(*amqp.Session) {}

func (e engine) core() *core { return &e.b.core }

// RemoteOpen answers the peer's open.
func (e engine) RemoteOpen(o *amqp.Open) *amqp.Error {
	e.e.Remote = o.Clone()
	e.heartbeat = int64(o.IdleTimeout.V)
	e.wire.nc.SetDeadline(time.Time{})
	e.touch(e.core())
	var refusal *amqp.Error
	if e.guard != nil {
		ours := e.e.Config()
		refusal = e.guard.Open(o, &ours)
		e.e.SetConfig(ours)
	}
	e.e.Open()
	if refusal == nil && e.supervisor != nil {
		e.tenant = e.supervisor.Admitted(supervised{e.conn})
		e.identify(e.core(), e.supervisor.QuotaUser())
	}
	if e.uplink {
		e.core().uplink = e.conn
		for _, b := range e.core().bridges {
			b.tend(e.core())
		}
	}
	return refusal
}

// RemoteClose answers the peer's close and releases its sessions. A close that answers the broker's own does not count as orderly.
func (e engine) RemoteClose(cl *amqp.Close) {
	k := e.core()
	orderly := cl.Error == nil && !e.e.CloseSent()
	e.touch(k)
	e.e.Close(nil)
	e.e.Sessions(func(s *amqp.Session) { s.Owner.(*session).lose(k, orderly) })
}

// RemoteBegin creates the broker's state for a session that the peer begins.
func (e engine) RemoteBegin(s *amqp.Session, _ *amqp.Begin) *amqp.Error {
	if s.Owner != nil {
		return nil // the broker began this session
	}
	s.Owner = &session{c: e.conn, e: s, free: map[*queue.Sender]*inLink{}}
	e.touch(e.core())
	return e.chargeLinks()
}

// RemoteEnd releases the links and deliveries of the session.
func (e engine) RemoteEnd(s *amqp.Session, end *amqp.End) {
	k := e.core()
	e.touch(k)
	s.Owner.(*session).lose(k, end.Error == nil)
}

// chargeLinks charges a direct client with its sessions and links. The router's links are charged to their users instead.
func (e engine) chargeLinks() *amqp.Error {
	if e.uplink {
		return nil
	}
	k := e.core()
	more := e.e.Kept - e.links
	if more > 0 {
		if refusal := k.admit(&e.account, int64(more)); refusal != nil {
			return refusal
		}
	}
	e.links += more
	e.charge(k, int64(more))
	return nil
}

// SessionFlow resumes the links that were blocked by the peer's session window.
func (e engine) SessionFlow(s *amqp.Session) {
	k := e.core()
	e.touch(k)
	own := s.Owner.(*session)
	for _, l := range own.closed {
		l.starved = false
		l.want(k)
	}
	own.closed = own.closed[:0]
}
