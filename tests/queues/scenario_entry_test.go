package queues

import (
	"testing"
	"time"

	"qdrouter/amqp"
)

// QUEUE 9.5
func TestSynchronousMessageTakesOneRaftEntry(t *testing.T) {
	t.Parallel()
	simulate(t, 100*time.Microsecond, func(t *simulation) {
		const messages = 200
		c := newCluster(t, []string{section("queue", attributes{"name": "q"})})
		start(c.members...)
		leader := c.awaitLeader()
		member := leader.process.(*simProcess).Cluster("broker")
		s := leader.connect(t)
		in, out := s.receiver("q"), s.sender(named, "q")
		in.grant(2 * messages)
		time.Sleep(time.Second)
		before := member.Status().Committed
		for range messages {
			out.put(durable("m"))
			in.receive(1)[0].settle(amqp.StateAccepted)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(100 * time.Millisecond)
		if entries := member.Status().Committed - before; entries > messages+10 {
			t.Errorf("%d messages have taken %d entries", messages, entries)
		}
		if q, _ := leader.process.(*simProcess).Broker("broker").Queue("q"); q.Acquired != 0 {
			t.Errorf("the last dequeue is not committed: %+v", q.Stats)
		}
	})
}

// QUEUE 9.5
func TestGroupMovesWithoutWaitingForALazyDequeue(t *testing.T) {
	t.Parallel()
	simulate(t, 100*time.Microsecond, func(t *simulation) {
		c := newCluster(t, []string{section("queue", attributes{"name": "q"})})
		start(c.members...)
		s := c.awaitLeader().connect(t)
		s.sender(named, "q").put(inGroup("g", "1"), inGroup("g", "2"))
		first, next := s.receiver("q"), s.receiver("q")
		d := first.fetch("1")
		next.grant(1)
		time.Sleep(time.Second)
		began := time.Now()
		accept(d)
		first.detach()
		next.receive(1)
		if took := time.Since(began); took >= 5*time.Millisecond {
			t.Errorf("the group has moved after %v", took)
		}
	})
}
