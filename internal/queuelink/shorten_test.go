package queuelink

import (
	"slices"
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

func TestShortenedKeepsTheOutcomeWithoutDecodingTheRest(t *testing.T) {
	annotations := amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("x-list"), Value: slices.Repeat(amqp.List{amqp.List{"x"}}, 1000)}})
	long := State("t", amqp.AppendModified(nil, true, false, annotations))
	if got, want := Shortened(long), State("t", amqp.AppendModified(nil, true, false, nil)); string(got) != string(want) {
		t.Errorf("got %x, want %x", got, want)
	}
	if n := testing.AllocsPerRun(10, func() { Shortened(long) }); n > 30 {
		t.Errorf("%v allocations", n)
	}
}
