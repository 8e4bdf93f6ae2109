package delivery

import (
	"fmt"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// withSlowShard starts a queue with shards at routers A and B, and delays all that B and the clients' router exchange.
func withSlowShard(t *Simulation, delay time.Duration, hops int) (access, fast, slow *Router) {
	fast, slow = Interior(t, "A", QueueSection("q")), Interior(t, "B", QueueSection("q"))
	routers, next := []*Router{fast, slow}, slow
	for i := 1; i < hops; i++ {
		next = Interior(t, fmt.Sprint("H", i)).Join(next)
		routers = append(routers, next)
	}
	access = Interior(t, "X").Join(fast, next)
	Start(append(routers, access)...)
	time.Sleep(15 * time.Second)
	t.Network.Delay(simnet.Between("X", next.ID), delay)
	return access, fast, slow
}

// QUEUE 3.2: a new sender's first messages are spread over the shards, and do not all go to the one that answers first.
func TestFirstBurstIsSpreadOverTheShards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		access, fast, slow := withSlowShard(t, 20*time.Millisecond, 1)
		s := access.Connect(t).Sender(Named, "q")
		for i := range 10 {
			s.Send(Number(i))
		}
		for _, shard := range []*Router{fast, slow} {
			shard.Agent(t).Await("queue", "q", Attributes{"msgDepth": 5})
		}
	})
}

// QUEUE 3.2: a sender waits only briefly for a shard that does not answer, and not at all for one that is farther away.
func TestSlowShardDoesNotHoldUpASender(t *testing.T) {
	t.Parallel()
	for hops, limit := range map[int]time.Duration{1: 150 * time.Millisecond, 2: 50 * time.Millisecond} {
		Simulated(t, fmt.Sprint(hops, " hops"), func(t *Simulation) {
			access, fast, _ := withSlowShard(t, time.Second, hops)
			session, began := access.Connect(t), time.Now()
			session.Sender(Named, "q").Put(Durable("first"))
			if waited := time.Since(began); waited > limit {
				t.Errorf("the first message was accepted after %v of simulated time, want at most %v", waited, limit)
			}
			fast.Agent(t).Await("queue", "q", Attributes{"msgDepth": 1})
		})
	}
}
