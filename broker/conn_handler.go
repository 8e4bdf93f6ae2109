package broker

import (
	"crypto/rand"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// frameHandler receives the callbacks of the AMQP engine. They run on the connection's reader,
// which holds the broker's lock, so Lock, Unlock, Flush and Follow have nothing to do.
type frameHandler struct{ *conn }

func (frameHandler) Lock() {}

func (frameHandler) Unlock() {}

func (frameHandler) Flush() {}

func (frameHandler) Follow(*amqp.Session) {}

func (e frameHandler) core() *core { return &e.b.core }

// RemoteOpen clears the handshake deadline and answers the peer's open. It returns the guard's
// refusal, or nil. An admitted connection is registered with its supervisor. If the peer is the
// hosting router, its connection becomes core.uplink, over which the replication bridges then try
// to attach.
func (e frameHandler) RemoteOpen(o *amqp.Open) *amqp.Error {
	if e.b.elsewhere != nil {
		e.conn.close(e.core(), e.b.redirectError(o.Hostname.V))
		return nil
	}
	e.e.Remote = o.Clone()
	decoded, _ := o.Properties.Value()
	properties, _ := decoded.(amqp.Map)
	e.peerIsRouter = queuelink.IsRouter(properties)
	e.traits = clientrule.TraitsOf(o, nil)
	e.wire.nc.SetDeadline(time.Time{})
	var refusal *amqp.Error
	if e.guard != nil {
		ours := e.e.Config()
		refusal = e.guard.Open(o, &ours)
		if refusal == nil && e.supervisor != nil {
			e.core().unlock() // the connection has no state yet that others could change
			refusal = e.supervisor.Establish(supervisedConn{e.conn}, o, &ours, e.e.CloseSent)
			e.lastReadTick = e.b.lock().ticks
			if e.e.CloseSent() {
				return nil
			}
		}
		e.e.SetConfig(ours)
		if ours.OfferedCapabilities.HasSymbol(queuelink.SoleConnection) {
			e.instance = rand.Text()
		}
	}
	e.peerIdleTimeout = int64(o.IdleTimeout.V)
	e.markDirty(e.core())
	e.e.Open()
	if refusal == nil && e.supervisor != nil {
		e.limiter = e.supervisor.Intercept(e.e, supervisedConn{e.conn})
		e.tenant = e.supervisor.Admitted(supervisedConn{e.conn})
		e.undelivered = e.supervisor.Undelivered()
		e.core().quotas.AssignUser(&e.account, e.supervisor.QuotaUser())
	}
	if e.uplink {
		e.core().uplink = e.conn
		e.core().resume.routerConnected(e.core())
		for _, b := range e.core().replication.bridges {
			b.poll(e.core())
		}
	}
	return refusal
}

// RemoteClose answers the peer's close and releases its sessions. A close that answers the broker's
// own does not count as orderly.
func (e frameHandler) RemoteClose(cl *amqp.Close) {
	k := e.core()
	orderly := cl.Error == nil && !e.e.CloseSent()
	e.markDirty(k)
	e.e.Close(nil)
	e.e.Sessions(func(s *amqp.Session) { s.Owner.(*session).cleanUp(k, e.yielder(), orderly) })
}

// RemoteBegin creates the broker's state for a session that the peer begins. It returns an error if
// there is no memory for the session.
func (e frameHandler) RemoteBegin(s *amqp.Session, begin *amqp.Begin) *amqp.Error {
	if !e.hasBegun {
		e.hasBegun, e.traits = true, clientrule.TraitsOf(e.e.Remote, begin)
	}
	if s.Owner != nil {
		return nil // the broker began this session
	}
	s.Owner = &session{c: e.conn, e: s, unboundLinks: map[*queue.Sender]*inLink{}}
	e.markDirty(e.core())
	return e.chargeLinks()
}

// RemoteEnd releases the links and deliveries of the session.
func (e frameHandler) RemoteEnd(s *amqp.Session, end *amqp.End) {
	k := e.core()
	e.markDirty(k)
	s.Owner.(*session).cleanUp(k, e.yielder(), end.Error == nil)
}

// chargeLinks updates a direct client's memory charge for its sessions and links. If an increase
// does not fit, it charges nothing and returns the refusal. The router's links are charged to their
// users instead.
func (e frameHandler) chargeLinks() *amqp.Error {
	if e.uplink {
		return nil
	}
	k := e.core()
	more := e.e.Kept - e.linkBytes
	if more > 0 {
		if refusal := k.checkMemory(&e.account, int64(more)); refusal != nil {
			return refusal
		}
	}
	e.linkBytes += more
	k.quotas.Charge(&e.account, int64(more))
	return nil
}

// SessionFlow resumes the links that were blocked by the peer's session window.
func (e frameHandler) SessionFlow(s *amqp.Session) {
	k := e.core()
	e.markDirty(k)
	own := s.Owner.(*session)
	for _, l := range own.windowBlocked {
		l.outputBlocked = false
		l.markReady(k)
	}
	own.windowBlocked = own.windowBlocked[:0]
}
