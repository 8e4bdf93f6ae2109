package delivery

import (
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.8. Each case starts a second after "q" has accepted the messages "a" and "b", which lack the durable flag.
func TestCrashKeepsMessagesWithoutTheDurableFlag(t *testing.T) {
	t.Parallel()
	type contents map[string][]string
	reject := func(s *Session) { s.Receiver("q").Fetch("a").Settle(amqp.AppendRejected(nil, nil)) }
	transact := func(s *Session) *Txn {
		x := s.Controller().Declare()
		x.Acknowledge(s.Receiver("q").Fetch("a"))
		x.Post(s.Sender(Named, "other"), Text("c"), Text("d"))
		return x
	}
	for _, c := range []struct {
		name string
		act  func(*Session)
		want contents
	}{
		{"waiting", func(*Session) {}, contents{"q": {"a", "b"}}},
		{"among durable ones", func(s *Session) { s.Sender(Named, "q").Put(Text("c"), Durable("d"), Text("e")) }, contents{"q": {"a", "b", "c", "d", "e"}}},
		{"published", func(s *Session) { s.Sender(Named, "news").Put(Text("c")) }, contents{"news::1": {"c"}, "news::2": {"c"}}},
		{"acquired", func(s *Session) { s.Receiver("q").Fetch("a") }, contents{"q": {"a", "b"}}},
		{"accepted", func(s *Session) { Accept(s.Receiver("q").Fetch("a")) }, contents{"q": {"b"}}},
		{"dead-lettered", reject, contents{"q": {"b"}, "other": {"a"}}},
		{"committed", func(s *Session) { transact(s).Commit() }, contents{"q": {"b"}, "other": {"c", "d"}}},
		{"not committed", func(s *Session) { transact(s) }, contents{"q": {"a", "b"}, "other": nil}},
	} {
		Simulated(t, c.name, func(t *Simulation) {
			r := startWithTransientBacklog(t)
			c.act(r.Connect(t))
			crashAfter(time.Second, r)
			for name, bodies := range c.want {
				r.Connect(t).Receiver(name).ExpectOnly(bodies...)
			}
		})
	}
	Simulated(t, "during a move", func(t *Simulation) {
		r := startWithTransientBacklog(t)
		reject(r.Connect(t))
		crashAfter(20*time.Millisecond, r)
		s := r.Connect(t)
		if got := Bodies(append(s.Receiver("q").Drain(9), s.Receiver("other").Drain(9)...)); len(got) != 2 {
			t.Errorf("the queues have %v, want a and b", got)
		}
	})
	Simulated(t, "the delivery count has the failure and the crash", func(t *Simulation) {
		r := startWithTransientBacklog(t)
		FailDelivery(r.Connect(t).Receiver("q").Fetch("a"))
		crashAfter(time.Second, r)
		ExpectDeliveryCount(r.Connect(t).Receiver("q").Fetch("a"), 2)
	})
}

func startWithTransientBacklog(t *Simulation) *Router {
	r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "deadLetterAddress": "other"}), QueueSection("other"),
		TopicSection("news"), Section("subscription", Attributes{"name": "news::1"}), Section("subscription", Attributes{"name": "news::2"}))
	Start(r)
	r.Connect(t).Sender(Named, "q").Put(Text("a"), Text("b"))
	time.Sleep(time.Second)
	return r
}

func crashAfter(d time.Duration, r *Router) {
	time.Sleep(d)
	r.Process.Kill()
	Start(r)
}

// QUEUE 9.8.
func TestMessagesWithoutTheDurableFlagWaitForNoSync(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = 200 * time.Millisecond
		s := startWithTransientBacklog(t).Connect(t)
		producer, consumer := s.Sender(Named, "q"), s.Receiver("q")
		for i := range 30 {
			body, began := []string{"a", "b"}[i%2], time.Now()
			producer.Put(Text(body))
			d := consumer.Fetch(body)
			d.Update(amqp.StateAccepted)
			d.AwaitSettlement()
			if took := time.Since(began); took > 20*time.Millisecond {
				t.Fatalf("message %d took %v, want only the network's time", i, took)
			}
			time.Sleep(70 * time.Millisecond)
		}
	})
}

// QUEUE 9.8: one write cannot hold all the moved messages, so the removals must wait for the last write.
func TestCrashDuringALargeMoveLosesNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		const count = 28
		t.DiskLatency = 100 * time.Millisecond // for each megabyte
		r := startWithTransientBacklog(t)
		r.Connect(t).Sender(Named, "q").Put(slices.Repeat([]*amqp.Message{Text(LargeBody(1 << 20))}, count-2)...)
		time.Sleep(10 * time.Second)
		r.Agent(t).Must("MOVE", "queue", "q", Attributes{"to": "other"})
		crashAfter(2500*time.Millisecond, r) // between the two writes
		b := r.Process.(*SimProcess).Broker("broker")
		source, _ := b.Queue("q")
		target, _ := b.Queue("other")
		if source.Count != count && target.Count != count {
			t.Errorf("the queues have %d and %d messages, want all %d in one of them", source.Count, target.Count, count)
		}
	})
}

// QUEUE 9.8: a durable message makes the rest of a move use the store at once, while earlier messages still wait to be written.
func TestCrashAfterAMixedMoveLosesNothing(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		t.DiskLatency = 100 * time.Millisecond
		r := startWithTransientBacklog(t)
		out := r.Connect(t).Sender(Named, "q")
		out.Put(slices.Repeat([]*amqp.Message{Text(LargeBody(1 << 20))}, 24)...)
		out.Put(Durable("durable"), Text("last"))
		time.Sleep(10 * time.Second)
		r.Agent(t).Must("MOVE", "queue", "q", Attributes{"to": "other"})
		crashAfter(0, r)
		s := r.Connect(t)
		if got := Bodies(slices.Concat(s.Receiver("q").Drain(100), s.Receiver("other").Drain(100))); !slices.Contains(got, "last") {
			t.Error("the last message is in neither queue")
		}
	})
}

// QUEUE 9.8: the consumer's router remembers an acknowledgement until the copy is removed from the disk.
func TestCrashRepeatsNoAcknowledgedCopy(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		host.Connect(t).Sender(Named, "q").Put(Text("a"), Text("b"), Text("c"), Text("d"))
		in := access.Connect(t).Receiver("q")
		time.Sleep(time.Second)
		host.Process.(*SimProcess).Stalled.Store(true)
		for _, body := range []string{"a", "b", "c"} {
			Accept(in.Fetch(body))
			time.Sleep(10 * time.Millisecond)
		}
		crashAfter(0, host)
		in.Fetch("d")
	})
}
