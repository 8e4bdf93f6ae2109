package client

import (
	"testing"
	"time"
)

// The peer has this many messages of this size for a receiver from the address flood.
const floodCount, floodSize = 300, 60_000

func TestBacklogOfAReceiverIsBounded(t *testing.T) {
	conn := dial(t, Options{URL: startPeer(t, &peer{}).url(SchemeAMQP), Timeout: long})
	r, err := conn.OpenReceiver(t.Context(), "flood")
	if err != nil {
		t.Fatal(err)
	}
	r.AskUpTo(floodCount)
	for deadline := time.Now().Add(long); !conn.wire.isBacklogged(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the messages do not arrive")
		}
	}
	for range floodCount {
		messages, err := r.Await(t.Context())
		if limit := (maxBacklog+readSize)/floodSize + 1; err != nil || len(messages) > limit {
			t.Fatalf("%d messages wait, %v; want at most %d", len(messages), err, limit)
		}
		r.Accept(1)
	}
}
