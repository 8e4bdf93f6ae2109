package outages

import (
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.5
func TestSynchronousMessageTakesOneRaftEntry(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		const messages = 200
		c := NewCluster(t, []string{Section("queue", Attributes{"name": "q"})})
		Start(c.Members...)
		leader := c.AwaitLeader()
		member := leader.Process.(*SimProcess).Cluster("broker")
		s := leader.Connect(t)
		in, out := s.Receiver("q"), s.Sender(Named, "q")
		in.Grant(2 * messages)
		time.Sleep(time.Second)
		before := member.Status().Committed
		for range messages {
			out.Put(Durable("m"))
			in.Receive(1)[0].Settle(amqp.StateAccepted)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		if entries := member.Status().Committed - before; entries > messages+10 {
			t.Errorf("%d messages have taken %d entries", messages, entries)
		}
		if q, _ := leader.Process.(*SimProcess).Broker("broker").Queue("q"); q.Acquired != 0 {
			t.Errorf("the last dequeue is not committed: %+v", q.Stats)
		}
	})
}

// QUEUE 9.5
func TestGroupMovesWithoutWaitingForALazyDequeue(t *testing.T) {
	t.Parallel()
	Simulate(t, 100*time.Microsecond, func(t *Simulation) {
		c := NewCluster(t, []string{Section("queue", Attributes{"name": "q"})})
		Start(c.Members...)
		s := c.AwaitLeader().Connect(t)
		s.Sender(Named, "q").Put(InGroup("g", "1"), InGroup("g", "2"))
		first, next := s.Receiver("q"), s.Receiver("q")
		d := first.Fetch("1")
		next.Grant(1)
		time.Sleep(time.Second)
		began := time.Now()
		Accept(d)
		first.Detach()
		next.Receive(1)
		if took := time.Since(began); took >= 5*time.Millisecond {
			t.Errorf("the group has moved after %v", took)
		}
	})
}
