package queue

import (
	"slices"
	"testing"
)

// New messages are offered in the commit that stores them, as far as credit remains after the older ones.
func TestNewMessagesAreOfferedWithinCredit(t *testing.T) {
	s := State{Offers: true}
	ops, q, _ := s.Declare(nil, &Definition{Name: "q", Durable: true})
	var c Consumer
	q.Attach(&c)
	commit := func(ops []Op, messages, credit int, want ...Seq) {
		t.Helper()
		for range messages {
			ops, _ = q.Propose(ops, &Message{Durable: true})
		}
		var got []Seq
		offers := q.OfferComing(nil, credit)
		for _, op := range slices.Backward(offers) {
			got = append(got, op.Seq)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("with credit %d, %v are offered, want %v", credit, got, want)
		}
		s.Apply(append(ops, offers...))
	}
	commit(ops, 2, 5, 1, 2)
	first, _, _ := c.Next()
	commit(q.Remove(nil, first, Taken), 3, 3, 3, 4) // 2 is still available
	commit(nil, 1, 4)
	for _, want := range []Seq{2, 3, 4, 0} {
		if got, _, _ := c.Next(); got != want {
			t.Fatalf("the consumer gets %d, want %d", got, want)
		}
	}
}
