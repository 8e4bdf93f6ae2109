package broker

import (
	"strings"
	"testing"
	"testing/synctest"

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
		if err := b.Create(was); err != nil {
			t.Fatal(err)
		}
		for _, err := range []error{
			b.Update(queue.Definition{Name: "q", Durable: true, MaxCount: 5}),
			b.Create(queue.Definition{Name: "new", Durable: true}),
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
