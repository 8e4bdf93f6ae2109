package delivery

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	. "qdrouter/tests/internal/client"
	. "qdrouter/tests/internal/testbed"
)

// QUEUE 9.8. Each case starts when "q" has accepted the messages "a" and "b", which lack the durable flag.
func TestCrashKeepsMessagesWithoutTheDurableFlag(t *testing.T) {
	t.Parallel()
	type contents map[string][]string
	settle := func(s *Session, outcome amqp.Raw) {
		d := s.Receiver("q").Fetch("a")
		d.Update(outcome)
		d.AwaitSettlement()
	}
	reject := func(s *Session) { settle(s, amqp.AppendRejected(nil, nil)) }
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
		{"accepted", func(s *Session) { settle(s, amqp.StateAccepted) }, contents{"q": {"b"}}},
		{"dead-lettered", reject, contents{"q": {"b"}, "other": {"a"}}},
		{"committed", func(s *Session) { transact(s).Commit() }, contents{"q": {"b"}, "other": {"c", "d"}}},
		{"not committed", func(s *Session) { transact(s) }, contents{"q": {"a", "b"}, "other": nil}},
	} {
		Simulated(t, c.name, func(t *Simulation) {
			r := startWithUnflaggedBacklog(t)
			c.act(r.Connect(t))
			crashAfter(0, r)
			for name, bodies := range c.want {
				r.Connect(t).Receiver(name).ExpectOnly(bodies...)
			}
		})
	}
	Simulated(t, "the delivery count has the failure and the crash", func(t *Simulation) {
		r := startWithUnflaggedBacklog(t)
		FailDelivery(r.Connect(t).Receiver("q").Fetch("a"))
		crashAfter(time.Second, r)
		ExpectDeliveryCount(r.Connect(t).Receiver("q").Fetch("a"), 2)
	})
}

func startWithUnflaggedBacklog(t *Simulation) *Router {
	r := Standalone(t, StoreSection(t), Section("queue", Attributes{"name": "q", "deadLetterAddress": "other"}), QueueSection("other"),
		TopicSection("news"), Section("subscription", Attributes{"name": "news::1"}), Section("subscription", Attributes{"name": "news::2"}))
	Start(r)
	r.Connect(t).Sender(Named, "q").Put(Text("a"), Text("b"))
	return r
}

func crashAfter(d time.Duration, r *Router) {
	time.Sleep(d)
	r.Process.Kill()
	Start(r)
}

// QUEUE 9.8.
func TestOnlyDurableQueuesWaitForASync(t *testing.T) {
	t.Parallel()
	const sync = 200 * time.Millisecond
	for _, c := range []struct {
		name, address string
		receiver      []LinkOption
		waits         bool
	}{
		{"durable queue", "q", nil, true},
		{"queue in memory", "scratch", nil, false},
		{"durable subscription", "news", []LinkOption{DurableSubscriber("d")}, true},
		{"non-durable subscription", "news", nil, false},
	} {
		Simulated(t, c.name, func(t *Simulation) {
			t.DiskLatency = sync
			r := Standalone(t, StoreSection(t), QueueSection("q"), Section("queue", Attributes{"name": "scratch", "durable": false}), TopicSection("news"))
			Start(r)
			s := r.Connect(t)
			producer, consumer := s.Sender(Named, c.address), s.Receiver(c.address, c.receiver...)
			time.Sleep(10 * sync) // the attaches are stored
			began := time.Now()
			producer.Put(Text("a"))
			if took := time.Since(began); (took > sync/4) != c.waits {
				t.Errorf("the message was accepted after %v, and a sync takes %v; want a wait: %t", took, sync, c.waits)
			}
			if header := consumer.Fetch("a").Message.Header; header != nil && header.Durable {
				t.Error("the consumer sees the durable flag, which the sender has not set")
			}
		})
	}
}

// QUEUE 9.8: a large move takes several commits, and each message is in exactly one queue after any of them.
func TestCrashDuringOrAfterAMoveLosesNothing(t *testing.T) {
	t.Parallel()
	const count = 28
	for _, least := range []int64{1, count / 2, count} {
		Simulated(t, fmt.Sprint("after ", least, " messages"), func(t *Simulation) {
			t.DiskLatency = 100 * time.Millisecond
			r := startWithUnflaggedBacklog(t)
			want := []string{"a", "b"}
			out := r.Connect(t).Sender(Named, "q")
			for i := len(want); i < count; i++ {
				want = append(want, fmt.Sprint(i, LargeBody(1<<20)))
				out.Put([]*amqp.Message{Text(want[i]), Durable(want[i])}[i%2])
			}
			b := r.Process.(*SimProcess).Broker("broker")
			if least == count {
				r.Agent(t).Must("MOVE", "queue", "q", Attributes{"to": "other"})
			} else {
				go b.MoveSelected("", "q", "other", broker.Selection{}, 0) // The crash makes it fail.
			}
			for q, _ := b.Queue("other"); q.Count < least; q, _ = b.Queue("other") {
				time.Sleep(time.Millisecond)
			}
			crashAfter(0, r)
			s := r.Connect(t)
			moved, left := Bodies(s.Receiver("other").Drain(100)), Bodies(s.Receiver("q").Drain(100))
			if !slices.Equal(slices.Concat(moved, left), want) || (len(left) == 0) != (least == count) {
				t.Errorf("%d messages are moved and %d are left, want each of %d once and in order", len(moved), len(left), count)
			}
		})
	}
}

// QUEUE 9.8: the consumer's router remembers an acknowledgement until the message is removed from the disk.
func TestCrashRepeatsNoAcknowledgedMessage(t *testing.T) {
	t.Parallel()
	Simulate(t, time.Millisecond, func(t *Simulation) {
		host, access := StartHostAndAccess(t, nil)
		host.Connect(t).Sender(Named, "q").Put(Text("a"), Text("b"), Text("c"), Text("d"))
		in := access.Connect(t).Receiver("q")
		held := []*Delivery{in.Fetch("a"), in.Fetch("b"), in.Fetch("c")}
		time.Sleep(time.Second)
		host.Process.(*SimProcess).Stalled.Store(true)
		for _, d := range held {
			Accept(d)
			time.Sleep(10 * time.Millisecond)
		}
		crashAfter(0, host)
		in.Fetch("d")
	})
}
