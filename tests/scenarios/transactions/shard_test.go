package transactions

import (
	"fmt"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// The tests in this file cover QUEUE 5.11.

// startFilledShards starts two shards, each with the messages "SHARD NUMBER" of one group. One failed delivery drops a message.
func startFilledShards(t *Simulation, count int) *GroupShards {
	n := StartGroupShards(t, Attributes{"maxDeliveryAttempts": 1})
	out := n.Hub.Connect(t).Sender(Named, "q")
	for i := range 2 * count {
		out.Send(InGroup(n.Groups[i%2], fmt.Sprint(i%2, i/2)))
	}
	time.Sleep(time.Second)
	return n
}

func TestShardsTakeTurnsAtABatchingConsumer(t *testing.T) {
	t.Parallel()
	const batch, count = 7, 280
	for _, prefetch := range []int{0, 1, 25, 1000} {
		Simulated(t, fmt.Sprint("prefetch ", prefetch), func(t *Simulation) {
			n := startFilledShards(t, count)
			s := n.Edge.Connect(t)
			control, in := s.Controller(), s.Receiver("q")
			var next [2]int
			for range 2 * count / batch {
				x := control.Declare()
				for range batch {
					var got []*Delivery
					if prefetch == 0 {
						got = in.Drain(1)
					} else {
						in.Replenish(prefetch)
						got = in.Receive(1)
					}
					if len(got) == 0 {
						t.Fatalf("a drain finds nothing after %v messages", next)
					}
					shard := got[0].Body()[0] - '0'
					in.Check(got, []string{fmt.Sprint(shard, next[shard])})
					ExpectDeliveryCount(got[0], 0)
					next[shard]++
					x.Acknowledge(got[0])
				}
				x.Commit()
				if lead := max(next[0]-next[1], next[1]-next[0]); lead > 150+prefetch {
					t.Fatalf("a shard starves: %v", next)
				}
			}
			n.ExpectDepths(t, 0, 0)
		})
	}
}

func TestConsumerOutsideTheTransactionsOfItsSessionGetsAllShards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s := startFilledShards(t, 5).Edge.Connect(t)
		s.Controller()
		in := s.Receiver("q")
		in.Grant(10)
		Accept(in.Receive(1)...)
		in.Receive(9)
	})
}

func TestConsumerThatHasAcknowledgedNothingGetsAllShards(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		s := startFilledShards(t, 5).Edge.Connect(t)
		s.Controller()
		in := s.Receiver("q")
		time.Sleep(time.Second)
		in.Grant(10)
		in.Receive(10)
	})
}

func TestSlowTransactedConsumerLosesAtMostOneCommit(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startFilledShards(t, 6)
		s := n.Edge.Connect(t)
		control, in := s.Controller(), s.Receiver("q")
		in.Grant(100)
		time.Sleep(time.Minute)
		x := control.Declare()
		for _, d := range in.Receive(12) {
			x.Acknowledge(d)
		}
		x.ExpectFailedCommit()
		for range 2 {
			x = control.Declare()
			for _, d := range in.Receive(6) {
				x.Acknowledge(d)
			}
			x.Commit()
		}
		n.ExpectDepths(t, 0, 0)
	})
}

func TestConsumersOfOneTransactionShareTheirTurn(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := startFilledShards(t, 3)
		s := n.Edge.Connect(t)
		control, failures := s.Controller(), 0
		var consumers []*Receiver
		for _, group := range n.Groups {
			consumers = append(consumers, s.Receiver("q", WithSelector("JMSXGroupID = '"+group+"'")))
		}
		time.Sleep(time.Second)
		for range 10 {
			x := control.Declare()
			for _, in := range consumers {
				for _, d := range in.Drain(10) {
					x.Acknowledge(d)
				}
			}
			if x.Discharge(false).Code != amqp.CodeAccepted {
				failures++
			}
		}
		if failures > 1 {
			t.Errorf("%d commits have failed", failures)
		}
		for _, shard := range n.Shards {
			shard.Agent(t).Await("queue", "q", Attributes{"msgDepth": 0, "deadLettered": 0})
		}
	})
}

func TestShardedConsumerThatSendsToAnotherBrokerIsDetached(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		n := StartGroupShards(t, Attributes{"maxDeliveryAttempts": 1})
		n.Shards[1].AddSection(QueueSection("results"))
		AwaitQueue(t, n.Edge.Clients, "results")
		s := n.Edge.Connect(t)
		control, in, out := s.Controller(), s.Receiver("q"), s.Sender(Named, "results")
		s.Sender(Named, "q").Put(InGroup(n.Groups[0], "job"))
		for range 3 {
			x := control.Declare()
			x.Acknowledge(in.Fetch("job"))
			out.Send(Text("result"), x.Enlist)
			x.ExpectFailedCommit()
		}
		in.ExpectDetach(amqp.ErrCondNotAllowed)
		n.Edge.ExpectQueued("q", "job")
	})
}
