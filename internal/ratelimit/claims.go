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

// A ClaimReceiver is the owner of a link whose first transfers may be a broker's answers to claims:
// empty deliveries that reassign the messages which a resuming consumer already has.
type ClaimReceiver interface {
	// ClaimWindow returns how many empty deliveries that reassign a resuming consumer's messages
	// may be in flight, or 0 if the link expects none. The peer could use that credit for ordinary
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

// allowAnswers raises the link's credit limit after an answer to a claim (an empty delivery that
// reassigns a message to a resuming consumer) has arrived, so that further answers can follow.
func (s *sender) allowAnswers() {
	s.allow(int32(min(s.claimWindow(), s.link.CreditOut(), maxCredit)))
}

// lendFirstAnswer gives a resuming consumer's new link the credit for one empty delivery that
// reassigns a message, although its user is over the rate limit. If the peer uses the credit for an
// ordinary message, the user gets no further loan until the rate covers that message.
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

// suspendLoans stops lending credit beyond the rate limit until the user's rates cover the usage
// totals in a ticket.
func (a *Account) suspendLoans(until ticket) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.loansDue.include(until)
}
