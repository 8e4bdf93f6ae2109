package broker_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/amqp"
	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// After a start, a last-value queue finds the values of messages whose payloads are only on disk.
func TestLastValuesAreReadFromTheStore(t *testing.T) {
	const values = 300
	round := func(name string) (payloads [][]byte) {
		for i := range values {
			payloads = append(payloads, (&amqp.Message{
				Header: &amqp.Header{Durable: true}, ApplicationProperties: amqp.Map{{Key: "k", Value: int32(i)}}, Body: fmt.Sprint(name, i),
			}).Append(nil))
		}
		return payloads
	}
	options, d := broker.Options{Dir: t.TempDir(), Memory: 1000, Interval: 20 * time.Millisecond}, queue.Definition{Name: "q", Durable: true}
	b, addr := start(t, options, d)
	expectReplaced := func() {
		t.Helper()
		until(t, "one message for each value", func() bool { q, _ := b.Queue("q"); return q.Count == values && q.Replaced == values })
	}
	enqueueAll(t, addr, "q", append(round("first"), round("second")...)...)
	d.LastValueKey = "k"
	mustSucceed(t, b.UpdateDropping("", d))
	expectReplaced()
	mustSucceed(t, b.Close())

	b, addr = start(t, options)
	enqueueAll(t, addr, "q", round("third")...)
	consumerWith(t, addr, 1).expectNext("third0/0")
	expectReplaced()
}

// gatedStore counts the reads that have begun, and holds them until open is closed.
type gatedStore struct {
	*store.Store
	open  chan struct{}
	reads atomic.Int64
}

func (s *gatedStore) Read(q queue.ID, seqs []queue.Seq, f func(queue.Seq, []byte)) error {
	s.reads.Add(1)
	<-s.open
	return s.Store.Read(q, seqs, f)
}

func TestOnlyFewQueuesReadTheirValuesAtOnce(t *testing.T) {
	const queues = 50
	dir := t.TempDir()
	s, err := store.Open(dir, store.Options{})
	mustSucceed(t, err)
	mustSucceed(t, s.Load(func([]queue.Op) error { return nil }))
	payload := (&amqp.Message{ApplicationProperties: amqp.Map{{Key: "k", Value: "v"}}, Body: "m"}).Append(nil)
	m := &queue.Message{Payload: payload, Size: uint32(len(payload)), Durable: true}
	var ops []queue.Op
	for id := queue.ID(1); id <= queues; id++ {
		ops = append(ops, queue.Op{Kind: queue.Declare, Queue: id, Seq: 1, Definition: &queue.Definition{Name: fmt.Sprint(id), Durable: true, LastValueKey: "k"}},
			queue.Op{Kind: queue.Enqueue, Queue: id, Seq: 1, Message: m}, queue.Op{Kind: queue.Enqueue, Queue: id, Seq: 2, Message: m})
	}
	stored := make(chan error)
	s.Apply(ops, func(err error) { stored <- err })
	mustSucceed(t, <-stored)
	mustSucceed(t, s.Close())

	s, err = store.Open(dir, store.Options{Memory: 1})
	mustSucceed(t, err)
	gated := &gatedStore{Store: s, open: make(chan struct{})}
	b, _ := start(t, broker.Options{Store: gated, Memory: 1})
	release := sync.OnceFunc(func() { close(gated.open) })
	t.Cleanup(release)
	until(t, "most scans to wait", func() bool { return gated.reads.Load() > 0 && b.WaitingScans() > queues*4/5 })
	release()
	until(t, "all scans", func() bool {
		return !slices.ContainsFunc(b.Queues(), func(q broker.QueueInfo) bool { return q.Count != 1 })
	})
}
