package broker_test

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"qdrouter/broker"
	"qdrouter/broker/queue"
	"qdrouter/broker/store"
)

// Earlier releases stored queues under names that are not UTF-8, or not in canonical form. Each of them opens with its messages.
func TestStoredQueuesWithAmbiguousNamesOpenWhole(t *testing.T) {
	dir := t.TempDir()
	s, err := store.Open(dir, store.Options{})
	mustSucceed(t, err)
	mustSucceed(t, s.Load(func([]queue.Op) error { return nil }))
	var state queue.State
	for _, name := range []string{"m\xfcller", "m\xf6ller", "a..", "a"} {
		ops, q, err := state.Declare(nil, &queue.Definition{Name: name, Durable: true})
		mustSucceed(t, err)
		payload := annotatedMessage("m", "x-opt-any", true)
		ops = q.Place(ops, 1, &queue.Message{Payload: payload, Size: uint32(len(payload)), Durable: true})
		done := make(chan error)
		s.Apply(ops, func(err error) { done <- err })
		mustSucceed(t, <-done)
	}
	mustSucceed(t, s.Close())

	var shadowed atomic.Int32
	logf := func(format string, args ...any) {
		if strings.HasPrefix(fmt.Sprintf(format, args...), `no client can reach "a..", because its address leads to "a"`) {
			shadowed.Add(1)
		}
	}
	b, _ := start(t, broker.Options{Dir: dir, Logf: logf}, queue.Definition{Name: "rescued", Durable: true})
	if n := shadowed.Load(); n != 1 {
		t.Errorf("the queue that no client can reach is logged %d times", n)
	}
	var names []string
	for _, q := range b.Queues() {
		if name := q.Definition.Name; name != "rescued" {
			names = append(names, name)
			if n, err := b.MoveSelected("", name, "rescued", broker.Selection{}, 0); n != 1 || err != nil {
				t.Errorf("%q has given %d messages, %v", name, n, err)
			}
		}
	}
	if want := []string{"a", "a..", "m\uFFFDller", "m\uFFFDller~1"}; !slices.Equal(names, want) {
		t.Errorf("the queues are %q, want %q", names, want)
	}
}
