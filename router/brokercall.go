package router

import (
	"cmp"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A brokerCall is a link on which the router asks a broker something for itself. The core owns it, and runs its functions.
type brokerCall struct {
	attached  func(*amqp.Attach)          // the broker has accepted the link; may be nil
	settled   func(amqp.Serial, amqp.Raw) // it has answered a message; nil if the call sends none
	failed    func(*amqp.Error)           // the call has ended by a refusal, a loss or a time-out
	confirmed func()                      // the broker has answered the detach; see awaitDetach

	link  *Link    // nil unless the call is in progress
	near  *session // of the client for which the router asks, or nil
	timer *Timer
}

// brokerRequestTimeout bounds the wait for a broker's answer.
const brokerRequestTimeout = 10 * time.Second

// start sends the attach on the connection to; see attachToBroker. After an error, none of the call's functions runs.
func (c *brokerCall) start(r *core, to *Conn, near *session, a *amqp.Attach) (err *amqp.Error) {
	if to == nil {
		return errNoRoute
	}
	c.near = near
	c.link, err = r.attachToBroker(to, near, a, c)
	if err == nil && c.settled != nil {
		r.withConnLocked(to, func(*lockedConn, *batch) { c.link.direct = &directEnd{control: c} })
	}
	return err
}

// awaitDetach takes over a link that the router has detached, with its session.
func (c *brokerCall) awaitDetach(l *Link) { c.link, l.owner = l, c }

// watch fails the call when its host becomes unreachable.
func (c *brokerCall) watch(host queuelink.Host) { c.link.r.calls[c] = host }

// limit fails the call with err after brokerRequestTimeout.
func (c *brokerCall) limit(err *amqp.Error) {
	c.timer = c.link.r.after(c.link.conn.patience(brokerRequestTimeout), func() { c.fail(err) })
}

func (r *core) failUnreachableCalls() {
	for c, host := range r.calls {
		if !r.catalog.IsOnline(host) {
			c.fail(errLinkLost)
		}
	}
}

// Send sends a message, which waits in the link until the broker has given credit.
func (c *brokerCall) Send(id amqp.Serial, message []byte) {
	b, out := c.link.r.newBatch(), c.link.out
	sent := &delivery{id: id, arrivedAt: b.second}
	st := &sent.single[0]
	st.d, st.out = sent, out
	out.load.Add(1)
	o := b.addTransfer(out.conn)
	o.owned, o.out, o.copy, o.arrivedAt = true, out, st, b.second
	o.parts[0], o.from = message, c.near
	b.finish()
}

// commandSettled passes the outcome of a message to the core. It is called with the link's connection locked.
func (c *brokerCall) commandSettled(r *Router, id amqp.Serial, state amqp.Raw) {
	r.postCall(func(*core) {
		if c.link != nil {
			c.settled(id, state)
		}
	})
}

// Close ends the call, if it is in progress. None of its functions runs afterwards.
func (c *brokerCall) Close() {
	l := c.link
	if l == nil {
		return
	}
	if c.timer != nil {
		c.timer.Stop()
	}
	c.link, c.timer = nil, nil
	delete(l.r.calls, c)
	if c.confirmed == nil {
		l.Detach(true, nil)
	}
	l.owner = nil
	l.r.releaseSession(l.sess)
}

func (c *brokerCall) fail(err *amqp.Error) {
	c.Close()
	c.failed(err)
}

// Attached implements LinkOwner. After a refusal, the detach has the reason.
func (c *brokerCall) Attached(a *amqp.Attach) {
	if c.link.isRefusal(a) {
		return
	}
	if c.settled != nil {
		c.link.putInService()
	}
	if c.attached != nil {
		c.attached(a)
	}
}

// Detached implements LinkOwner.
func (c *brokerCall) Detached(_ bool, err *amqp.Error) {
	if err != nil || c.confirmed == nil {
		c.fail(cmp.Or(err, errLinkLost))
		return
	}
	c.Close()
	c.confirmed()
}

// Lost implements LinkOwner.
func (c *brokerCall) Lost(bool) { c.fail(errLinkLost) }

// attachToBroker attaches a router-owned link on the connection to, in the session that is dedicated to the client's session near.
// It overwrites a.Name with a generated name. The caller must call releaseSession when the link ends.
func (r *core) attachToBroker(to *Conn, near *session, a *amqp.Attach, owner LinkOwner) (*Link, *amqp.Error) {
	a.Name = brokerLinkPrefix + RandomName()
	if x, _ := owner.(*brokerLink); x.isPrivate() {
		a.Name = privateLinkPrefix + RandomName()
	}
	var chosen *session
	link, err := (&Core{r}).attachInSession(to, func(s *lockedConn) (_ *session, err error) {
		if !s.eng.CarriesWhole(a) {
			a.Properties = queuelink.WithoutClient(a.Properties)
		}
		if !s.eng.CarriesWhole(a) {
			a.Properties = queuelink.WithoutFollows(a.Properties)
		}
		if !s.eng.CarriesWhole(a) { // all properties would be dropped, and the others may fit without resumption
			if queuelink.NeedsBinding(a) || queuelink.ResumesAnother(a) {
				return nil, errAttachSize
			}
			a.Properties, a.DesiredCapabilities = queuelink.WithoutSubscriber(queuelink.WithoutBinding(a.Properties)), nil
		}
		if !s.eng.CarriesWhole(a) && queuelink.ParseUser(a.Properties) != "" { // it would escape that user's quotas
			return nil, errAttachSize
		}
		chosen, err = s.brokerSession(near)
		return chosen, err
	}, a, owner)
	if err == nil {
		return link, nil
	}
	if chosen != nil {
		r.releaseSession(chosen)
	}
	if err == errAttachSize {
		return nil, errAttachTooLong
	}
	return nil, errNoRoute
}

// brokerSession returns the session for one more broker link of the client's session near, begins it if necessary, and counts the
// link. Each client session gets its own, so that a client which stops reading a large message blocks no other. Half of the
// channels are left to the peer; beyond that, clients share a session.
func (c *lockedConn) brokerSession(near *session) (*session, error) {
	s := c.brokerSessions[near]
	if s == nil || s.s.Ended() || !s.s.Room() {
		if c.eng.FreeChannels() <= c.eng.Channels()/2 {
			return c.classSession(RoutedSession)
		}
		var err error
		if s, err = c.beginSession(); err != nil {
			return nil, err
		}
		if c.brokerSessions == nil {
			c.brokerSessions = map[*session]*session{}
		}
		c.brokerSessions[near], s.client = s, near
	}
	s.brokerLinks++
	return s, nil
}

// releaseSession undoes brokerSession, and ends a dedicated session after its last link.
func (r *core) releaseSession(sess *session) {
	r.withConnLocked(sess.conn, func(s *lockedConn, _ *batch) {
		if sess.client == nil {
			return
		}
		sess.brokerLinks--
		if sess.brokerLinks > 0 {
			return
		}
		if s.brokerSessions[sess.client] == sess {
			delete(s.brokerSessions, sess.client)
		}
		sess.client = nil
		if !s.dead && !sess.s.Ended() {
			sess.s.End(nil)
		}
	})
}
