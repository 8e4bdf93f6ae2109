package outages

import (
	"fmt"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The turn passes between the shards after each commit, also when the consumer has replaced one that left with an open transaction
// (QUEUE 5.11).
func TestSuccessorOfATransactedConsumerEmptiesAllShards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 6
		n := StartGroupShards(t, Attributes{})
		out := n.Hub.Connect(t).Sender(Named, "q")
		for i := range count {
			out.Send(InGroup(n.Groups[i%2], fmt.Sprint(i)))
		}
		time.Sleep(time.Second)
		first := n.Edge.Connect(t)
		abandoned, leaving := first.Controller().Declare(), first.Receiver("q")
		leaving.Grant(1)
		abandoned.Acknowledge(leaving.Receive(1)[0])
		first.Conn.Close()

		s := n.Edge.Connect(t)
		control, in := s.Controller(), s.Receiver("q")
		for range count {
			x := control.Declare()
			in.Replenish(1)
			x.Acknowledge(in.Receive(1)[0])
			x.Commit()
		}
		for _, shard := range n.Shards {
			shard.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0})
		}
	})
}
