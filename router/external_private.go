package router

import (
	"fmt"
	"net/netip"
	"os"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/external"
)

// This file has the last hop of a private link, on the connection to its external broker
// (QUEUE 12.5).

// newHost returns an unused name by which other routers can route clients' links to this autolink's
// queue on this broker connection.
func (s *ExternalShard) newHost() (host queuelink.Host) {
	q := s.q
	node := fmt.Sprintf("%q %q %q", s.conn.ContainerID(), q.address(), q.name())
	for number := 0; host == "" || q.core.external.byHost[host] != nil; number++ {
		host = queuelink.ExternalHost(q.core.opts.ID, s.conn.brokerName(), q.forSenders(), node, s.conn.brokerEndpoint(), number)
	}
	return host
}

// brokerEndpoint describes where a connector has reached its broker, or returns "" for an incoming
// connection. A loopback address, or an address at an edge router's site, may mean another broker
// on another machine, so the result then names this machine.
func (c *Conn) brokerEndpoint() string {
	reached, err := netip.ParseAddrPort(c.opts.Endpoint)
	if err != nil {
		return ""
	}
	var machine string
	if reached.Addr().IsLoopback() || c.r.opts.Mode == Edge {
		machine, _ = os.Hostname()
	}
	return fmt.Sprintf("%q %q %q %v", machine, c.opts.Host, c.opts.Hostname, reached)
}

// privateSession returns the session in which to attach one client's link to an external broker
// (QUEUE 12.8). near is the client's session. A broker may refuse a message by ending its session,
// so senders are kept apart from consumers, unless a transaction may need both beside its
// coordinator.
func (lc *lockedConn) privateSession(near *session, sends, isolated bool) (*session, error) {
	switch mayTransact := lc.r.linkRoutes.hadCoordinator.Load() && !lc.product().RefusesBySession; {
	case mayTransact:
		return lc.routedSession(near)
	case isolated:
		return lc.pairedSession(near, forSuspects)
	case sends:
		return lc.pairedSession(near, forSenders)
	}
	return lc.pairedSession(near, forConsumers)
}

// warnIfOnlyQueue logs, once, that a sender publishes to an address that the broker has only as a
// queue. The autolink may have created that queue itself, and no subscriber gets the messages
// (QUEUE 12.1).
func (s *ExternalShard) warnIfOnlyQueue() {
	if !s.probed.onlyQueue || s.warnedOfQueue {
		return
	}
	s.warnedOfQueue = true
	s.q.core.logf("ROUTER_CORE", Warning, "[C%d] A sender takes %q for a topic, but the broker has a queue there, so no subscriber gets its messages. "+
		"If the address is meant to be a topic, set 'capability: topic' on its autolinks", s.conn.opts.ID, s.q.name())
}

// attachPrivate attaches one client's own link to the external broker's queue. It translates a, the
// attach that routers pass on, into the form that this broker needs.
func (s *ExternalShard) attachPrivate(bl *brokerLink, a *amqp.Attach) (*Link, *amqp.Error) {
	if bl.queue != s.q.name() || a.Role != s.q.opts.Attach.Role { // policy has checked the link only against bl.queue
		return nil, errNoRoute
	}
	onward, refusal := s.conn.product().Translate(s.terms(), a.Source)
	if refusal != nil {
		return nil, refusal
	}
	if s.refusal != nil {
		return nil, external.Outage(s.refusal)
	}
	onward.Name = privateLinkPrefix + RandomName()
	terms := queuelink.ParsePrivateTerms(a.Properties)
	if terms.Publishes {
		s.warnIfOnlyQueue()
	}
	onward.Properties = queuelink.PrivateTerms{Priorities: terms.Priorities}.AddTo(nil)
	session := func(lc *lockedConn) (*session, error) {
		return lc.privateSession(bl.binding.client.sess, s.q.forSenders(), terms.Isolated)
	}
	l, err := (&Core{s.q.core}).attachInSession(s.conn, session, onward, bl)
	switch err {
	case nil:
		s.links++
		bl.lastHop = s
		return l, nil
	case errAttachSize:
		return nil, errAttachTooLong
	case errConnGone:
		return nil, errLinkLost
	}
	return nil, s.noteLimit(&amqp.Error{Description: err.Error()})
}

// readAnswer converts the external broker's reply to the attach of one client's link into the form
// that routers pass on. It also returns an error if the reply does not honour the requested source.
func (s *ExternalShard) readAnswer(bl *brokerLink, a *amqp.Attach) (*amqp.Attach, *amqp.Error) {
	bl.link.noteTerms(a)
	answer := &amqp.Attach{Source: a.Source, Target: a.Target, MaxMessageSize: a.MaxMessageSize}
	var offered []amqp.Symbol
	if s.q.opts.RejectInDoubt {
		offered = append(offered, queuelink.RejectInDoubt)
	}
	if s.q.forSenders() && s.conn.offers(queuelink.DelayedDelivery) {
		offered = append(offered, queuelink.DelayedDelivery)
	}
	if offered != nil {
		answer.OfferedCapabilities = amqp.AppendValue(nil, offered)
	}
	return answer, external.CheckAnswer(bl.binding.requested, a.Source)
}

// offers reports whether the peer's open has offered a capability.
func (c *Conn) offers(capability amqp.Symbol) bool {
	defer c.unlock()
	return c.lock().eng.Remote.OfferedCapabilities.HasSymbol(capability)
}

// endedWithSharedSession reports whether the peer has ended the link's session with an error, and
// other clients have had links there.
func (l *Link) endedWithSharedSession() bool {
	defer l.conn.lock().unlock()
	return l.sess.endError != nil && l.sess.pairing.servesSeveral
}

// readEnd translates err, with which the external broker has refused or ended one client's link,
// into the error that decides whether the router retries or fails the client (QUEUE 12.5). A
// refusal that concerns the queue itself also suspends new links for clients until probeQueue
// succeeds.
func (s *ExternalShard) readEnd(bl *brokerLink, err *amqp.Error) *amqp.Error {
	if bl.up && s.q.forSenders() {
		if bl.link.endedWithSharedSession() {
			err = external.ErrSharedSession
		}
		return external.EndOfSender(err)
	}
	if bl.up || s.closed {
		return external.Outage(err)
	}
	switch s.conn.product().BlameOf(err, !s.q.forSenders(), bl.binding.requested) {
	case external.OfClient:
		return err
	case external.OfLimit:
		return s.noteLimit(err)
	}
	if s.refusal == nil {
		s.refusal = err
		s.q.core.after(refusalPause, s.probeQueue)
	}
	return external.Outage(err)
}
