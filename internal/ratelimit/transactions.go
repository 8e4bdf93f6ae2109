package ratelimit

import (
	"fmt"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// A connection with a coordinator link is slowed between its transactions instead of within them (SEC 9.3). Proton buffers the messages that
// lack credit, and lets the commit overtake them, which would commit a part of the transaction. So the senders get their usual credit in
// advance, and the coordinator link gets the credit for the next declare when their messages are paid for. The advance is bounded. A
// commit fails if it may have overtaken a sender that had to wait.
type transactions struct {
	declares, discharges int
	coordinator          *sender // the latest that had to wait, or nil

	start      ticket               // the user's usage before the first coordinator link
	ticket     ticket               // of the connection's messages and attaches
	sent, paid int                  // the messages that have used an advance, and how many of them are known to be paid for
	used       map[*sender]struct{} // the senders that have been attached or have sent since their latest advance
	held       map[*amqp.Link]hold
}

// A hold is the wait of a sender for its advance, or for the answer to its attach.
type hold struct {
	by       Kind
	ceiling  amqp.Serial // a message beyond it shows that the peer has seen the end of the wait
	declares int         // the transactions that were declared before that end
}

// transactedAdvance is by how many new senders a connection with transactions may be ahead of its limits.
const transactedAdvance = 16

func (m *Limiter) startTransactions() {
	start := m.account.chargeSent(0, 0)
	m.txns = &transactions{start: start, ticket: start}
	for _, s := range m.senders {
		m.txns.noteUse(s)
	}
}

// noteUse records that a sender is new or has sent a frame. x may be nil.
func (x *transactions) noteUse(s *sender) {
	if x != nil {
		put(&x.used, s, struct{}{})
		x.ticket.include(s.ticket)
		s.sentBefore = x.sent
	}
}

// join gives its advance to a sender that has been attached during a transaction.
func (m *Limiter) join(s *sender) {
	if x := m.txns; x != nil && x.declares > x.discharges && !s.coordinator {
		m.advance(s, m.mayAdvance(transactedAdvance))
	}
}

// mayAdvance reports whether the unpaid messages are fewer than two advances for each sender, and spare more.
func (m *Limiter) mayAdvance(spare int) bool {
	d, _ := m.account.delay(m.txns.start)
	return d == 0 && m.txns.sent-m.txns.paid < (2*m.shares+spare)*usualCredit
}

// advance gives a sender its usual credit: at once if now is set, and otherwise when its ticket is paid for. It reports whether the sender
// has to wait.
func (m *Limiter) advance(s *sender, now bool) (waits bool) {
	if !now {
		if d, by := m.account.delay(s.ticket); d > 0 {
			if s.credit() < usualCredit/2 && !s.awaitsAdvance {
				s.awaitsAdvance = true
				put(&m.txns.held, s.link, hold{by: by})
			}
			return true
		}
	}
	m.endWaitForAdvance(s)
	s.advancedTo = s.link.Received() + usualCredit
	s.allow(usualCredit)
	return false
}

func (m *Limiter) endWaitForAdvance(s *sender) {
	if s.awaitsAdvance {
		s.awaitsAdvance = false
		x := m.txns
		x.held[s.link] = hold{by: x.held[s.link].by, ceiling: s.ceiling, declares: x.declares}
	}
}

// holdAttach records that an attach waits, or has waited until now. x may be nil.
func (x *transactions) holdAttach(s *sender) {
	if x == nil || s == nil || s.coordinator {
		return
	}
	h, known := x.held[s.link]
	if !known {
		h = hold{by: Attaches, ceiling: s.link.Received()}
	}
	h.declares = x.declares
	put(&x.held, s.link, h)
}

// noteCommand handles the last frame of a command on the coordinator link l.
func (m *Limiter) noteCommand(l *amqp.Link, payload []byte) {
	x := m.txns
	request, err := queuelink.ParseRequest(payload)
	if c := m.senders[l]; c != nil {
		follows := c.declared
		if c.declared = err == nil && request.Declare; c.declared {
			if !follows { // for the discharge; a series of declares must wait
				c.allow(1)
			}
			m.advanceAll()
			m.WriteLater(l.Session)
			l.Session.Conn.Prepare() // the credit precedes the answer
		}
	}
	switch {
	case err != nil:
	case request.Declare:
		x.declares++
	default:
		if by, overtakes := m.overtakesSender(); overtakes && !request.Fail {
			m.host.FailTransaction(request.ID, fmt.Sprintf("a sender had to wait for the user's %v, so the commit may have overtaken its "+
				"messages: repeat the transaction, and attach its senders before it starts", by))
		}
		x.discharges = min(x.discharges+1, x.declares)
	}
}

func (m *Limiter) advanceAll() {
	now := m.mayAdvance(0)
	for s := range m.txns.used {
		if !m.advance(s, now) {
			delete(m.txns.used, s)
		} else if s.waiting == nil {
			m.requestCredit(s)
		}
	}
}

// overtakesSender reports whether the peer may have buffered messages of its oldest transaction because of a limit, and which. It forgets
// the holds that are over.
func (m *Limiter) overtakesSender() (by Kind, overtakes bool) {
	x := m.txns
	for l, h := range x.held {
		s := m.senders[l]
		waits := m.attaches.byLink[l] != nil || (s != nil && s.awaitsAdvance)
		if !hasEnded(l) && (waits || (x.discharges < h.declares && !h.ceiling.Before(l.Received()))) {
			return h.by, true
		}
		delete(x.held, l)
	}
	return 0, false
}
