package router

import (
	"strings"
	"testing"

	"qdrouter/amqp"
)

// An idle router with little messageMemory accepts a request of the permitted size. If a request can never fit, the refusal says
// so.
func TestLargeRequestWithLittleMemory(t *testing.T) {
	for _, tt := range []struct {
		memory int64
		size   int
		want   string
	}{
		{32 << 20, maxRequestSize - 100, "accepted"},
		{32 << 20, maxRequestSize + 100_000, "at most 8388608 bytes"},
		{4 << 20, 3 << 20, "messageMemory allows 2097152 bytes"},
	} {
		g := memoryRig(t, tt.memory)
		cancel := g.r.Subscribe("inside", false, func(q *Request) { q.Settle(amqp.StateAccepted) })
		x := g.peer(nil).sender("inside").start(&amqp.OutDelivery{})
		m := bigMessage(tt.size)
		x.more(m[:len(m)-1])
		x.last(m[len(m)-1:])
		g.run()
		if said := strings.Join(x.sent.dispositions, "; "); !strings.Contains(said, tt.want) {
			t.Errorf("%d bytes with messageMemory %d: %q, want %q", tt.size, tt.memory, said, tt.want)
		}
		if kept := g.r.budget.Used.Load(); kept != 0 {
			t.Errorf("%d bytes with messageMemory %d: %d bytes stay charged", tt.size, tt.memory, kept)
		}
		cancel()
	}
}
