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
	senders     map[*sender]struct{} // those that are new, or have sent in a transaction, since they last got their usual credit
	ticket      ticket               // of the latest of those messages
}

func (m *Limiter) addCoordinator(c *sender) {
	session := c.link.Session
	if m.transacted[session] != nil {
		return
	}
	x := &transactedSession{coordinator: c, senders: map[*sender]struct{}{}, ticket: c.ticket}
	session.Links(func(l *amqp.Link) {
		if s := m.senders[l]; s != nil {
			x.senders[s] = struct{}{}
		}
	})
	put(&m.transacted, session, x)
}

// noteCommand handles a frame on a coordinator link.
func (m *Limiter) noteCommand(c *sender, payload []byte) {
	x := m.transacted[c.link.Session]
	x.coordinator = c
	if request, err := queuelink.ParseRequest(payload); err != nil || !request.Declare {
		c.ticket = x.ticket
		m.requestCredit(c)
		return
	}
	m.WriteLater(c.link.Session)
	c.allow(1) // for the discharge
	for s := range x.senders {
		if d, _ := m.account.delay(s.ticket); d == 0 {
			s.allow(usualCredit)
			delete(x.senders, s)
		}
	}
	c.link.Session.Conn.Prepare() // the credit precedes the answer
}
