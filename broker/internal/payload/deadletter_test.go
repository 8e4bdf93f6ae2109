package payload

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

func TestJustExpiredFrom(t *testing.T) {
	for name, c := range map[string]struct {
		reason  string
		arrived int64
		want    string
	}{
		"a client's message":       {"", 1000, ""},
		"an expired message":       {ReasonExpired, 1000, "q"},
		"an operator has moved it": {ReasonExpired, 1001, ""},
		"a rejected message":       {"rejected", 1000, ""},
	} {
		m := queue.Message{Payload: []byte{0, 0x53, amqp.CodeValue, 0x40}, Arrived: c.arrived}
		if c.reason != "" {
			MarkDeadLetter(&m, DeadLetter{From: &queue.Definition{Name: "q"}, Reason: c.reason, Time: 1000})
		}
		if got := JustExpiredFrom(&m); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
