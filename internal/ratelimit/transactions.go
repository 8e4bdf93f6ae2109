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
	mayJoin     int                  // how many more new senders get their usual credit at once
	declaredAt  [2]ticket            // ticket at the two latest declares that gave credit, the older first
}

// transactedAdvance is how many senders a transaction may attach without waiting for the limits. Its commit would overtake one that waits.
const transactedAdvance = 16

// join gives its usual credit to a sender that has been attached after a declare. x may be nil.
func (x *transactedSession) join(s *sender) {
	if x != nil && x.mayJoin > 0 && !s.coordinator {
		x.mayJoin--
		s.allow(usualCredit)
	}
}

func (m *Limiter) addCoordinator(c *sender) {
	session := c.link.Session
	if m.transacted[session] != nil {
		return
	}
	x := &transactedSession{coordinator: c, ticket: c.ticket, declaredAt: [2]ticket{c.ticket, c.ticket}}
	session.Links(func(l *amqp.Link) {
		if s := m.senders[l]; s != nil {
			put(&x.senders, s, struct{}{})
		}
	})
	put(&m.transacted, session, x)
}

// noteCommand handles a frame on a coordinator link. more says that it is not the last of its command.
func (m *Limiter) noteCommand(c *sender, payload []byte, more bool) {
	x := m.transacted[c.link.Session]
	if !c.arriving {
		request, err := queuelink.ParseRequest(payload)
		follows := c.declared
		if c.declared = err == nil && request.Declare; c.declared {
			m.WriteLater(c.link.Session)
			if !follows { // for the discharge; a series of declares must wait
				c.allow(1)
			}
			m.advanceCredit(x)
			c.link.Session.Conn.Prepare() // the credit precedes the answer
		}
	}
	x.coordinator, c.arriving, c.ticket = c, more, x.ticket
	m.requestCredit(c)
}

// advanceCredit gives the senders their usual credit for a transaction, unless the session is further ahead than one coordinator link
// can get with its credit.
func (m *Limiter) advanceCredit(x *transactedSession) {
	if d, _ := m.account.delay(x.declaredAt[0]); d > 0 {
		return
	}
	for s := range x.senders {
		s.allow(usualCredit)
	}
	x.senders, x.mayJoin, x.declaredAt = nil, transactedAdvance, [2]ticket{x.declaredAt[1], x.ticket}
}
