package distance

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
	. "qdrouter/tests/internal/testbed"
)

// Large messages of several clients arrive slowly over an uplink, while clients of the edge router fill its memory (RT F94a).
func TestUplinkIsNotClosedForMessagesThatArriveSlowly(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		hub := Interior(t, "H")
		edge := Edge(t, "E", QueueSection("queue")).Join(hub)
		edge.Settings = Attributes{"messageMemory": fmt.Sprint(smallMemory)}
		Start(hub, edge)
		hub.AwaitOnline(edge)
		defer t.Network.Limit(simnet.Between("H", "E"), 32_000)()
		for range 8 {
			hub.Connect(t).Sender(Named, "queue").Send(Text(LargeBody(120 << 10)))
		}
		time.Sleep(10 * time.Second)
		for range 60 {
			s := edge.Connect(t)
			for range 2 {
				s.Sender(Anonymous, "nowhere").Prepare(Text(LargeBody(100 << 10))).SendUpTo(99 << 10)
			}
		}
		time.Sleep(10 * time.Second)
		if log := strings.Join(edge.Process.(*SimProcess).Log(), "\n"); strings.Contains(log, "to interior lost") {
			t.Fatal("the edge router has closed its uplink")
		}
	})
}
