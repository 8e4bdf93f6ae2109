package ratelimit

import (
	"bytes"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// After an outage, a consumer has only seconds to get its broker's answers to its claims (QUEUE 9.4). They reach no client, so they do not
// wait for the limits of that broker's edge router (SEC 9.5).

// A ClaimReceiver is the owner of a link that may begin with such answers.
type ClaimReceiver interface {
	// ClaimWindow returns how many of them may be in flight, or 0 if the link has made no claims. The peer could use that credit for
	// messages instead.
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

// allowAnswers gives the credit for the answers that follow one.
func (s *sender) allowAnswers() {
	s.allow(int32(min(s.claimWindow(), s.link.CreditOut(), maxCredit)))
}

// lendFirstAnswer gives a new link with claims the credit for one answer, although its user is in debt. If the peer sends a message on
// such a loan, there is no further loan until that is paid for.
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
