package queuelink

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

// A broker that counted more work than the client's router could commit before the last message has arrived.
func TestShorteningAStateIsNoWork(t *testing.T) {
	long := State("t", amqp.AppendRejected(nil, &amqp.Error{Condition: "app:failed", Description: strings.Repeat("e", MaxShortState)}))
	if short := Shortened(long); len(short) > MaxShortState || IsWork(long, short) || IsWork(short, long) {
		t.Errorf("the shortened state %x is long, or counts as work", short)
	}
	if accepted := State("t", amqp.StateAccepted); !IsWork(long, accepted) || !IsWork(accepted, long) || !IsWork(nil, long) {
		t.Error("a change of the outcome is no work")
	}
}
