package broker_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// An expired message that can never be moved to its expiry address is counted, and the log names the address.
func TestLostExpiredMessagesAreReported(t *testing.T) {
	var mu sync.Mutex
	log := ""
	o := broker.Options{Logf: func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		log += fmt.Sprintf(format, args...)
	}}
	b, addr := start(t, o, queue.Definition{Name: "a", MaxTTL: 1, ExpiryAddress: "a"},
		queue.Definition{Name: "b", MaxTTL: 1, ExpiryAddress: "small"}, queue.Definition{Name: "small", MaxSize: 1})
	p := open(t, addr)
	for i, name := range []string{"a", "b"} {
		in := uint32(i)
		p.sender(in, name)
		for id := range uint32(2) {
			p.put(in, uint32(2*i)+id, nil, message("m"))
		}
		until(t, "the messages to be lost", func() bool { q, _ := b.Queue(name); return q.Count == 0 && q.Undeliverable == 2 })
	}
	mu.Lock()
	defer mu.Unlock()
	if !strings.Contains(log, `to "a"`) || !strings.Contains(log, `"small"`) {
		t.Errorf("the log has %s", log)
	}
}
