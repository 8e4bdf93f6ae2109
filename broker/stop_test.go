package broker_test

import (
	"fmt"
	"strings"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// QUEUE 9.8.
func TestMessagesWithoutTheFlagKeepTheirPlaceAndID(t *testing.T) {
	o := broker.Options{Dir: t.TempDir()}
	b, addr := start(t, o, queue.Definition{Name: "q", Durable: true, DuplicateWindow: 10})
	identified := (&amqp.Message{Properties: &amqp.Properties{MessageID: "id"}, Body: "first"}).Append(nil)
	for _, messages := range [][][]byte{{identified, durableMessage("second"), message("third")}, {identified, message("fourth")}} {
		p := open(t, addr)
		p.sender(0, "q")
		for i, m := range messages {
			p.put(0, uint32(i), nil, m)
		}
		p.nc.Close()
		mustSucceed(t, b.Close())
		b, addr = start(t, o)
	}
	expectMessages(t, addr, "q", "first/0", "second/0", "third/0", "fourth/0")
}

// QUEUE 9.8.
func TestStopReportsTheMessagesThatItDrops(t *testing.T) {
	for _, c := range []struct {
		name    string
		durable bool
		want    string
	}{
		{"stored", true, ""},
		{"in memory", false, "the queue is in memory"},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := ""
			b, addr := start(t, broker.Options{
				Dir: t.TempDir(),
				Logf: func(format string, args ...any) {
					if _, why, ok := strings.Cut(fmt.Sprintf(format, args...), `drops messages of the queue "q" (count: 1): `); ok {
						got = why
					}
				},
			}, queue.Definition{Name: "q", Durable: c.durable})
			p := open(t, addr)
			p.sender(0, "q")
			p.put(0, 0, nil, message("plain"))
			p.nc.Close()
			if err := b.Close(); err != nil || got != c.want {
				t.Errorf("Close returns %v and logs the reason %q, want %q", err, got, c.want)
			}
		})
	}
}
