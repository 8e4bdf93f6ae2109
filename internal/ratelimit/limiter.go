package ratelimit

import (
	"container/list"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/intercept"
)

// A Limiter applies the limits of an account to one connection. It puts a ceiling on the credit
// that the connection's owner grants, so to the owner a limited sender is only a slow one. It never
// stops the reader, because acknowledgements, renewals and the end of the connection would wait
// too. The connection's lock guards it.
type Limiter struct {
	intercept.Next
	account *Account
	host    intercept.Host
	classOf func(*amqp.Attach) Class
	lifted  atomic.Bool

	// Only the connection's reader goroutine changes the fields of this group.
	senders map[*amqp.Link]*sender
	classes map[*amqp.Link]Class // the class of each link that is not Ordinary
	sweepAt int
	txns    *transactions // the state for limiting transactions; nil until the peer attaches a coordinator link

	waiting  list.List            // the senders that wait for credit, in the order in which their usage was charged
	depleted map[*sender]struct{} // recently used senders, whose credit topUp refills as the user's allowance recovers
	attaches attachQueue

	// After Lift, backlogs tracks the links with waiting messages.
	backlogs map[*amqp.Link]*linkBacklog

	timer      *time.Timer
	wakeAt     time.Time // when timer fires; zero if it is not running
	toppedUpAt time.Time
	slowed     slowdown
}

// A Class says whether a link on which the peer sends is rate-limited normally, is exempt, or leads
// to a transaction coordinator.
type Class uint8

// The classes.
const (
	Ordinary Class = iota
	Exempt         // the link is not limited, because it carries commands that reach no consumer
	// Coordinator is a link to a transaction coordinator. Its commands are not charged, but a new
	// transaction waits until the user's rates cover the previous transaction's messages.
	Coordinator
)

// NewLimiter starts to limit c. Only the reader may call it, before the first attach.
func NewLimiter(c *amqp.Conn, a *Account, host intercept.Host, classOf func(*amqp.Attach) Class) *Limiter {
	m := &Limiter{account: a, host: host, classOf: classOf}
	m.Handler = c.Intercept(m)
	c.HoldsCredit = func() bool { // credit that precedes the peer's attach would escape the limits
		_, limited := m.rates()
		return limited
	}
	return m
}

// put sets a key in a map, and allocates the map if it is nil. A connection without limits thus
// needs no maps.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}

// rates returns the limits on sending, and whether the connection's links need caps on their
// credit.
func (m *Limiter) rates() (r sendingRates, limited bool) {
	r = m.account.sendingRates()
	return r, (r != sendingRates{} || (m.txns != nil && m.account.limitsAttaches())) && !m.lifted.Load()
}

// hasCeiling reports whether a rate limit caps the credit of a link. m may be nil.
func (m *Limiter) hasCeiling(l *amqp.Link) bool { return m != nil && m.senders[l] != nil }

// RemoteAttach implements amqp.Handler. It starts to limit a link on which the peer sends, unless
// the link is exempt.
func (m *Limiter) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	if l.Role == amqp.RoleReceiver {
		m.sweep()
		// If we attached first, the peer's reply does not decide where the messages go, so it must
		// not choose the class.
		if class := m.classOf(a); class != Ordinary && l.Owner == nil {
			if put(&m.classes, l, class); class == Coordinator && m.txns == nil {
				m.startTransactions()
			}
		}
		if rates, limited := m.rates(); limited && m.classes[l] != Exempt {
			if m.addSender(l).rates = rates; l.Owner != nil { // a reply to our attach does not pass through AdmitAttach
				m.WriteLater(l.Session)
				m.giveFirstCredit(l)
			}
		} else if l.Owner != nil { // the limits may have ended since our attach
			if l.Announced() < l.CreditOut() {
				m.WriteLater(l.Session)
			}
			l.SetCeiling(amqp.Opt[amqp.Serial]{})
		}
	}
	return m.Next.RemoteAttach(l, a)
}

func (m *Limiter) addSender(l *amqp.Link) *sender {
	s := &sender{link: l, ceiling: l.Received(), grantedAt: time.Now(), ticket: m.account.chargeSent(0, 0), coordinator: m.classes[l] == Coordinator}
	if !s.coordinator {
		s.ceiling += amqp.Serial(min(l.Announced(), maxCredit))
		s.hasShare = true
		m.account.senders.Add(1)
		m.noteUse(s)
	}
	l.SetCeiling(amqp.Some(s.ceiling))
	put(&m.senders, l, s)
	return s
}

// noteUse records that a link is new or has sent a frame, and schedules a refill of its credit.
func (m *Limiter) noteUse(s *sender) {
	put(&m.depleted, s, struct{}{})
	m.txns.noteUse(s)
	if m.wakeAt.IsZero() {
		m.wakeAfter(recheckInterval)
	}
}

func (m *Limiter) removeSender(s *sender) {
	m.stopWaiting(s)
	delete(m.senders, s.link)
	delete(m.depleted, s)
	if m.txns != nil {
		delete(m.txns.used, s)
	}
	m.releaseShare(s)
}

func (m *Limiter) releaseShare(s *sender) {
	if s.hasShare {
		s.hasShare = false
		m.account.senders.Add(-1)
	}
}

