package ratelimit

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// Proton buffers the messages that lack credit, and lets a commit overtake them, which would commit a part of the transaction. Two rules
// prevent that on a connection that has declared one (SEC 9.3):
//
//   - It is slowed between its transactions. The senders get their usual credit at a declare, as an advance, and the coordinator link gets
//     the credit for the next declare when their messages are paid for.
//   - A peer with buffered messages has used exactly the credit that it knows of. So a commit fails if a sender's delivery-count is at one
//     of its ceilings. Those are far apart and random, which makes a coincidence rare, and a repetition succeed.
type transactions struct {
	hasDeclares          bool
	declares, discharges int
	open                 map[*amqp.Link]int    // by coordinator link
	commands             map[*amqp.Link][]byte // the start of one in several frames
	coordinator          *sender               // the latest that had to wait, or nil

	start      ticket               // the user's usage before the first coordinator link
	ticket     ticket               // of the connection's messages and attaches
	sent, paid int                  // the connection's messages and late advances, and how many of them are known to be paid for
	used       map[*sender]struct{} // the senders that have been attached or have sent since their latest advance
	stopped    map[*sender]struct{} // those that may be at a ceiling
}

// transactedSender is the part of a sender for transactions.
type transactedSender struct {
	stops      []stop // those that it has passed are removed with the next
	exhausted  bool   // its latest message has reached a ceiling
	sentBefore int    // transactions.sent, as of its ticket

	hasSent, wasAdvanced bool
	wasDelayed           bool // its attach or first credit had to wait
}

// A stop is a ceiling that has been raised. The peer may not know that when it commits a transaction that was declared before.
type stop struct {
	at       amqp.Serial
	declares int
}

// A connection may be this far ahead of its limits when it attaches a sender that does not have to wait.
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

// isOpen reports whether a transaction has been declared and not discharged. x may be nil.
func (x *transactions) isOpen() bool { return x != nil && len(x.open) > 0 }

// noteUse records that a sender is new or has sent a frame. x may be nil.
func (x *transactions) noteUse(s *sender) {
	if x != nil {
		put(&x.used, s, struct{}{})
		x.ticket.include(s.ticket)
		if s.sentBefore = x.sent; s.isAtCeiling(-1) {
			put(&x.stopped, s, struct{}{})
		}
	}
}

// noteMessage records the first frame of a message. x may be nil.
func (x *transactions) noteMessage(s *sender) {
	if x != nil {
		x.sent++
	}
	s.hasSent, s.exhausted = true, s.isAtCeiling(-1)
}

// isAtCeiling reports whether the peer may have used all the credit that it knows of, after that many transactions have ended.
func (s *sender) isAtCeiling(discharges int) bool {
	count := s.link.Received()
	return s.credit() <= 0 || slices.ContainsFunc(s.stops, func(p stop) bool { return p.at == count && p.declares > discharges })
}

// allow gives a sender at least that much credit. On a connection that has declared, that is at least its usual credit, unless it is new and the
// connection too far ahead.
func (m *Limiter) allow(s *sender, credit int32) {
	if !m.txns.hasDeclared() {
		s.allow(credit)
		return
	}
	if x := m.txns; !s.wasAdvanced && x.sent-x.paid < advanceOfMessages {
		s.wasAdvanced, x.sent = true, x.sent+usualCredit // the turns of many new senders may come before any of their messages
	}
	// The messages that an exhausted sender may have buffered must stop at a ceiling, not at the end of the owner's credit.
	granted := int32(min(s.link.CreditOut(), usualCredit))
	hasBuffer := s.wasAdvanced && s.exhausted && credit <= usualCredit && granted >= usualCredit/2
	switch usual := max(credit, usualCredit); {
	case hasBuffer:
		credit = usual - 1 - rand.Int32N(ceilingSpread)
	case s.wasAdvanced && usual > s.credit():
		credit = usual + 1 + rand.Int32N(ceilingSpread)
	}
	before, limit := s.ceiling, s.link.Limit()
	mayStop := s.wasDelayed // a new link has no credit without a limit either
	if s.hasSent || s.credit() > 0 {
		mayStop = !limit.Before(before)
	}
	if s.allow(credit); s.ceiling == before {
		return
	}
	s.stops = slices.DeleteFunc(s.stops, func(p stop) bool { return p.at.Before(s.link.Received()) })
	if s.window = credit; mayStop {
		s.stops = append(s.stops, stop{before, m.txns.declares})
	}
	if hasBuffer && before.Before(limit) && limit.Before(s.ceiling) {
		s.stops = append(s.stops, stop{limit, m.txns.declares + 1})
	}
}

// advance gives a sender its usual credit, unless it is in debt and its connection too far ahead. It reports whether it has done so.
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

// joinCommand returns the frames so far of a command on the coordinator link l. more says that this one is not the last.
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
	x := m.txns
	request := queuelink.RequestIn(payload)
	c := m.senders[l]
	follows := c != nil && c.declared
	if c != nil {
		c.declared = request != nil && request.Declare
	}
	switch {
	case request == nil:
	case request.Declare:
		x.hasDeclares = true
		if c != nil {
			if !follows && c.credit() >= 0 { // for the discharge; a series of declares must wait
				c.allow(1)
			}
			m.advanceAll()
			m.WriteLater(l.Session)
			l.Session.Conn.Prepare() // the credit precedes the answer
		}
		x.declares++
		put(&x.open, l, x.open[l]+1)
	default:
		if !request.Fail {
			m.checkCommit(request.ID)
		}
		x.endTransactions(l, 1)
	}
}

// endTransactions counts up to n open transactions of a coordinator link as discharged.
func (x *transactions) endTransactions(l *amqp.Link, n int) {
	n = min(n, x.open[l])
	if x.discharges += n; n == x.open[l] {
		delete(x.open, l)
	} else {
		x.open[l] -= n
	}
}

// maxRefusals bounds the cost of a declare, because the next one visits the senders that get no advance again.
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

// checkCommit fails a transaction whose commit may have overtaken messages. Any sender counts: nothing tells which transaction the messages
// in a peer's buffer belong to.
func (m *Limiter) checkCommit(id string) {
	for s := range m.txns.stopped {
		if !hasEnded(s.link) && s.isAtCeiling(m.txns.discharges) {
			m.host.FailTransaction(id, queuelink.Overtaken(fmt.Sprint("a sender had no credit because of the user's ", s.slowed.by)))
			return
		}
		delete(m.txns.stopped, s)
	}
}
