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
	ticket ticket // the user's usage totals that include all messages and attaches of the connection so far
	// sent counts the connection's messages, plus the credit that Limiter.allow gave up front to
	// new senders. paid is how many of these the user's rates are known to cover.
	sent, paid int
	used       map[*sender]struct{} // the senders that have attached or sent since they last got credit for a transaction
}

// transactedSender is the part of a sender's rate-limiting state that lets it get a transaction's
// credit up front, before the user's rates cover it.
type transactedSender struct {
	sentBefore int // the connection's message count (transactions.sent) when the sender was last charged

	wasAdvanced bool
}

// A connection with transactions may run ahead of its limits by this many attaches and messages
// before a new sender has to wait.
const (
	advanceOfAttaches = 16
	advanceOfMessages = 4000
)

// ceilingSpread is the range of the random amount added to a sender's credit, so that a transaction
// seldom ends exactly at the credit limit.
const ceilingSpread = 25

func (m *Limiter) startTransactions() {
	start := m.account.chargeSent(0, 0)
	m.txns = &transactions{start: start, ticket: start}
	for _, s := range m.senders {
		m.txns.noteUse(s)
	}
}

// hasDeclared reports whether the connection has declared a transaction, and is thus slowed between
// transactions. x may be nil.
func (x *transactions) hasDeclared() bool { return x != nil && x.hasDeclares }

// noteUse records that a sender is new or has sent a frame, so that the next declare renews its
// credit. x may be nil.
func (x *transactions) noteUse(s *sender) {
	if x != nil {
		put(&x.used, s, struct{}{})
		x.ticket.include(s.ticket)
		s.sentBefore = x.sent
	}
}

// noteMessage counts one more message of the connection, at its first frame. x may be nil.
func (x *transactions) noteMessage() {
	if x != nil {
		x.sent++
	}
}

// allow raises the cap on a sender's credit to permit at least credit messages. Once the connection
// has declared a transaction, the sender gets at least usualCredit, so that it need not wait within
// a transaction. A sender does not get this extra credit for the first time while the connection is
// advanceOfMessages or more messages ahead of its rate limit.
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

// advance gives a sender usualCredit before a transaction starts. It does not if the sender's
// attach still waits, or if the rate limit does not cover its earlier messages yet and its
// connection is too far ahead of that limit. It reports whether it has given the credit.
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

// noteCommand inspects a command on the coordinator link l. At a declare, it gives the senders
// their credit for the transaction, and l the credit for the discharge.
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

// maxRefusals is how many senders may be refused their credit for a new transaction before
// advanceAll stops. It bounds the cost of a declare, because every declare visits the refused
// senders again.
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
