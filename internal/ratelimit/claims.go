package ratelimit

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// After an outage, a consumer's router sends claims to the broker: the tags of the deliveries that
// the consumer had received. The broker's answers must arrive within seconds (QUEUE 9.4). The
// answers reach no client, so they are exempt from the rate limits of the broker's edge router
// (SEC 9.5).

// A ClaimReceiver is the owner of a link whose first transfers may be a broker's answers to claims.
type ClaimReceiver interface {
	// ClaimWindow returns how many answers may be in flight, or 0 if the link has made no claims.
	// The peer could use that credit for ordinary messages instead.
	ClaimWindow() uint32
}

func (s *sender) claimWindow() uint32 {
	if owner, ok := s.link.Owner.(ClaimReceiver); ok && !s.hasSent {
		return owner.ClaimWindow()
	}
	return 0
}

func (s *sender) isClaimAnswer(t *amqp.Transfer, payload []byte) bool {
	if s.claimWindow() == 0 || t.More {
		return false
	}
	mark, _ := queuelink.ParseTag(t.DeliveryTag)
	return mark.Stamp&queuelink.Claimed != 0 && bytes.Equal(payload, queuelink.EmptyMessage)
}

// allowAnswers raises the ceiling after an answer to a claim has arrived, so that further answers
// can follow.
func (s *sender) allowAnswers() {
	s.allow(int32(min(s.claimWindow(), s.link.CreditOut(), maxCredit)))
}

// lendFirstAnswer gives a new link with claims the credit for one answer, although its user is in
// debt. If the peer uses the credit for an ordinary message, the user gets no further loan until
// that message is paid for.
func (m *Limiter) lendFirstAnswer(s *sender) {
	if s.credit() <= 0 && s.claimWindow() > 0 && m.account.mayLend() {
		s.hasLoan = true
		s.allow(1)
	}
}

func (a *Account) mayLend() bool {
	a.mu.Lock()
	due := a.loansDue
	a.mu.Unlock()
	return a.isPaid(due)
}

// suspendLoans makes mayLend false until a ticket is paid for.
func (a *Account) suspendLoans(until ticket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.loansDue.include(until)
}
