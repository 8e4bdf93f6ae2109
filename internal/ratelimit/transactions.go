package ratelimit

import (
	"math/rand/v2"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// transactions is the state for slowing a connection between its transactions, and not within them,
// because a transaction needs its credit before it starts (package commitgate). At a declare, the
// senders get an advance: usualCredit, before it is paid for. The coordinator link gets the credit
// for the next declare when the senders' messages are paid for. Ceilings are far apart and random,
// so that a transaction seldom ends exactly at a ceiling (SEC 9.3).
type transactions struct {
	hasDeclares bool
	commands    map[*amqp.Link][]byte // the frames so far of each coordinator link's incomplete command
	coordinator *sender               // the coordinator link that most recently had to wait, or nil

	start  ticket // the user's usage before the first coordinator link
	ticket ticket // covers all messages and attaches of the connection so far
	// sent counts the connection's messages, plus the advances that Limiter.allow gave to new
	// senders. paid is how many of these are known to be paid for.
	sent, paid int
	used       map[*sender]struct{} // the senders that have been attached or have sent since their latest advance
}

// transactedSender is the part of a sender for transactions.
type transactedSender struct {
	sentBefore int // the value of transactions.sent when the sender got its ticket

	wasAdvanced bool
}

// A connection with transactions may run ahead of its limits by this many attaches and messages
// before a new sender has to wait.
const (
	advanceOfAttaches = 16
	advanceOfMessages = 4000
)

// ceilingSpread is the range of the random part of a ceiling.
const ceilingSpread = 25

func (m *Limiter) startTransactions() {
	start := m.account.chargeSent(0, 0)
	m.txns = &transactions{start: start, ticket: start}
	for _, s := range m.senders {
		m.txns.noteUse(s)
	}
}

// hasDeclared reports whether the rules for transactions apply. x may be nil.
func (x *transactions) hasDeclared() bool { return x != nil && x.hasDeclares }

// noteUse records that a sender is new or has sent a frame. x may be nil.
func (x *transactions) noteUse(s *sender) {
	if x != nil {
		put(&x.used, s, struct{}{})
		x.ticket.include(s.ticket)
		s.sentBefore = x.sent
	}
}

// noteMessage records the first frame of a message. x may be nil.
func (x *transactions) noteMessage() {
	if x != nil {
		x.sent++
	}
}

// allow raises a sender's ceiling to permit at least credit messages. Once the connection has
// declared a transaction, the sender gets at least usualCredit, unless it has had no advance yet
// and advanceOfMessages messages are unpaid.
func (m *Limiter) allow(s *sender, credit int32) {
	if !m.txns.hasDeclared() {
		s.allow(credit)
		return
	}
	if x := m.txns; !s.wasAdvanced && x.sent-x.paid < advanceOfMessages {
		s.wasAdvanced, x.sent = true, x.sent+usualCredit // count the advance now: many new senders may get credit before any message arrives
	}
	if usual := max(credit, usualCredit); s.wasAdvanced && usual > s.credit() {
		credit = usual + 1 + rand.Int32N(ceilingSpread)
	}
	if credit > s.credit() {
		s.window = credit
		s.allow(credit)
	}
}

// advance gives a sender its usual credit, unless it is in debt and its connection too far ahead.
// It reports whether it has done so.
func (m *Limiter) advance(s *sender) bool {
	x, allowed := m.txns, advanceOfMessages
	if s.wasAdvanced {
		allowed = 2 * usualCredit
	}
	inBounds := x.sent-x.paid < allowed && m.account.isPaid(x.start)
	if m.awaitsAdmission(s) || (!inBounds && !m.account.isPaid(s.ticket)) {
		return false
	}
	s.wasAdvanced = true
	m.allow(s, 0)
	return true
}

// joinCommand returns the frames so far of a command on the coordinator link l. more says that this
// one is not the last.
func (x *transactions) joinCommand(l *amqp.Link, frame []byte, more bool) []byte {
	whole := x.commands[l]
	if whole == nil && !more {
		return frame
	}
	whole = append(whole, frame[:min(len(frame), queuelink.MaxRoutedRequest-len(whole))]...)
	if more {
		put(&x.commands, l, whole)
	} else {
		delete(x.commands, l)
	}
	return whole
}

// noteCommand handles a command on the coordinator link l.
func (m *Limiter) noteCommand(l *amqp.Link, payload []byte) {
	request, c := queuelink.RequestIn(payload), m.senders[l]
	declares := request != nil && request.Declare
	m.txns.hasDeclares = m.txns.hasDeclares || declares
	if c == nil {
		return
	}
	if declares && !c.declared && c.credit() >= 0 { // allow the discharge; consecutive declares must wait
		c.allow(1)
	}
	c.declared = declares
	if declares {
		m.advanceAll()
		m.WriteLater(l.Session)
		l.Session.Conn.Prepare() // the senders' credit must precede the answer to the declare
	}
}

// maxRefusals is how many senders advanceAll refuses before it stops. It bounds the cost of a
// declare, because every declare visits the refused senders again.
const maxRefusals = 32

func (m *Limiter) advanceAll() {
	refusals := 0
	for s := range m.txns.used {
		if m.advance(s) || m.awaitsAdmission(s) {
			delete(m.txns.used, s)
		} else if refusals++; refusals == maxRefusals {
			return
		}
	}
}
