package txn

import (
	"strconv"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

func TestOnlyOldFailedTransactionsAreForgotten(t *testing.T) {
	var f Failures
	const count = 5*failureGeneration + 7
	for i := range count {
		f.Add(strconv.Itoa(i), "lost")
	}
	for i := count - failureGeneration; i < count; i++ {
		if f.Reason(strconv.Itoa(i)) != "lost" {
			t.Fatalf("transaction %d of %d is forgotten", i, count)
		}
	}
	if n := len(f.recent) + len(f.older); n > 2*failureGeneration {
		t.Errorf("%d transactions are remembered", n)
	}
}

// RT L42. Each result has a letter for InOrder, Awaited and Apart: the discharge commits, is vetoed, or waits.
func TestEveryAnswerToExternalWork(t *testing.T) {
	for _, c := range []struct {
		state   amqp.Raw
		settled bool
		want    string
	}{
		{amqp.StateAccepted, false, "ccc"},
		{queuelink.State("t", amqp.StateAccepted), false, "ccc"},
		{amqp.StateReleased, true, "vvv"},
		{amqp.AppendModified(nil, true, false, nil), true, "vvv"},
		{amqp.AppendRejected(nil, queuelink.ErrNoRoute), false, "vvv"},
		{nil, false, "cww"},
		{nil, true, "ccv"},
	} {
		got := ""
		for order := range Apart + 1 {
			var all External[string, int]
			all.Declare("t", "link", nil)
			all.Watch("t", 1, order)
			all.Answer(1, c.state, c.settled)
			switch {
			case all.Awaits("t"):
				got += "w"
			case all.Discharge("t") != "":
				got += "v"
			default:
				got += "c"
			}
		}
		if got != c.want {
			t.Errorf("state %x, settled %v: got %s, want %s", c.state, c.settled, got, c.want)
		}
	}
}

func TestOnlyItsOwnBrokerClearsAFailedID(t *testing.T) {
	for _, reason := range []string{"lost", EmbeddedQueue} {
		for _, same := range []bool{true, false} {
			var all External[string, int]
			all.Declare("t", "first", nil)
			all.Fail("t", reason)
			all.Declare("t", "second", func(string) bool { return same })
			_, sole := all.Coordinator("t")
			if veto := all.Discharge("t"); sole != same || (veto == "") != same {
				t.Errorf("%s, declared again by the same broker %v: sole %v, veto %q", reason, same, sole, veto)
			}
		}
	}
}
