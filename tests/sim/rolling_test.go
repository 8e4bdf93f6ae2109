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

// TestRollingRestartCommitsNothingTwice stops each router of a standard deployment under a Qpid JMS consumer with a backlog, whose
// transactions take five seconds (CFG A28a). Exactly the messages without a successful commit remain.
func TestRollingRestartCommitsNothingTwice(t *testing.T) {
	t.Parallel()
	const backlog = 10
	for _, kind := range standard.Kinds {
		Simulated(t, string(kind), func(s *Simulation) {
			d := standard.New(s, kind, func() standard.ExternalBroker {
				b := Standalone(s, StoreSection(s), QueueSection("orders"))
				defer Start(b)
				return standard.ExternalBroker{Port: b.Listen(Attributes{"role": "broker"})}
			})
			d.AddQueues("orders")
			d.Start()
			for _, tier := range d.Tiers {
				for i, r := range d.RestartOrder(tier) {
					r.Publish("orders", Numbers(0, backlog)...)
					p := r.Process.(*SimProcess)
					time.AfterFunc(9500*time.Millisecond-time.Duration(i)*2*time.Second, func() { p.Terminate(s) })
					committed := commitUntilClosed(s, DialAs(s, r.Clients, QpidJMS).Session(), backlog)
					<-p.Ended
					Start(r)
					d.AwaitWhole()
					r.ExpectQueued("orders", Numbers(committed, backlog)...)
				}
			}
		})
	}
}

// commitUntilClosed consumes one message in each transaction, and returns the number of commits. The connection must end within a commit,
// because Qpid JMS would otherwise commit its prefetched messages twice.
func commitUntilClosed(t *Simulation, s *Session, backlog int) (committed int) {
	controller, in := s.Controller(), s.Receiver("orders")
	in.Grant(backlog)
	for _, d := range in.Receive(backlog) {
		x := controller.Declare()
		time.Sleep(5 * time.Second)
		if !in.Usable() {
			t.Fatalf("the connection was closed in transaction %s", d.Body())
		}
		x.Acknowledge(d)
		commit := controller.Send(Command(amqp.CodeDischarge, x.ID, false))
		err := s.Conn.Wait(commit.Answered)
		if err != nil {
			break
		}
		commit.ExpectOutcome(amqp.CodeAccepted)
		committed++
	}
	return committed
}
