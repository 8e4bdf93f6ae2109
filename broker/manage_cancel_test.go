package broker

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"qdrouter/amqp"
	"qdrouter/broker/queue"
)

func TestRequestThatTheDiskDoesNotAnswerIsCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := heldStore{make(chan func(error), 10)}
		b, err := New(Options{Name: "b", Store: s})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		was := queue.Definition{Name: "q", Durable: true}
		go func() { (<-s.held)(nil) }()
		if err := b.CreateFor("", was); err != nil {
			t.Fatal(err)
		}
		for _, err := range []error{
			b.UpdateFor("", queue.Definition{Name: "q", Durable: true, MaxCount: 5}),
			b.CreateFor("", queue.Definition{Name: "new", Durable: true}),
		} {
			if err == nil || !strings.Contains(err.Error(), "cancelled") {
				t.Errorf("got the error %v, want a cancellation", err)
			}
		}
		for _, when := range []string{"before", "after"} {
			if queues := b.Queues(); len(queues) != 1 || queues[0].Definition != was {
				t.Errorf("%s the disk answers, the queues are %+v, want only the unchanged q", when, queues)
			}
			for len(s.held) > 0 {
				(<-s.held)(nil)
			}
			synctest.Wait()
		}
	})
}

func TestNewLastValueKeyIsNotCancelledOnceItRemovesMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := heldStore{make(chan func(error), 10)}
		b, err := New(Options{Name: "b", Store: s})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		go func() { (<-s.held)(nil); (<-s.held)(nil) }()
		if err := b.CreateFor("", queue.Definition{Name: "q", Durable: true}); err != nil {
			t.Fatal(err)
		}
		payload := (&amqp.Message{ApplicationProperties: amqp.Map{{Key: "k", Value: "a"}}}).Append(nil)
		if err := b.executeOnQueue("q", func(k *core, n *node) error {
			for range 2 {
				batch := k.batchFor(n, true)
				batch.ops, _ = n.q.Propose(batch.ops, &queue.Message{Payload: payload, Size: uint32(len(payload)), Durable: true})
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		if err := b.UpdateDropping("", queue.Definition{Name: "q", Durable: true, LastValueKey: "k"}); !errors.Is(err, errDiskTimeout) {
			t.Errorf("got the error %v, want %v", err, errDiskTimeout)
		}
		for len(s.held) > 0 {
			(<-s.held)(nil)
			synctest.Wait()
		}
		if q, _ := b.Queue("q"); q.Count != 1 || q.Definition.LastValueKey != "k" {
			t.Errorf("the queue has %d messages and the key %q, want 1 and k", q.Count, q.Definition.LastValueKey)
		}
	})
}
