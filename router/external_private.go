package router

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/external"
)

// This file has the last hop of a private link, on the connection to its external broker (QUEUE 12.5).

// newHost returns an unused host for the shard.
func (s *ExternalShard) newHost() (host queuelink.Host) {
	q := s.q
	node := fmt.Sprintf("%q %q %q", s.conn.ContainerID(), q.address(), q.name())
	for number := 0; host == "" || q.r.external.byHost[host] != nil; number++ {
		host = queuelink.ExternalHost(q.r.opts.ID, s.conn.brokerName(), q.forSenders(), node, number)
	}
	return host
}

// attachPrivate attaches a private link for the attach a of a broker link.
func (s *ExternalShard) attachPrivate(x *brokerLink, a *amqp.Attach) (*Link, *amqp.Error) {
	if x.queue != s.q.name() || a.Role != s.q.opts.Attach.Role { // policy has checked only that name
		return nil, errNoRoute
	}
	onward, refusal := s.conn.product().Translate(s.q.opts.Attach, a.Source)
	if refusal != nil {
		return nil, refusal
	}
	if s.refusal != nil {
		return nil, external.Outage(s.refusal)
	}
	onward.Name = privateLinkPrefix + RandomName()
	session := func(c *lockedConn) (*session, error) { return c.routedSession(x.binding.client.sess) }
	l, err := (&Core{s.q.r}).attachInSession(s.conn, session, onward, x)
	switch err {
	case nil:
		s.links++
		x.lastHop = s
		return l, nil
	case errAttachSize:
		return nil, errAttachTooLong
	case errConnGone:
		return nil, errLinkLost
	}
	return nil, s.noteLimit(&amqp.Error{Description: err.Error()})
}

// readAnswer returns the broker's answer to a private link in the form for other routers.
func (s *ExternalShard) readAnswer(x *brokerLink, a *amqp.Attach) (*amqp.Attach, *amqp.Error) {
	x.link.noteTerms(a)
	answer := &amqp.Attach{Source: a.Source, Target: a.Target, MaxMessageSize: a.MaxMessageSize}
	if s.q.opts.RejectInDoubt {
		answer.OfferedCapabilities = amqp.AppendSymbol(nil, queuelink.RejectInDoubt)
	}
	return answer, external.CheckAnswer(x.binding.requested, a.Source)
}

// readEnd returns the error for the binding of a private link that the broker has refused or ended (QUEUE 12.5).
func (s *ExternalShard) readEnd(x *brokerLink, err *amqp.Error) *amqp.Error {
	if x.up || s.closed {
		return external.Outage(err)
	}
	switch s.conn.product().BlameOf(err, !s.q.forSenders(), x.binding.requested) {
	case external.OfClient:
		return err
	case external.OfLimit:
		return s.noteLimit(err)
	}
	if s.refusal == nil {
		s.refusal = err
		s.q.r.after(refusalPause, s.probeQueue)
	}
	return external.Outage(err)
}
