package store

import (
	"fmt"
	"slices"
	"testing"

	"qdrouter/broker/queue"
	"qdrouter/internal/testkit/alloctest"
	"qdrouter/internal/testkit/testsize"
)

func openForDefinitions(t *testing.T, dir string) (s *Store, apply func(...queue.Op)) {
	s, err := Open(dir, Options{Indexed: true})
	if err != nil {
		t.Fatal(err)
	}
	return s, func(ops ...queue.Op) {
		done := make(chan error, 1)
		s.Apply(ops, func(err error) { done <- err })
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	}
}

func declaration(id queue.ID, name string) queue.Op {
	return queue.Op{Kind: queue.Declare, Queue: id, Definition: &queue.Definition{Name: name, Durable: true}}
}

func TestStoreRemembersItsLatestChanges(t *testing.T) {
	s, apply := openForDefinitions(t, t.TempDir())
	defer s.Close()
	apply(declaration(1, "a"), declaration(2, "b"))
	since := s.Declared()
	apply(queue.Op{Kind: queue.Delete, Queue: 1}, queue.Op{Kind: queue.Set, Queue: 2, Definition: &queue.Definition{Name: "b", Durable: true, Role: queue.Copy}})
	if names, now, complete := s.ChangedSince(since); !slices.Equal(names, []string{"a", "b"}) || now != s.Declared() || !complete {
		t.Errorf("got %v, %d, %t; want a and b", names, now, complete)
	}
	_, hasA := s.Definition("a")
	if b, _ := s.Definition("b"); hasA || b.Role != queue.Copy || s.HasRole(func(r queue.Role) bool { return r != queue.Copy }) {
		t.Errorf("a exists: %t; b is %+v; want only b, as a replica", hasA, b)
	}
	var many []queue.Op
	for id := queue.ID(3); id < 2*minRecentChanges; id++ {
		many = append(many, declaration(id, "c"), queue.Op{Kind: queue.Delete, Queue: id})
	}
	apply(many...)
	if _, _, complete := s.ChangedSince(since); complete {
		t.Error("the store remembers changes without a bound")
	}
	if names, _, _ := s.ChangedSince(s.Declared() - minRecentChanges); len(names) != minRecentChanges {
		t.Errorf("the store remembers %d changes, want %d", len(names), minRecentChanges)
	}
}

func TestLoadDecodesOnlyTheDefinitionsThatHaveChangedSinceOpen(t *testing.T) {
	testsize.Heavy(t)
	const queues = 5000
	dir := t.TempDir()
	s, apply := openForDefinitions(t, dir)
	var ops []queue.Op
	for id := range queue.ID(queues) {
		ops = append(ops, declaration(id+1, fmt.Sprint("q", id+1)))
	}
	apply(ops...)
	load := func() (maxCount int64, bytes int64) {
		if err := s.Checkpoint(); err != nil {
			t.Fatal(err)
		}
		bytes = alloctest.Bytes(func() {
			err := s.Load(func(ops []queue.Op) error {
				for _, op := range ops {
					if op.Kind == queue.Declare {
						maxCount += op.Definition.MaxCount
					}
				}
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
		return maxCount, bytes
	}
	_, decoding := load()
	s.Close()
	s, apply = openForDefinitions(t, dir)
	defer s.Close()
	apply(queue.Op{Kind: queue.Set, Queue: 1, Definition: &queue.Definition{Name: "q1", Durable: true, MaxCount: 7}})
	if maxCount, bytes := load(); maxCount != 7 || bytes > decoding*2/3 {
		t.Errorf("maxCount is %d, want 7; Load has allocated %d bytes, and %d when it decoded all", maxCount, bytes, decoding)
	}
}
