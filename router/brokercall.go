package router

import (
	"cmp"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A brokerCall is a link on which the router makes a request of its own to a broker. The core owns
// it, and runs its callbacks.
type brokerCall struct {
	attached  func(*amqp.Attach)          // the broker has accepted the link; may be nil
	settled   func(amqp.Serial, amqp.Raw) // the broker has settled a message; nil if the call sends none
	failed    func(*amqp.Error)           // the call has ended by a refusal, a loss or a time-out
	confirmed func()                      // the broker has answered the detach; see awaitDetach

	link  *Link    // the link to the broker; nil unless the call is in progress
	near  *session // the session of the client on whose behalf the router asks, or nil
	timer *Timer
}

// brokerRequestTimeout bounds the wait for a broker's answer.
const brokerRequestTimeout = 10 * time.Second

// start sends the attach on the connection to; see attachToBroker. After an error, none of the
// callbacks runs.
func (call *brokerCall) start(co *core, to *Conn, near *session, a *amqp.Attach) (err *amqp.Error) {
	if to == nil {
		return errNoRoute
	}
	call.near = near
	call.link, err = co.attachToBroker(to, near, a, call)
	if err == nil && call.settled != nil {
		co.withConnLocked(to, func(*lockedConn, *batch) { call.link.queueEnd = &queueEnd{control: call} })
	}
	return err
}

// awaitDetach waits for the broker's reply on a link that the router has detached. The call becomes
// the link's owner, and releases its session.
func (call *brokerCall) awaitDetach(l *Link) { call.link, l.owner = l, call }

// watch makes the call fail when the queue host becomes unreachable.
func (call *brokerCall) watch(host queuelink.Host) { call.link.core.calls[call] = host }

// limit fails the call with err after brokerRequestTimeout.
func (call *brokerCall) limit(err *amqp.Error) {
	call.timer = call.link.core.after(call.link.conn.withRoundTrips(brokerRequestTimeout), func() { call.fail(err) })
}

func (co *core) failUnreachableCalls() {
	for call, host := range co.calls {
		if !co.catalog.IsOnline(host) {
			call.fail(errLinkLost)
		}
	}
}

// Send sends a message, which waits in the link until the broker has given credit.
func (call *brokerCall) Send(id amqp.Serial, message []byte) {
	b, out := call.link.core.newBatch(), call.link.out
	sent := &delivery{id: id, arrivedAt: b.second}
	dc := &sent.single[0]
	dc.d = sent
	dc.out = out
	out.load.Add(1)
	o := b.addTransfer(out.conn)
	o.owned = true
	o.out = out
	o.copy = dc
	o.arrivedAt = b.second
	o.parts[0], o.from = message, call.near
	b.finish()
}

// commandSettled passes the outcome of a message to the core. It is called with the link's
// connection locked.
func (call *brokerCall) commandSettled(r *Router, id amqp.Serial, state amqp.Raw) {
	r.postCall(func(*core) {
		if call.link != nil {
			call.settled(id, state)
		}
	})
}

// Close ends the call, if it is in progress. None of its callbacks runs afterwards.
func (call *brokerCall) Close() {
	l := call.link
	if l == nil {
		return
	}
	if call.timer != nil {
		call.timer.Stop()
	}
	call.link = nil
	call.timer = nil
	delete(l.core.calls, call)
	if call.confirmed == nil {
		l.Detach(true, nil)
	}
	l.owner = nil
	l.core.releaseSession(l.sess)
}

func (call *brokerCall) fail(err *amqp.Error) {
	call.Close()
	call.failed(err)
}

// Attached implements LinkOwner. It ignores a refusal, because the detach that follows carries the
// reason.
func (call *brokerCall) Attached(a *amqp.Attach) {
	if call.link.isRefusal(a) {
		return
	}
	if call.settled != nil {
		call.link.putInService()
	}
	if call.attached != nil {
		call.attached(a)
	}
}

// Detached implements LinkOwner.
func (call *brokerCall) Detached(_ bool, err *amqp.Error) {
	if err != nil || call.confirmed == nil {
		call.fail(cmp.Or(err, errLinkLost))
		return
	}
	call.Close()
	call.confirmed()
}

// Lost implements LinkOwner.
func (call *brokerCall) Lost(bool) { call.fail(errLinkLost) }

// attachToBroker attaches a router-owned link on the connection to, in the session that is
// dedicated to the client's session near. It overwrites a.Name with a generated name. The caller
// must call releaseSession when the link ends.
func (co *core) attachToBroker(to *Conn, near *session, a *amqp.Attach, owner LinkOwner) (*Link, *amqp.Error) {
	a.Name = brokerLinkPrefix + RandomName()
	if bl, _ := owner.(*brokerLink); bl.isPrivate() {
		a.Name = privateLinkPrefix + RandomName()
	}
	if to.remote.Load().dispatch {
		markUnanswered(a)
	}
	var chosen *session
	link, err := (&Core{co}).attachInSession(to, func(lc *lockedConn) (_ *session, err error) {
		if !lc.eng.CarriesWhole(a) {
			a.Properties = queuelink.WithoutClient(a.Properties)
		}
		if !lc.eng.CarriesWhole(a) {
			a.Properties = queuelink.WithoutFollows(a.Properties)
		}
		if !lc.eng.CarriesWhole(a) { // drop resumption, or the oversized attach would lose all its properties
			if queuelink.NeedsBinding(a) || queuelink.ResumesAnother(a) {
				return nil, errAttachSize
			}
			a.Properties = queuelink.WithoutSubscriber(queuelink.WithoutBinding(a.Properties))
			a.DesiredCapabilities = nil
		}
		if !lc.eng.CarriesWhole(a) && queuelink.ParseUser(a.Properties) != "" { // without its properties, the link would escape the user's quotas
			return nil, errAttachSize
		}
		chosen, err = lc.brokerSession(near)
		return chosen, err
	}, a, owner)
	if err == nil {
		return link, nil
	}
	if chosen != nil {
		co.releaseSession(chosen)
	}
	if err == errAttachSize {
		return nil, errAttachTooLong
	}
	return nil, errNoRoute
}

// brokerSession returns the session for one more broker link of the client's session near, begins
// it if necessary, and counts the link. Each client session gets its own, so that a client which
// stops reading a large message blocks no other. Half of the channels are left to the peer; beyond
// that, clients share a session.
func (lc *lockedConn) brokerSession(near *session) (*session, error) {
	s := lc.brokerSessions[near]
	if s == nil || s.s.Ended() || !s.s.Room() {
		if lc.eng.FreeChannels() <= lc.eng.Channels()/2 {
			return lc.classSession(RoutedSession)
		}
		var err error
		if s, err = lc.beginSession(); err != nil {
			return nil, err
		}
		if lc.brokerSessions == nil {
			lc.brokerSessions = map[*session]*session{}
		}
		lc.brokerSessions[near], s.client = s, near
	}
	s.brokerLinks++
	return s, nil
}

// releaseSession undoes brokerSession, and ends a dedicated session after its last link.
func (co *core) releaseSession(sess *session) {
	co.withConnLocked(sess.conn, func(lc *lockedConn, _ *batch) {
		if sess.client == nil {
			return
		}
		sess.brokerLinks--
		if sess.brokerLinks > 0 {
			return
		}
		if lc.brokerSessions[sess.client] == sess {
			delete(lc.brokerSessions, sess.client)
		}
		sess.client = nil
		if !lc.dead && !sess.s.Ended() {
			sess.s.End(nil)
		}
	})
}
