package broker_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
)

// A message that can never be moved to its dead-letter or expiry address is counted, and the log names the address.
func TestLostDeadLettersAreReported(t *testing.T) {
	var mu sync.Mutex
	log := ""
	o := broker.Options{Logf: func(format string, args ...any) {
		mu.Lock()
		defer mu.Unlock()
		log += fmt.Sprintf(format, args...)
	}}
	b, addr := start(t, o, queue.Definition{Name: "a", DeadLetterAddress: "a"},
		queue.Definition{Name: "b", DeadLetterAddress: "small"}, queue.Definition{Name: "small", MaxSize: 1})
	p := open(t, addr)
	for i, name := range []string{"a", "b"} {
		in, out := uint32(2*i), uint32(2*i+1)
		p.sender(in, name)
		for id := range uint32(2) {
			p.put(in, uint32(2*i)+id, nil, message("m"))
		}
		p.receiver(out, from(name))
		p.send(credit(out, 0, 2))
		for range 2 {
			p.settle(want[*amqp.Transfer](p), amqp.AppendRejected(nil, nil))
		}
		until(t, "the messages to be lost", func() bool { q, _ := b.Queue(name); return q.Count == 0 && q.Undeliverable == 2 })
	}
	mu.Lock()
	defer mu.Unlock()
	if !strings.Contains(log, `to "a"`) || !strings.Contains(log, `"small"`) {
		t.Errorf("the log has %s", log)
	}
}
