package ratelimit

import (
	"testing"

	"qdrouter/amqp"
)

// A declare runs under the broker's lock, so it must not visit all the senders that can get no advance.
func TestDeclareVisitsFewSendersInDebt(t *testing.T) {
	m := &Limiter{account: NewAccount(&Limits{PerSecond: [Kinds]int64{Messages: 1}}, new(Delays))}
	m.txns = &transactions{sent: advanceOfMessages}
	debt := m.account.chargeSent(advanceOfMessages, 0)
	const senders = 10000
	for i := range senders {
		s := &sender{link: new(amqp.Link), ticket: debt}
		if put(&m.txns.used, s, struct{}{}); i%2 == 0 {
			m.DelayAttach(s.link, nil) // a visit removes it from used
		}
	}
	m.advanceAll()
	if visited := 2 * (senders - len(m.txns.used)); visited > senders/10 {
		t.Errorf("about %d of %d senders were visited", visited, senders)
	}
}
