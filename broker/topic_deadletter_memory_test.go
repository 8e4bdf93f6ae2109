package broker_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/testsize"
)

func TestDeadLettersThatWaitForTheirTurnStayOnDisk(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	const count = 900 // of 40 KB
	b, addr := start(t, broker.Options{Router: "R", Dir: t.TempDir(), Memory: 1000, Interval: 20 * time.Millisecond},
		queue.Definition{Name: "dead", Durable: true, Waypoint: true, Topic: queue.Topic{Enabled: true}},
		queue.Definition{Name: "q", Durable: true, DeadLetterAddress: "dead"})
	joinAsRouter(t, b).consume("u", "dead", "s", "p LIKE '%"+strings.Repeat("_", 50)+"b' OR TRUE")
	enqueueAll(t, addr, "q", slices.Repeat([][]byte{costlyMessage(strings.Repeat("x", 40_000))}, count)...)
	p := consumerWith(t, addr, count)
	p.nextMessages(count)
	release := holdTurns(t, b)
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Last: amqp.Some[uint32](count - 1), Settled: true, State: amqp.AppendRejected(nil, nil)})
	until(t, "the reads to stop", b.HasFullDiscardReads)
	if waiting := b.WaitingJobs(); waiting > count*2/3 {
		t.Errorf("%d of %d dead letters wait in memory", waiting, count)
	}
	release()
	moved := func() int64 { q, _ := b.Queue("dead/$sub/u/s"); return int64(q.Count) }
	for before := moved(); before != count; before = moved() { // the total time depends on the machine's load
		until(t, "the next dead letter", func() bool { return moved() > before })
	}
}
