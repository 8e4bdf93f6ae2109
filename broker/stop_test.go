package broker_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// QUEUE 9.8.
func TestStopStoresTransientMessagesInPlace(t *testing.T) {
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
		name                 string
		durable, failingDisk bool
		want                 string
	}{
		{"stored", true, false, ""},
		{"in memory", false, false, "the queue is in memory"},
		{"failing disk", true, true, "they lack the durable flag, and the disk is full or has failed"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var failing atomic.Bool
			got := ""
			b, addr := start(t, broker.Options{
				Dir: t.TempDir(),
				Fault: func(store.Step) error {
					if failing.Load() {
						return syscall.EIO
					}
					return nil
				},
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
			failing.Store(c.failingDisk)
			if err := b.Close(); (err != nil) != c.failingDisk || got != c.want {
				t.Errorf("Close returns %v and logs the reason %q, want %q", err, got, c.want)
			}
		})
	}
}