// sweep forgets the links that have ended, whenever their number may have doubled. The engine does
// not report the end of a link or session that the owner has ended.
func (m *Limiter) sweep() {
	if len(m.senders)+len(m.classes) < m.sweepAt {
		return
	}
	for l := range m.senders {
		if hasEnded(l) {
			m.forget(l)
		}
	}
	for l := range m.classes {
		if hasEnded(l) {
			m.forget(l)
		}
	}
	m.sweepAt = 2*(len(m.senders)+len(m.classes)) + 2
}

func hasEnded(l *amqp.Link) bool { return l.RemoteDetached() || l.LocalDetached() || l.Session.Ended() }

// RemoteDetach implements amqp.Handler. It forgets the link, and refuses its attach if the answer
// was still delayed.
func (m *Limiter) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	if m.attaches.byLink[l] != nil {
		m.WriteLater(l.Session)
		l.Attach(&amqp.Attach{})
		l.Detach(true, errAttachAbandoned)
	}
	m.forget(l)
	m.Next.RemoteDetach(l, d)
}

// LinkFailed implements amqp.Handler. It forgets the link.
func (m *Limiter) LinkFailed(l *amqp.Link, e *amqp.Error) {
	m.forget(l)
	m.Next.LinkFailed(l, e)
}

// RemoteEnd implements amqp.Handler. It forgets the session's links.
func (m *Limiter) RemoteEnd(s *amqp.Session, e *amqp.End) {
	s.Links(m.forget)
	m.Next.RemoteEnd(s, e)
}

func (m *Limiter) forget(l *amqp.Link) {
	m.attaches.remove(l)
	delete(m.classes, l)
	if s := m.senders[l]; s != nil {
		m.removeSender(s)
	}
	if m.txns != nil {
		delete(m.txns.commands, l)
	}
}

// Transfer implements amqp.Handler. It charges a limited link's frame to the user, and passes every
// frame on.
func (m *Limiter) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	if rates, limited := m.rates(); limited || len(m.senders) > 0 || m.txns != nil {
		if class := m.classes[l]; class == Coordinator || (class == Ordinary && (limited || len(m.senders) > 0)) {
			m.Lock()
			m.noteFrame(l, t, payload, rates, limited)
			m.Unlock()
		}
	}
	return m.Next.Transfer(l, t, payload)
}

// noteFrame charges a transfer frame on a link that is not exempt, and requests more credit. It
// tracks transactions even without limits, because limits may be set during a transaction.
func (m *Limiter) noteFrame(l *amqp.Link, t *amqp.Transfer, payload []byte, rates sendingRates, limited bool) {
	s, more := m.senders[l], t.More && !t.Aborted
	if limited && s == nil { // the limits were set after the link attached
		m.WriteLater(l.Session)
		s = m.addSender(l)
	}
	if m.classes[l] == Coordinator {
		if command := m.txns.joinCommand(l, payload, more); !more && !t.Aborted {
			m.noteCommand(l, command)
		}
	}
	if !limited && len(m.senders) > 0 {
		m.WriteLater(l.Session)
		m.removeSenders()
		return
	}
	if s == nil {
		return
	}
	switch m.stopWaiting(s); {
	case s.coordinator:
		s.arriving, s.ticket, s.sentBefore = more, m.txns.ticket, m.txns.sent
	case s.isClaimAnswer(t, payload):
		m.WriteLater(l.Session)
		s.allowAnswers()
	default:
		m.charge(s, len(payload), more, rates)
	}
	if m.requestCredit(s) {
		m.WriteLater(l.Session)
	}
}

func (m *Limiter) removeSenders() {
	for l, s := range m.senders {
		m.removeSender(s)
		l.SetCeiling(amqp.Opt[amqp.Serial]{})
	}
}

// charge bills the account for a transfer frame with size bytes of payload. more means that the
// message has further frames.
func (m *Limiter) charge(s *sender, size int, more bool, rates sendingRates) {
	if !s.arriving {
		m.txns.noteMessage()
		s.hasSent = true
	}
	s.follow(rates, 1)
	s.ticket = m.account.chargeSent(s.countFrame(size, more))
	if s.hasLoan {
		s.hasLoan = more
		m.account.suspendLoans(s.ticket)
	}
	if s.credit() > 2*s.affordable(burst) && (m.txns == nil || s.credit() > usualCredit+ceilingSpread) { // its messages have become larger
		s.trim()
	}
	m.noteUse(s)
}

// LinkFlow implements amqp.Handler. It hides the cap on a limited link's credit from the next
// handler, and requests new credit after a drain.
func (m *Limiter) LinkFlow(l *amqp.Link, f *amqp.Flow, drained uint32) {
	if s := m.senders[l]; s != nil {
		f.LinkCredit.V += l.CreditOut() - l.Announced() // hide the ceiling: the owner compares link-credit with the credit that it granted
		if drained > 0 && s.waiting == nil {
			s.drained, s.ticket = true, m.account.chargeSent(0, 0)
			if m.requestCredit(s) {
				m.WriteLater(l.Session)
			}
		}
	}
	m.backlogs[l].noteFlow(l, f)
	m.Next.LinkFlow(l, f, drained)
}

// Close ends the limiter with its connection. Only the reader may call it. m may be nil.
func (m *Limiter) Close() {
	if m == nil {
		return
	}
	for _, s := range m.senders {
		m.removeSender(s)
	}
	if m.attaches.charged {
		m.attaches.charged = false
		m.account.refundAttach()
	}
	if m.timer != nil {
		m.timer.Stop()
	}
}
