package broker_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
	"qdrouter/internal/selector"
	"qdrouter/internal/testkit/testsize"
)

// watchedStore records the most operations that were in flight at once, and the number of reads.
type watchedStore struct {
	*store.Store
	inFlight, peak, reads atomic.Int64
}

func (s *watchedStore) Apply(ops []queue.Op, done func(error)) {
	n := int64(len(ops))
	s.peak.Store(max(s.peak.Load(), s.inFlight.Add(n)))
	s.Store.Apply(ops, func(err error) {
		s.inFlight.Add(-n)
		done(err)
	})
}

func (s *watchedStore) ApplyLazily(ops []queue.Op, done func(error)) { s.Apply(ops, done) }

func (s *watchedStore) Read(q queue.ID, seqs []queue.Seq, f func(queue.Seq, []byte)) error {
	s.reads.Add(1)
	return s.Store.Read(q, seqs, f)
}

func TestMassExpiryKeepsPaceWithTheStore(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	const n = 30_000
	for _, to := range []string{"", "expired"} {
		dir := t.TempDir()
		s, err := store.Open(dir, store.Options{})
		mustSucceed(t, err)
		mustSucceed(t, s.Load(func([]queue.Op) error { return nil }))
		ops := []queue.Op{
			{Kind: queue.Declare, Queue: 1, Seq: 1, Definition: &queue.Definition{Name: "q", Durable: true, ExpiryAddress: to}},
			{Kind: queue.Declare, Queue: 2, Seq: 1, Definition: &queue.Definition{Name: "expired", Durable: true}},
		}
		payload := durableMessage("m")
		m := &queue.Message{Payload: payload, Size: uint32(len(payload)), Durable: true, Expires: time.Now().UnixMilli()}
		for seq := range queue.Seq(n) {
			ops = append(ops, queue.Op{Kind: queue.Enqueue, Queue: 1, Seq: seq + 1, Message: m})
		}
		stored := make(chan error)
		s.Apply(ops, func(err error) { stored <- err })
		mustSucceed(t, <-stored)
		mustSucceed(t, s.Close())

		s, err = store.Open(dir, store.Options{Memory: 1})
		mustSucceed(t, err)
		watched := &watchedStore{Store: s}
		b, _ := start(t, broker.Options{Store: watched, Memory: 1})
		until(t, "all messages to expire", func() bool { q, _ := b.Queue("q"); return q.Dequeued[queue.Expired] == n })
		if got := depth(b, "expired"); to != "" && got != n {
			t.Errorf("%d messages are in the expiry queue, want %d", got, n)
		}
		if peak, reads := watched.peak.Load(), watched.reads.Load(); peak > 10_000 || reads > n/100 {
			t.Errorf("expiryAddress %q: %d operations were in flight at once, and there were %d reads", to, peak, reads)
		}
	}
}

func TestRejectedMessagesOnDiskAreDeadLetteredInOrder(t *testing.T) {
	t.Parallel()
	const n = 5000
	b, addr := start(t, broker.Options{Dir: t.TempDir(), Memory: 1, LinkCapacity: n},
		queue.Definition{Name: "q", Durable: true, DeadLetterAddress: "dead"}, queue.Definition{Name: "dead", Durable: true})
	enqueueAll(t, addr, "q", durableMessage("first"), durableMessage("second"))
	fill(t, b, addr, "q", n-2, durableMessage("m"))
	p := takeAll(t, addr, n)
	p.send(&amqp.Disposition{Role: amqp.RoleReceiver, Last: amqp.Some[uint32](n - 1), Settled: true, State: amqp.AppendRejected(nil, nil)})
	until(t, "the dead letters", func() bool { q, _ := b.Queue("dead"); return q.Enqueued == n })
	if _, m := receiveOne(t, addr, "dead"); m.Body != "first" {
		t.Errorf("the first dead letter is %v", m.Body)
	}
}

func selectorSource(name, text string) *amqp.Source {
	s := from(name)
	s.Filter = amqp.AppendValue(nil, amqp.Map{{Key: amqp.Symbol("s"), Value: amqp.Described{Descriptor: selector.Filter, Value: text}}})
	return s
}

func TestSelectorOverItsStepBudgetEndsOnlyItsLink(t *testing.T) {
	_, addr := start(t, broker.Options{}, queue.Definition{Name: "q"})
	enqueueAll(t, addr, "q", (&amqp.Message{ApplicationProperties: amqp.Map{{Key: "p", Value: strings.Repeat("a", 50_000)}}, Body: "m"}).Append(nil))
	p := open(t, addr)
	p.receiver(0, selectorSource("q", "p LIKE '%"+strings.Repeat("a_", 5000)+"b'"))
	p.send(credit(0, 0, 1))
	if e := want[*amqp.Detach](p).Error; e.Condition != amqp.ErrCondResourceLimitExceeded || !strings.Contains(e.Description, "steps") {
		t.Errorf("the link ended with %v", e)
	}
	if _, m := receiveOne(t, addr, "q"); m.Body != "m" {
		t.Errorf("another consumer got %v", m.Body)
	}
}
