package queues

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/tests/internal/simnet"
)

// countRefused sends a message to an address once a second, and returns how many were not accepted.
func countRefused(s *simulation, from *router, address string, messages int) (refused int) {
	producer := from.connect(s).sender(anonymous, address)
	for range messages {
		if producer.send(text("x")).outcome().code != amqp.CodeAccepted {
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
		simulated(t, fmt.Sprint(stall), func(s *simulation) {
			x, p, q := interior(s, "X", queueSection("q")), interior(s, "P"), interior(s, "Q")
			o, v := interior(s, "O").join(x, p, q), interior(s, "V").join(p, q)
			start(x, p, q, o, v)
			time.Sleep(20 * time.Second)

			end := time.Now().Add(stall)
			time.AfterFunc(stall, s.network.Block(simnet.Between("P", "V")))
			o.process.Kill()
			unblock := s.network.Block(simnet.Between("O", "Q"))
			start(o)
			time.Sleep(1500 * time.Millisecond)
			o.process.Kill()
			unblock()
			start(o)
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
		simulated(t, name, func(s *simulation) {
			p, q := interior(s, "P"), interior(s, "Q")
			o, v := interior(s, "O").join(p, q), interior(s, "V").join(p, q)
			start(p, q, o, v)
			consumer := o.connect(s)
			consumer.receiver("orders")
			time.Sleep(20 * time.Second)

			end := time.Now().Add(stall)
			time.AfterFunc(stall, s.network.Block(stalled))
			consumer.conn.close()
			time.Sleep(500 * time.Millisecond)
			o.process.Terminate(s)
			start(o)
			o.connect(s).receiver("orders").acceptAll()
			time.Sleep(time.Until(end) + 500*time.Millisecond)
			o.connect(s).receiver("invoices").acceptAll()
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
	simulate(t, time.Millisecond, func(t *simulation) {
		far, near := interior(t, "F"), interior(t, "N")
		host := interior(t, "H", queueSection("atH")).join(far, near)
		start(far, near, host)
		awaitQueue(t, far.clients, "atH")
		awaitQueue(t, near.clients, "atH")
		s := near.connect(t).sender(named, far.connect(t).temporary("temporary-queue"))
		s.put(text("before"))
		probe := near.connect(t).sender(named, "atH")
		host.process.Kill()
		time.Sleep(10 * time.Second)
		t.Cleanup(t.network.Delay(simnet.Between("F", "H"), 100*time.Millisecond))
		start(host)
		probe.putWithRetry(text("reachable"))
		time.Sleep(50 * time.Millisecond)
		host.process.Kill()
		time.Sleep(10 * time.Second)
		start(host)
		time.Sleep(15 * time.Second)
		s.put(text("after"))
	})
}
