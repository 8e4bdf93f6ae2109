package ratelimit

import (
	"container/list"
	"maps"
	"time"

	"qdrouter/amqp"
	"qdrouter/internal/intercept"
)

// A Peer describes the other end of a limited connection.
type Peer struct {
	// Exempt reports whether a link on which the peer sends carries commands instead of messages.
	Exempt func(*amqp.Attach) bool
	// Shared is set for a peer that serves many clients. Its attaches are not limited, and it is read without pauses while it respects its
	// credit, because its heartbeats and outcomes must not wait.
	Shared bool
}

// A Limiter applies the limits of an account to one connection. It puts a ceiling on the credit that the connection's owner grants, so to
// the owner a limited sender is only a slow one. The connection's lock guards it.
type Limiter struct {
	intercept.Next
	account *Account
	host    intercept.Host
	peer    Peer

	senders  map[*amqp.Link]*sender // changed only by the reader
	exempt   map[*amqp.Link]bool    // used only by the reader
	waiting  list.List              // of the senders that need credit, in the order of their tickets
	timer    *time.Timer            // set while a sender waits
	slowed   slowdown
	sweepAt  int
	pausedAt *sender // whose message the reader is waiting to pass on
}

// NewLimiter starts to limit c. Only the reader may call it, before the first attach.
func NewLimiter(c *amqp.Conn, a *Account, host intercept.Host, peer Peer) *Limiter {
	m := &Limiter{account: a, host: host, peer: peer}
	m.Handler = c.Intercept(m)
	return m
}

// RemoteAttach implements amqp.Handler.
func (m *Limiter) RemoteAttach(l *amqp.Link, a *amqp.Attach) *amqp.Error {
	if l.Owner == nil && !m.peer.Shared && m.account.limits.Load().PerSecond[Attaches] > 0 && !m.host.Closing() {
		if m.pauseFor(m.account.enqueue(Attaches)); l.Session.Conn.CloseSent() || l.Session.Ended() {
			return nil
		}
	}
	switch {
	case l.Role != amqp.RoleReceiver:
	case m.peer.Exempt(a):
		if m.exempt == nil {
			m.exempt = map[*amqp.Link]bool{}
		}
		m.exempt[l] = true
		m.sweep()
	case m.account.limits.Load().limitsSending():
		m.requestCredit(m.addSender(l))
	}
	return m.Next.RemoteAttach(l, a)
}

// addSender starts to limit a link. It keeps the credit that it has, because some clients mistake revoked credit for unlimited credit.
func (m *Limiter) addSender(l *amqp.Link) *sender {
	if m.senders == nil {
		m.senders = map[*amqp.Link]*sender{}
	}
	m.sweep()
	s := &sender{link: l, ceiling: l.Received() + amqp.Serial(l.CreditOut()), grantedAt: time.Now(), ticket: m.account.chargeSent(0, 0)}
	l.SetCeiling(amqp.Some(s.ceiling))
	m.senders[l] = s
	return s
}

// sweep forgets the links that have ended, whenever their number may have doubled. The engine does not report the end of a link that the
// owner has detached.
func (m *Limiter) sweep() {
	if len(m.senders)+len(m.exempt) < m.sweepAt {
		return
	}
	for l, s := range m.senders {
		if hasEnded(l) {
			m.removeSender(s)
		}
	}
	maps.DeleteFunc(m.exempt, func(l *amqp.Link, _ bool) bool { return hasEnded(l) })
	m.sweepAt = 2*(len(m.senders)+len(m.exempt)) + 4
}

func hasEnded(l *amqp.Link) bool { return l.RemoteDetached() || l.LocalDetached() || l.Session.Ended() }

func (m *Limiter) removeSender(s *sender) {
	m.stopWaiting(s)
	delete(m.senders, s.link)
}

func (m *Limiter) stopWaiting(s *sender) {
	if s.waiting != nil {
		m.waiting.Remove(s.waiting)
		s.waiting = nil
	}
}

// RemoteDetach implements amqp.Handler.
func (m *Limiter) RemoteDetach(l *amqp.Link, d *amqp.Detach) {
	m.forget(l)
	m.Next.RemoteDetach(l, d)
}

// RemoteEnd implements amqp.Handler.
func (m *Limiter) RemoteEnd(s *amqp.Session, e *amqp.End) {
	s.Links(m.forget)
	m.Next.RemoteEnd(s, e)
}

func (m *Limiter) forget(l *amqp.Link) {
	if delete(m.exempt, l); m.senders[l] != nil {
		m.removeSender(m.senders[l])
	}
}

// Transfer implements amqp.Handler.
func (m *Limiter) Transfer(l *amqp.Link, t *amqp.Transfer, payload []byte) *amqp.Error {
	if (len(m.senders) > 0 || m.account.limits.Load().limitsSending()) && !m.exempt[l] && !m.charge(l, t, len(payload)) {
		return nil
	}
	return m.Next.Transfer(l, t, payload)
}

