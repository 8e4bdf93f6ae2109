package broker_test

import (
	"testing"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/internal/queuelink"
)

// join returns an address at which one peer can connect as the broker's router.
func join(t *testing.T, b *broker.Broker) string {
	t.Helper()
	listener, err := listen(t)
	mustSucceed(t, err)
	t.Cleanup(func() { listener.Close() })
	go func() {
		if nc, err := listener.Accept(); err == nil {
			b.Join(t.Context(), nc)
		}
	}()
	return listener.Addr().String()
}

func TestConsumerSettlesWhileItsTransactionTimesOut(t *testing.T) {
	const n = 50_000
	b, addr := start(t, broker.Options{LinkCapacity: n}, queue.Definition{Name: "q"})
	fill(t, b, addr, "q", n, message("m"))
	p := takeAll(t, join(t, b), n)
	state := queuelink.State(queuelink.NewID(queuelink.NewClient()), amqp.StateAccepted)
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Last: amqp.Some[uint32](n - 1), State: state})
	p.sender(1, "q") // a round trip
	b.ExpireTxnClients()
	left := uint32(n)
	for during := 0; left > 0 && during < 1000; left-- {
		if b.Info().Transactions == 0 { // the rollback has started
			during++
		}
		p.send(&amqp.Disposition{Role: amqp.RoleReceiver, First: left - 1, Settled: true, State: amqp.StateReleased})
		p.send(&amqp.Flow{IncomingWindow: 1 << 30, OutgoingWindow: 9, Echo: true})
		want[*amqp.Flow](p)
	}
	until(t, "the rollback and the releases", func() bool {
		q, _ := b.Queue("q")
		return b.Info().Transactions == 0 && q.Acquired == int64(left) && q.Count == n
	})
}
