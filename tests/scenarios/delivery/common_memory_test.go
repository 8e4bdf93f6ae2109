package delivery

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 11: backlogs pause their senders, and nothing is refused or lost.
func TestQueuesShareTheMemoryLimit(t *testing.T) {
	t.Parallel()
	const limit, size = 4 << 20, 15_000
	ForEachSenderKind(t, "", func(t *testing.T, kind SenderKind) {
		Simulate(t, time.Millisecond, func(t *Simulation) {
			r := Standalone(t, Section("broker", Attributes{"maxMemory": limit}),
				Section("queue", Attributes{"name": "first", "deadLetterAddress": "second"}), QueueSection("second"), QueueSection("results"),
				Section("queueTemplate", Attributes{"prefix": "jobs"}), TopicSection("news"), Section("subscription", Attributes{"name": "news::all"}))
			Start(r)
			s, manager, body := r.Connect(t), r.Agent(t), LargeBody(size)
			var sent []*Delivery
			counts := map[string]int{}
			for _, name := range []string{"first", "second", "jobs.1", "news"} {
				l := s.Sender(kind, name)
				for flowing := true; flowing && l.Within(time.Second, func() bool { return l.Credit() > 0 }); {
					d := l.Send(Text(body))
					sent, flowing = append(sent, d), l.Within(time.Second, d.Answered)
					counts[name]++
					if len(sent)*size > limit {
						t.Fatalf("the senders are not paused after the messages %v", counts)
					}
				}
			}
			manager.Await("queue", "second", Attributes{"flowStopped": true})
			r.AwaitLog(`the senders to "first" are paused`)
			if row := r.Query(t, "broker", "memoryUsed")[0]; Matches(row["memoryUsed"], AtMost(limit/4*3)) {
				t.Errorf("the broker has %v, want the declared queues counted", row)
			}

			consumer, x := s.Receiver("first"), s.Controller().Declare()
			consumer.Fetch(body).Settle(amqp.AppendRejected(nil, nil))
			x.Acknowledge(consumer.Fetch(body))
			x.Post(s.Sender(kind, "results"), Text(body), Text(body))
			x.Commit()

			for name, count := range map[string]int{
				"first": counts["first"] - 2, "second": counts["second"] + 1, "jobs.1": counts["jobs.1"], "news::all": counts["news"], "results": 2,
			} {
				l := s.Receiver(name)
				l.AcceptAll()
				l.Receive(count)
			}
			for _, d := range sent {
				d.ExpectOutcome(amqp.CodeAccepted)
			}
			s.Sender(kind, "first").Put(Text(body))
			manager.Await("broker", "broker", Attributes{"limitRefusals": 0, "memoryUsed": AtMost(limit / 32)})
		})
	})
}
