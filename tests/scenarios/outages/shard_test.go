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

// An acknowledgement that waits for its shard also decides where the transaction's messages go (QUEUE 5.2). The sender's other
// messages are not held up.
func TestTransactionSendsToTheShardOfItsAcknowledgement(t *testing.T) {
	t.Parallel()
	type outage struct {
		*GroupShards
		txn      *Txn
		consumer *Receiver
	}
	endings := map[string]struct {
		end     func(outage)
		commits bool
	}{
		"the shard returns":     {end: func(o outage) { Start(o.Shards[1]); o.txn.Commit() }, commits: true},
		"the shard stays away":  {end: func(o outage) { o.txn.ExpectFailedCommit() }},
		"the client rolls back": {end: func(o outage) { o.txn.Rollback() }},
		"the consumer leaves":   {end: func(o outage) { o.consumer.Detach(); o.txn.ExpectFailedCommit() }},
	}
	for name, c := range endings {
		for _, kind := range []SenderKind{Named, Anonymous} {
			for _, grouped := range []bool{false, true} {
				Simulated(t, fmt.Sprintf("%s, %s, grouped %t", name, kind, grouped), func(t *Simulation) {
					n := StartGroupShards(t, Attributes{})
					s := n.Hub.Connect(t)
					s.Conn.Patience = time.Minute // a commit waits for 30 s
					out, in := s.Sender(kind, "q"), s.Receiver("q")
					out.Put(InGroup(n.Groups[1], "request"))
					request := in.Fetch("request")
					n.Shards[1].Process.Kill()
					n.Hub.AwaitOffline(n.Shards[1])

					reply := Durable("reply")
					if grouped {
						reply = InGroup(n.Groups[0], "reply")
					}
					x := s.Controller().Declare()
					x.Acknowledge(request)
					sent := out.Send(reply, x.Enlist)
					began := time.Now()
					out.Put(InGroup(n.Groups[0], "next"))
					if waited := time.Since(began); waited > time.Second {
						t.Errorf("a message outside the transaction has waited for %v", waited)
					}
					c.end(outage{n, x, in})

					if !out.Within(time.Second, sent.Answered) {
						t.Error("the transaction has ended, but its message has no outcome")
					}
					if depth := n.Depth(0); depth != 1 {
						t.Errorf("the other shard has %d messages, want only the next one", depth)
					}
					if c.commits {
						n.Hub.ConsumeInAnyOrder("q", nil, "reply", "next")
					}
				})
			}
		}
	}
}
