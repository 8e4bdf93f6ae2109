package directory

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// countRefused sends a message to an address once a second, and returns how many were not accepted.
func countRefused(s *Simulation, from *Router, address string, messages int) (refused int) {
	producer := from.Connect(s).Sender(Anonymous, address)
	for range messages {
		if producer.Send(Text("x")).Outcome().Code != amqp.CodeAccepted {
			refused++
		}
		time.Sleep(time.Second)
	}
	return refused
}

// The network is X-O, O-P-V and O-Q-V. O restarts twice while the connection P-V is stalled, and the process in between reaches only
// P. Its advertisements arrive at V after those of the live process, and must not cut V off from the queue on X.
func TestLateAdvertisementAfterTwoRestarts(t *testing.T) {
	for _, stall := range []time.Duration{8 * time.Second, 11 * time.Second, 14 * time.Second} {
		Simulated(t, fmt.Sprint(stall), func(s *Simulation) {
			x, p, q := Interior(s, "X", QueueSection("q")), Interior(s, "P"), Interior(s, "Q")
			o, v := Interior(s, "O").Join(x, p, q), Interior(s, "V").Join(p, q)
			Start(x, p, q, o, v)
			time.Sleep(20 * time.Second)

			end := time.Now().Add(stall)
			time.AfterFunc(stall, s.Network.Block(simnet.Between("P", "V")))
			o.Process.Kill()
			unblock := s.Network.Block(simnet.Between("O", "Q"))
			Start(o)
			time.Sleep(1500 * time.Millisecond)
			o.Process.Kill()
			unblock()
			Start(o)
			time.Sleep(time.Until(end) - 200*time.Millisecond)

			if refused := countRefused(s, v, "q", 40); refused > 1 {
				s.Errorf("%d of 40 messages from V were not accepted, want at most 1", refused)
			}
		})
	}
}

// The network is O-P-V and O-Q-V. A consumer leaves O while the path through P is stalled, O restarts, and the consumer returns. The
// address update of the exited process then arrives at V, with the sequence number that the live process will use next.
func TestLateAddressUpdateAfterRestart(t *testing.T) {
	const stall = 10 * time.Second
	for name, stalled := range map[string]simnet.Paths{"connection": simnet.Between("P", "V"), "router": simnet.Around("P")} {
		Simulated(t, name, func(s *Simulation) {
			p, q := Interior(s, "P"), Interior(s, "Q")
			o, v := Interior(s, "O").Join(p, q), Interior(s, "V").Join(p, q)
			Start(p, q, o, v)
			consumer := o.Connect(s)
			consumer.Receiver("orders")
			time.Sleep(20 * time.Second)

			end := time.Now().Add(stall)
			time.AfterFunc(stall, s.Network.Block(stalled))
			consumer.Conn.Close()
			time.Sleep(500 * time.Millisecond)
			o.Process.Terminate(s)
			Start(o)
			o.Connect(s).Receiver("orders").AcceptAll()
			time.Sleep(time.Until(end) + 500*time.Millisecond)
			o.Connect(s).Receiver("invoices").AcceptAll()
			time.Sleep(5 * time.Second)

			for _, address := range []string{"orders", "invoices"} {
				if refused := countRefused(s, v, address, 3); refused > 0 {
					s.Errorf("%d of 3 messages from V to %s were not accepted", refused, address)
				}
			}
		})
	}
}

// The host is lost again while a sender waits for the creator, which is farther away, to create the queue again (QUEUE 8.3).
func TestSenderKeepsATemporaryQueueThroughTwoRestarts(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		far, near := Interior(t, "F"), Interior(t, "N")
		host := Interior(t, "H", QueueSection("atH")).Join(far, near)
		Start(far, near, host)
		AwaitQueue(t, far.Clients, "atH")
		AwaitQueue(t, near.Clients, "atH")
		s := near.Connect(t).Sender(Named, far.Connect(t).Temporary("temporary-queue"))
		s.Put(Text("before"))
		probe := near.Connect(t).Sender(Named, "atH")
		host.Process.Kill()
		time.Sleep(10 * time.Second)
		t.Cleanup(t.Network.Delay(simnet.Between("F", "H"), 100*time.Millisecond))
		Start(host)
		probe.PutWithRetry(Text("reachable"))
		time.Sleep(50 * time.Millisecond)
		host.Process.Kill()
		time.Sleep(10 * time.Second)
		Start(host)
		time.Sleep(15 * time.Second)
		s.Put(Text("after"))
	})
}
