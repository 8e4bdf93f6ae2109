package ratelimit

import (
	"time"

	"qdrouter/amqp"
)

// This file decides when the senders of a Limiter get credit, and reports those that wait.

// requestCredit gives a sender more credit if it needs some, now or when the user's rates cover its
// earlier messages. It reports whether it has given some.
func (m *Limiter) requestCredit(s *sender) (granted bool) {
	if !s.needsCredit() || s.waiting != nil || m.awaitsAdmission(s) {
		return false
	}
	d, by := m.account.delay(s.ticket)
	if d == 0 {
		m.grant(s)
		return true
	}
	m.await(d, by, s.credit() <= 0)
	s.slowed, s.waiting = m.slowed, m.waiting.PushBack(s)
	if s.coordinator {
		m.txns.coordinator = s
	}
	return false
}

func (m *Limiter) stopWaiting(s *sender) {
	if s.waiting != nil {
		m.waiting.Remove(s.waiting)
		s.waiting = nil
	}
}

// grant raises the credit limit of a sender whose wait is over. On a closing connection only a
// coordinator link gets credit, so that no message is in flight when the connection ends.
func (m *Limiter) grant(s *sender) {
	if x := m.txns; x != nil && !hasEnded(s.link) { // an ended link stops waiting before it has paid
		x.paid = max(x.paid, s.sentBefore)
	}
	switch {
	case s.coordinator:
		s.allow(1)
	case !m.host.Closing() && s.limitDrain():
		s.hasLoan = false
		s.follow(m.account.sendingRates(), 0)
		m.allow(s, s.nextWindow(m.account.savings()))
	}
}

// await records that the connection has to wait for a limit, and sets the timer. first is false if
// that wait has been counted.
func (m *Limiter) await(d time.Duration, by Kind, first bool) {
	m.slowed = slowdown{time.Now(), by}
	m.account.noteWait(by, first)
	m.wakeAfter(d)
}

// wakeAfter sets the timer that serves the waiting senders and attaches to fire after d at the
// latest.
func (m *Limiter) wakeAfter(d time.Duration) {
	d = min(max(d, time.Millisecond), recheckInterval)
	at := time.Now().Add(d)
	switch {
	case m.timer == nil:
		m.timer = time.AfterFunc(d, func() { m.host.Do(m.wake) })
	case m.wakeAt.IsZero() || at.Before(m.wakeAt):
		m.timer.Reset(d)
	default:
		return
	}
	m.wakeAt = at
}

func (m *Limiter) wake() {
	m.wakeAt = time.Time{}
	m.grantWaiting()
	if !m.host.Closing() {
		m.topUp()
		m.answerAttaches()
	}
}

// grantWaiting gives credit to the waiting senders whose earlier messages the user's rates now
// cover.
func (m *Limiter) grantWaiting() {
	for m.waiting.Len() > 0 {
		s := m.waiting.Front().Value.(*sender)
		if d, by := m.account.delay(s.ticket); d > 0 && !hasEnded(s.link) {
			m.await(d, by, false)
			return
		}
		m.stopWaiting(s)
		s.slowed.at = time.Now()
		m.grant(s)
	}
}

// topUp gives idle links more credit as the user's unused allowance grows again, so that a user
// below its limits finds credit for a burst.
func (m *Limiter) topUp() {
	if savings, share := m.account.savings(); savings > quantum && time.Since(m.toppedUpAt) >= recheckInterval {
		m.toppedUpAt = time.Now()
		for s := range m.depleted {
			if hasEnded(s.link) {
				m.releaseShare(s)
			} else if !s.arriving && !m.awaitsAdmission(s) {
				s.follow(m.account.sendingRates(), 0)
				m.allow(s, max(1, s.affordable(share)))
			}
		}
		if savings > burst-quantum {
			m.depleted = nil
		}
	}
	if len(m.depleted) > 0 {
		m.wakeAfter(recheckInterval)
	}
}

// SlowedBy describes the limit for which the connection is waiting, or just was. It returns "" if
// there is none, or m is nil.
func (m *Limiter) SlowedBy() string {
	if m == nil {
		return ""
	}
	return m.describe(m.slowed, false)
}

// LimitOf returns the setting that has last slowed a link, or "" if the link is not limited. m may
// be nil.
func (m *Limiter) LimitOf(l *amqp.Link) string {
	if !m.hasCeiling(l) {
		return ""
	}
	return m.senders[l].slowed.by.String()
}

// LinkSlowedBy describes the rate limit for which a link is waiting, or just was. It returns "" if
// there is none.
func (m *Limiter) LinkSlowedBy(l *amqp.Link) string {
	if !m.hasCeiling(l) {
		return ""
	}
	s := m.senders[l]
	if x := m.txns; x != nil && x.coordinator != nil && s.largest > 0 && s.waiting == nil && x.coordinator.slowed.at.After(s.slowed.at) {
		s = x.coordinator
	}
	return m.describe(s.slowed, s.waiting != nil)
}

func (m *Limiter) describe(s slowdown, continues bool) string {
	if l := m.account.limits.Load(); l.PerSecond[s.by] > 0 && (continues || time.Since(s.at) < slowedFor) {
		return l.Describe(s.by)
	}
	return ""
}