// charge counts a transfer frame, and may wait. It returns false if the owner has ended the link meanwhile, and the frame is discarded.
func (m *Limiter) charge(l *amqp.Link, t *amqp.Transfer, bytes int) bool {
	m.Lock()
	defer m.Unlock()
	s, limits := m.senders[l], m.account.limits.Load()
	if !limits.limitsSending() {
		for _, s := range m.senders {
			m.removeSender(s)
			s.link.SetCeiling(amqp.Opt[amqp.Serial]{})
		}
		m.WriteLater(l.Session)
		return true
	}
	if s == nil {
		s = m.addSender(l)
	}
	m.stopWaiting(s)
	messages := 0
	if !s.arriving {
		messages = 1
		if (s.credit() < 0 || (s.isAhead(limits) && !m.peer.Shared)) && !m.holdMessage(s, t) {
			return false
		}
	}
	s.ticket = m.account.chargeSent(messages, bytes)
	s.countFrame(limits, bytes, t.More && !t.Aborted)
	m.requestCredit(s)
	return true
}

// holdMessage stops the reader at the first frame of a message, until the sender's previous one is paid for. It returns false if the link
// has ended meanwhile.
func (m *Limiter) holdMessage(s *sender, t *amqp.Transfer) bool {
	if m.pausedAt = s; m.pauseFor(s.ticket) {
		s.slowed = m.slowed
	}
	m.pausedAt = nil
	ended := hasEnded(s.link) || s.link.Session.Conn.CloseSent()
	if ended && t.State != nil {
		m.Discarded(t.State)
	}
	return !ended
}

// LinkFlow implements amqp.Handler.
func (m *Limiter) LinkFlow(l *amqp.Link, f *amqp.Flow, drained uint32) {
	if s := m.senders[l]; s != nil {
		f.LinkCredit.V += l.CreditOut() - l.Announced() // the owner compares it with what it has granted
		if drained > 0 && l.Draining {                  // the peer has nothing to send, and the owner waits for the rest of its credit
			s.raiseCeiling(l.Limit())
			m.WriteLater(l.Session)
		}
		if drained > 0 && s.waiting == nil {
			s.ticket = m.account.chargeSent(0, 0)
			m.requestCredit(s)
		}
	}
	m.Next.LinkFlow(l, f, drained)
}

// pauseFor stops the reader until a ticket is paid for, or the connection is closing. It reports whether it has waited.
func (m *Limiter) pauseFor(t ticket) (waited bool) {
	for ; ; waited = true {
		d, by := m.account.delay(t)
		if d == 0 || m.host.Closing() {
			return waited
		}
		m.noteWait(by, !waited)
		m.host.Pause(func() { time.Sleep(min(max(d, time.Millisecond), recheckInterval)) })
	}
}

func (m *Limiter) noteWait(by Kind, first bool) {
	m.slowed = slowdown{time.Now(), by}
	m.account.noteWait(by, first)
}

// requestCredit gives a sender more credit if it needs some, now or when its ticket is paid for. Only the reader may call it.
func (m *Limiter) requestCredit(s *sender) {
	if !s.needsCredit() {
		return
	}
	d, by := m.account.delay(s.ticket)
	if d == 0 {
		m.grant(s)
		m.WriteLater(s.link.Session)
		return
	}
	m.noteWait(by, s.credit() <= 0)
	s.slowed, s.waiting = m.slowed, m.waiting.PushBack(s)
	if m.timer == nil {
		m.wakeAfter(d)
	}
}

// grant gives no credit on a connection that is closing, so that no message is in flight at its end.
func (m *Limiter) grant(s *sender) {
	if !m.host.Closing() && !hasEnded(s.link) {
		s.grant(m.account.limits.Load(), max(m.account.savings(), quantum))
	}
}

func (m *Limiter) wakeAfter(d time.Duration) {
	m.timer = time.AfterFunc(min(max(d, time.Millisecond), recheckInterval), func() { m.host.Do(m.grantWaiting) })
}

// grantWaiting gives credit to the senders whose tickets are paid for.
func (m *Limiter) grantWaiting() {
	m.timer = nil
	for m.waiting.Len() > 0 {
		s := m.waiting.Front().Value.(*sender)
		if d, by := m.account.delay(s.ticket); d > 0 && !hasEnded(s.link) {
			m.noteWait(by, false)
			m.wakeAfter(d)
			return
		}
		m.stopWaiting(s)
		s.slowed.at = time.Now()
		m.grant(s)
	}
}

// Close releases the timer. m may be nil.
func (m *Limiter) Close() {
	if m != nil && m.timer != nil {
		m.timer.Stop()
	}
}

// SlowedBy describes the limit for which the connection is waiting, or just was. It returns "" if there is none, or m is nil.
func (m *Limiter) SlowedBy() string {
	if m == nil {
		return ""
	}
	return m.describe(m.slowed, false)
}

// LinkSlowedBy is SlowedBy for one link.
func (m *Limiter) LinkSlowedBy(l *amqp.Link) string {
	if m == nil || m.senders[l] == nil {
		return ""
	}
	s := m.senders[l]
	if s == m.pausedAt {
		return m.SlowedBy()
	}
	return m.describe(s.slowed, s.waiting != nil)
}

func (m *Limiter) describe(s slowdown, continues bool) string {
	if l := m.account.limits.Load(); l.PerSecond[s.by] > 0 && (continues || time.Since(s.at) < slowedFor) {
		return l.Describe(s.by)
	}
	return ""
}
