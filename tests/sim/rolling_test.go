package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/standard"
	"qdrouter/tests/internal/standin"
	. "qdrouter/tests/internal/testbed"
)

// TestRollingRestartKeepsOrder stops each router of a standard deployment under a sender of presettled messages, which continues at the next
// router, and beside a consumer with a backlog (CFG A28a). The queue gets every message once, in order.
func TestRollingRestartKeepsOrder(t *testing.T) {
	t.Parallel()
	for _, kind := range standard.Kinds {
		t.Run(string(kind), func(t *testing.T) {
			forEachSeed(t, 2, func(t *testing.T, seed uint64) {
				Simulate(t, time.Millisecond, func(s *Simulation) { restartInTurn(s, kind, seed) })
			})
		})
	}
}

func restartInTurn(s *Simulation, kind standard.Kind, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	s.DiskLatency = Pick(random, 0, 5*time.Millisecond)
	d := standard.New(s, kind, func() standard.ExternalBroker {
		return standard.ExternalBroker{Port: s.ExternalBroker(standin.Options{Name: "external", Product: standin.Artemis}).Port}
	})
	d.AddQueues("orders", "backlog")
	d.Start()
	for _, tier := range d.Tiers {
		for _, r := range d.RestartOrder(tier) {
			r.Publish("backlog", "unsettled")
			slow := r.Connect(s).Receiver("backlog")
			slow.Fetch("unsettled")
			l := r.Connect(s).Sender(SenderKinds[seed%2], "orders")
			l.AwaitCredit()

			var stopping sync.WaitGroup
			var stopped atomic.Bool
			p, delay, drains := r.Process.(*SimProcess), UpTo(random, time.Second), Chance(random, 3)
			stopping.Go(func() {
				time.Sleep(delay)
				if drains {
					p.Drain()
				} else {
					p.Terminate(s)
				}
				stopped.Store(true)
			})
			sent := streamPresettled(l, 0, &stopped)
			l.Conn.Cut()
			if next := tier.Routers[(slices.Index(tier.Routers, r)+1)%len(tier.Routers)]; next != r {
				l = next.Connect(s).Sender(SenderKinds[seed%2], "orders")
				sent = streamPresettled(l, sent, &stopped)
				l.Conn.Close()
			}
			stopping.Wait()
			Start(r)
			d.AwaitWhole()

			in := r.Connect(s).Receiver("orders")
			in.Grant(sent)
			Accept(in.Expect(Numbers(0, sent)...)...)
			in.ExpectOnly()
			in.Conn.Close()
		}
	}
}

// streamPresettled sends numbered messages whenever the sender has credit, until its connection closes or done is set. It returns the next number.
func streamPresettled(l *Sender, next int, done *atomic.Bool) int {
	for ; l.Usable() && !done.Load(); time.Sleep(20 * time.Millisecond) {
		d := l.Prepare(Durable(fmt.Sprint(next)), Presettled)
		written := false
		l.Conn.Do(func() { written = d.TryWriteTransfer(&amqp.Transfer{}, d.Payload) })
		if written {
			next++
		}
	}
	return next
}
