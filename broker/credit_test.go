package broker_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/Azure/go-amqp"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/testsize"
)

// startSenders starts one client for each capacity. Each sends numbered messages to q as fast as it may until the context ends,
// with at most that many unsettled. The returned function waits for the clients, and returns how many messages were accepted.
func startSenders(t *testing.T, ctx context.Context, addr string, capacities ...int) (accepted func() int) {
	t.Helper()
	var all sync.WaitGroup
	var number, count atomic.Int64
	for _, capacity := range capacities {
		_, s := dial(t, addr)
		snd, err := s.NewSender(ctx, "q", nil)
		if err != nil {
			t.Fatal(err)
		}
		for range capacity {
			all.Go(func() {
				for {
					body := binary.BigEndian.AppendUint64(nil, uint64(number.Add(1)))
					if err := snd.Send(ctx, amqp.NewMessage(body), nil); err != nil {
						if ctx.Err() == nil && !t.Failed() {
							t.Error(err)
						}
						return
					}
					count.Add(1)
				}
			})
		}
	}
	return func() int {
		all.Wait()
		return int(count.Load())
	}
}

// Senders whose credit is revoked wait, and resume when the queue has drained. No message is refused, lost or duplicated. The depth
// never exceeds the threshold by more than the messages in flight (the flow control example: 100, 50 and 15).
func TestSendersWaitAndGoOn(t *testing.T) {
	t.Parallel()
	for i := range scale(5, 1000) {
		cycles := 5
		if i == 0 {
			cycles = 100
		}
		t.Run(fmt.Sprint(i), func(t *testing.T) { stopAndGo(t, cycles) })
	}
}

func stopAndGo(t *testing.T, cycles int) {
	const stop = 100
	b, addr := start(t, broker.Options{LinkCapacity: 50}, queue.Definition{Name: "q", FlowStopCount: stop, FlowResumeCount: 50})
	b.StopElapsedTime() // a busy machine could delay a message in flight until the broker takes its sender for idle
	ctx, cancel := context.WithCancel(context.Background())
	accepted := startSenders(t, ctx, addr, 50, 15)
	defer accepted()
	defer cancel()
	_, s := dial(t, addr)
	seen := map[uint64]bool{}
	rcv, err := s.NewReceiver(t.Context(), "q", &amqp.ReceiverOptions{Credit: -1})
	if err != nil {
		t.Fatal(err)
	}
	take := func(n int64) {
		t.Helper()
		if err := rcv.IssueCredit(uint32(n)); err != nil {
			t.Fatal(err)
		}
		for range n {
			m, err := rcv.Receive(t.Context(), nil)
			if err != nil {
				t.Fatal(err)
			}
			id := binary.BigEndian.Uint64(m.GetData())
			if seen[id] {
				t.Fatalf("message %d was delivered twice", id)
			}
			seen[id] = true
			if err := rcv.AcceptMessage(t.Context(), m); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range cycles {
		until(t, "the senders to be stopped", func() bool { q, _ := b.Queue("q"); return q.FlowStopped })
		q, _ := b.Queue("q")
		if q.Count > stop+50+15 {
			t.Fatalf("%d messages, above %d", q.Count, stop+50+15)
		}
		take(q.Count)
	}
	cancel()
	sum := accepted()
	until(t, "the last messages", func() bool { q, _ := b.Queue("q"); return q.Acquired == 0 })
	q, _ := b.Queue("q")
	take(q.Count)
	if len(seen) < sum || len(seen) > sum+50+15 || q.Refused != 0 { // the messages in flight at the end may have arrived
		t.Fatalf("%d were received, %d accepted, %d refused", len(seen), sum, q.Refused)
	}
}

// Credit enforces maxCount: with many senders and a slow consumer, no message is refused and the depth never exceeds the limit.
func TestLimitByCountRefusesNothing(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	const most = 100
	b, addr := start(t, broker.Options{}, queue.Definition{Name: "q", MaxCount: most})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	capacities := make([]int, 20)
	for i := range capacities {
		capacities[i] = 1 + i
	}
	accepted := startSenders(t, ctx, addr, capacities...)
	_, s := dial(t, addr)
	rcv, err := s.NewReceiver(ctx, "q", &amqp.ReceiverOptions{Credit: 5})
	if err != nil {
		t.Fatal(err)
	}
	for i := range scale(10_000, 1_000_000) {
		m, err := rcv.Receive(ctx, nil)
		if err != nil {
			t.Fatalf("message %d: %v", i, err)
		}
		if err := rcv.AcceptMessage(ctx, m); err != nil {
			t.Fatal(err)
		}
		if q, _ := b.Queue("q"); q.Count > most || q.Refused > 0 {
			t.Fatalf("%d messages, %d refused", q.Count, q.Refused)
		}
	}
	cancel()
	accepted()
}
