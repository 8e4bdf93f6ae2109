package broker_test

import (
	"cmp"
	"strings"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// A scan takes several chunks, whose payloads are only in the store and stay there.
func TestSelectionOfStoredMessages(t *testing.T) {
	t.Parallel()
	b, addr := start(t, broker.Options{Dir: t.TempDir(), Memory: 1}, queue.Definition{Name: "q", Durable: true}, queue.Definition{Name: "other", Durable: true})
	ctx, session := dial(t, addr)
	sender, err := session.NewSender(ctx, "q", nil)
	if err != nil {
		t.Fatal(err)
	}
	for n := range 40 {
		if err := sender.Send(ctx, numberedAndPadded(n), nil); err != nil {
			t.Fatal(err)
		}
	}
	want[*amqp.Transfer](consumerWith(t, addr, 1)) // the first message is not waiting
	cached := b.CachedPayloads("q")
	if n, err := b.MoveSelected("", "q", "other", broker.Selection{Selector: "n < 2 OR n = 20 OR n = 39"}, 0); n != 3 || err != nil {
		t.Fatalf("moved %d, %v; want 3", n, err)
	}
	if got := b.CachedPayloads("q"); got > cached {
		t.Errorf("%d payloads are in memory, and %d were before the scan", got, cached)
	}
	if n, err := b.PurgeSelected("other", broker.Selection{Selector: "n > 1"}, 0); n != 2 || err != nil {
		t.Errorf("purged %d of the moved messages, %v; want 2", n, err)
	}
}

func TestSelectionEndsWithItsQueue(t *testing.T) {
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	enqueueAll(t, addr, "q", message("old"))
	err := b.BrowseSelected("q", broker.Selection{}, func(*broker.Browsed) bool {
		if err := cmp.Or(b.Delete("q", false, false), b.CreateFor("", queue.Definition{Name: "q"})); err != nil {
			t.Fatal(err)
		}
		return true
	})
	if err == nil || !strings.Contains(err.Error(), "was deleted") {
		t.Errorf("got %v, want an error about the deletion", err)
	}
}

func numberedAndPadded(n int) *goamqp.Message {
	return &goamqp.Message{Header: &goamqp.MessageHeader{Durable: true}, ApplicationProperties: map[string]any{"n": n}, Value: make([]byte, 300_000)}
}
