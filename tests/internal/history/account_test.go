package history

import (
	"cmp"
	"testing"
	"time"
)

// The queue allows two attempts, half a second apart, and its reader selects red messages.
func TestEveryMessageIsAccountedFor(t *testing.T) {
	refusing := func(outcome Result) func(*Receipt) {
		return func(r *Receipt) { r.Refusal, r.Redelivered = outcome, true }
	}
	failing, rejecting := refusing(Modified), refusing(Rejected)
	discarded := func(reason string) func(*Receipt) {
		return func(r *Receipt) { r.Discard, r.From = reason, &Reader{Of: r.From.Of, Discards: []string{reason}} }
	}
	after := func(d Time) func(*Receipt) { return func(r *Receipt) { r.Arrived += d; r.Redelivered = true } }
	type receipts = []func(*Receipt)
	for _, tt := range []struct {
		name      string
		message   Send
		receipts  receipts
		overflows bool
		want      Kind
	}{
		{name: "rejected and dead-lettered", receipts: receipts{rejecting, discarded("rejected")}},
		{name: "rejected and lost", receipts: receipts{rejecting}, want: AcceptedLost},
		{name: "rejected into a full queue", receipts: receipts{rejecting}, overflows: true, want: AcceptedLost},
		{name: "lost beside a full queue", overflows: true, want: AcceptedLost},
		{name: "rejected and delivered again", receipts: receipts{rejecting, marked}, want: NeedlessDuplicate},
		{name: "wrong reason", receipts: receipts{rejecting, discarded("expired")}, want: NeedlessDiscard},
		{name: "failed once", receipts: receipts{failing, marked}},
		{name: "redelivered too soon", receipts: receipts{failing, after(-900 * time.Millisecond)}, want: Early},
		{name: "failed twice", receipts: receipts{failing, failing, discarded("delivery-limit")}},
		{name: "an attempt too few", receipts: receipts{failing, discarded("delivery-limit")}, want: NeedlessDiscard},
		{name: "an attempt too many", receipts: receipts{failing, failing, marked}, want: TooManyAttempts},
		{name: "expired", message: Send{TTL: time.Second}, receipts: receipts{discarded("expired")}},
		{name: "expired early", message: Send{TTL: time.Minute}, receipts: receipts{discarded("expired")}, want: NeedlessDiscard},
		{name: "expired and lost", message: Send{TTL: time.Second}, overflows: true, want: AcceptedLost},
		{name: "in both queues", message: Send{TTL: time.Second}, receipts: receipts{rejecting, discarded("rejected"), discarded("expired")}, want: NeedlessDiscard},
		{name: "expired and delivered", message: Send{TTL: time.Second}, receipts: receipts{after(time.Minute)}, want: ExpiredDelivered},
		{name: "accepted and expired", message: Send{TTL: time.Second}, receipts: receipts{marked, discarded("expired")}, want: NeedlessDiscard},
		{name: "not selected", message: Send{Colour: "blue"}},
		{name: "not selected and delivered", message: Send{Colour: "blue"}, receipts: receipts{marked}, want: NotSelected},
	} {
		t.Run(tt.name, func(t *testing.T) {
			expectViolation(t, Destination{MaxAttempts: 2, RedeliveryDelay: time.Second / 2}, Reader{Emptied: true, Colour: "red"}, func(s *script) {
				s.AddReader(&Reader{Of: s.to, Discards: []string{"rejected"}, Overflows: tt.overflows})
				m := s.send(Accepted, func(m *Send) { m.TTL, m.Colour = tt.message.TTL, cmp.Or(tt.message.Colour, "red") })
				for _, change := range tt.receipts {
					s.receive(m, change)
				}
			}, tt.want)
		})
	}
}

func TestCommitAheadOfItsMessage(t *testing.T) {
	for _, tt := range []struct {
		name              string
		result            Result
		revoked, partSent bool
		want              Kind
	}{
		{"rolled back without a reason", RolledBack, true, false, NeedlessRollback},
		{"an outage has taken the credit", Committed, true, false, PartialTransaction},
		{"the credit was used up", Committed, false, false, CommitOvertakes},
		{"a part was sent", Committed, true, true, CommitOvertakes},
	} {
		t.Run(tt.name, func(t *testing.T) {
			expectViolation(t, Destination{}, Reader{Emptied: true}, func(s *script) {
				x := s.transaction(tt.result)
				x.CreditRevoked = tt.revoked
				if tt.partSent {
					s.receive(s.send(Unknown, in(x)))
				}
				s.send(Unknown, in(x)).Overtaken = true
			}, tt.want)
		})
	}
}
