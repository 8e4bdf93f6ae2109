package ratelimit

import (
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A transactedSession is slowed between its transactions instead of within them. Proton buffers the messages that lack credit, and lets
// the commit overtake them, which would commit a part of the transaction. So the senders get their usual credit at each declare, and the
// coordinator link gets the credit for the next one when their messages are paid for.
type transactedSession struct {
	coordinator *sender              // of the latest command
	senders     map[*sender]struct{} // those that have been attached or have sent since the latest declare
	ticket      ticket               // of their messages and attaches
}

func (m *Limiter) addCoordinator(c *sender) {
	session := c.link.Session
	if m.transacted[session] != nil {
		return
	}
	x := &transactedSession{coordinator: c, ticket: c.ticket}
	session.Links(func(l *amqp.Link) {
		if s := m.senders[l]; s != nil {
			put(&x.senders, s, struct{}{})
		}
	})
	put(&m.transacted, session, x)
}

// noteCommand handles a frame on a coordinator link.
func (m *Limiter) noteCommand(c *sender, payload []byte) {
	x := m.transacted[c.link.Session]
	x.coordinator = c
	request, err := queuelink.ParseRequest(payload)
	follows := c.declared
	if c.declared = err == nil && request.Declare && c.credit() >= 0; c.declared {
		m.WriteLater(c.link.Session)
		for s := range x.senders {
			s.allow(usualCredit)
		}
		x.senders = nil
		if !follows { // for the discharge; a series of declares must wait
			c.allow(1)
		}
		c.link.Session.Conn.Prepare() // the credit precedes the answer
	}
	c.ticket = x.ticket
	m.requestCredit(c)
}
