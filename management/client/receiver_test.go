package client

import (
	"context"
	"testing"
	"time"

	"qdrouter/amqp"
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

func TestAbortedDeliveryRenewsOnlyWantedCredit(t *testing.T) {
	conn := dial(t, Options{URL: startPeer(t, &peer{}).url(SchemeAMQP), Timeout: long})
	r, err := conn.OpenReceiver(t.Context(), "empty")
	if err != nil {
		t.Fatal(err)
	}
	credit := func() (n uint32) {
		conn.wire.update(func() { n = r.link.link.CreditOut() })
		return n
	}
	creditForAbort := func() uint32 {
		before := credit()
		frameHandler{conn.wire}.Transfer(r.link.link, &amqp.Transfer{Aborted: true}, nil)
		return credit() - before
	}
	if n := creditForAbort(); n != 1 {
		t.Errorf("a waiting receiver grants %d credit for an aborted delivery; want 1", n)
	}
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	r.Withdraw(ended)
	if n := creditForAbort(); n != 0 {
		t.Errorf("a withdrawn receiver grants %d credit for an aborted delivery; want 0", n)
	}
}
