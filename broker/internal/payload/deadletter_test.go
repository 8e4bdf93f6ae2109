package payload

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

func TestDeadLetterThatWasPassedOnHasNotJustMoved(t *testing.T) {
	m := queue.Message{Payload: []byte{0, 0x53, amqp.CodeValue, 0x40}, Arrived: 1000}
	if got := JustMovedFrom(&m); got != "" {
		t.Errorf("a plain message has moved from %q", got)
	}
	MarkDeadLetter(&m, DeadLetter{From: &queue.Definition{Name: "q"}, Time: 1000})
	if got := JustMovedFrom(&m); got != "q" {
		t.Errorf("a dead letter has moved from %q, want q", got)
	}
	m.Arrived++
	if got := JustMovedFrom(&m); got != "" {
		t.Errorf("a dead letter that was sent again has moved from %q", got)
	}
}
