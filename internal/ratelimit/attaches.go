package ratelimit

import (
	"container/list"

	"qdrouter/amqp"
)

// maxAnswersAtOnce bounds the time under the connection's lock when a limit is raised.
const maxAnswersAtOnce = 100

var errAttachAbandoned = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: "the link was detached while its attach was waiting for the user's " + Attaches.String()}

// An attachQueue holds a connection's attaches whose answers are delayed by the attach rate. Only
// the first attach has been charged, so a user's connections are served in rotation. A connection
// that ends gets that charge refunded. Otherwise clients that time out and retry would build up a
// debt that none of them outlasts.
type attachQueue struct {
	order   list.List // the delayedAttach values, in order of arrival
	byLink  map[*amqp.Link]*list.Element
	ticket  ticket
	charged bool // an attach has been added to the user's usage, and is not admitted yet
}

type delayedAttach struct {
	link   *amqp.Link
	answer func()
}

func (q *attachQueue) remove(l *amqp.Link) {
	if e := q.byLink[l]; e != nil {
		q.order.Remove(e)
		delete(q.byLink, l)
	}
}

// AdmitAttach counts an attach of the peer, and reports whether the connection's owner may answer
// it now. If not, the owner must call DelayAttach. A limited sender gets no credit until its attach
// is admitted. m may be nil.
func (m *Limiter) AdmitAttach(l *amqp.Link) bool {
	if m == nil {
		return true
	}
	admitted := m.attaches.order.Len() == 0 && m.takeAttachTurn(l)
	if admitted {
		m.giveFirstCredit(l)
	}
	return admitted
}

// ExemptAttach admits an attach at once, without counting it towards the attach rate. m may be nil.
func (m *Limiter) ExemptAttach(l *amqp.Link) {
	if m != nil {
		m.giveFirstCredit(l)
	}
}

// giveFirstCredit sets the first credit ceiling of a link whose attach is about to be answered. The
// peer learns of the credit when the connection's owner grants it.
func (m *Limiter) giveFirstCredit(l *amqp.Link) {
	if s := m.senders[l]; s != nil {
		if s.ticket = m.account.chargeSent(0, 0); !s.coordinator {
			m.noteUse(s)
		}
		if s.coordinator || !m.txns.hasDeclared() || !m.advance(s) {
			m.requestCredit(s)
		}
		m.lendFirstAnswer(s)
	}
}

// awaitsAdmission reports whether the sender's attach waits. It gets no credit meanwhile, because
// maxSenders does not count it yet.
func (m *Limiter) awaitsAdmission(s *sender) bool { return m.attaches.byLink[s.link] != nil }

// DelayAttach queues an attach that AdmitAttach has not admitted. When the attach rate allows it,
// answer is called with the connection's lock held, unless the link has ended.
func (m *Limiter) DelayAttach(l *amqp.Link, answer func()) {
	put(&m.attaches.byLink, l, m.attaches.order.PushBack(delayedAttach{l, answer}))
	if s := m.senders[l]; s != nil {
		s.slowed.by = Attaches
	}
}

// takeAttachTurn charges the attach of l, unless it is already charged, and reports whether the
// attach rate allows an answer now. If not, it sets the timer.
func (m *Limiter) takeAttachTurn(l *amqp.Link) bool {
	q := &m.attaches
	if !m.account.limitsAttaches() {
		return true
	}
	first := !q.charged
	if first {
		q.ticket = m.account.chargeAttach()
	}
	due := q.ticket
	if x := m.txns; x != nil {
		if x.ticket.include(due); m.classes[l] == Ordinary {
			due[Attaches] -= advanceOfAttaches
		}
	}
	d, by := m.account.delay(due)
	if q.charged = d > 0; q.charged {
		m.await(d, by, first)
	}
	return d == 0
}

func (m *Limiter) answerAttaches() {
	for q, n := &m.attaches, 0; q.order.Len() > 0; n++ {
		if n == maxAnswersAtOnce {
			m.wakeAfter(0)
			return
		}
		next := q.order.Front().Value.(delayedAttach)
		if !m.takeAttachTurn(next.link) {
			return
		}
		if q.remove(next.link); !hasEnded(next.link) {
			m.giveFirstCredit(next.link)
			next.answer()
		}
	}
}
