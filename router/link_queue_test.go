package router

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// A queue keeps its order through growth, wraparound and removals. Entries are found by position, and gaps take no more space than
// entries.
func TestQueue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		q := linkQueue{base: rapid.SampledFrom([]uint32{0, 1<<32 - 50}).Draw(t, "base")}
		var model []*delivery
		streams := make(map[*delivery]*stream)
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			switch rapid.IntRange(0, 3).Draw(t, "op") {
			case 0, 1:
				for range rapid.IntRange(1, 40).Draw(t, "n") {
					d := &delivery{}
					d.single[0].d = d
					streams[d] = &stream{}
					q.push(queuedDelivery{copy: &d.single[0], stream: streams[d]})
					model = append(model, d)
				}
			case 2:
				for range min(len(model), rapid.IntRange(1, 20).Draw(t, "n")) {
					q.pop()
					model = model[1:]
				}
			case 3:
				for range min(len(model), rapid.IntRange(1, 60).Draw(t, "n")) {
					i := rapid.IntRange(0, len(model)-1).Draw(t, "i")
					q.remove(q.find(uint32(model[i].single[0].id)))
					model = slices.Delete(model, i, i+1)
				}
			}
			var got []*delivery
			for it := range q.all() {
				got = append(got, it.copy.d)
			}
			if !slices.Equal(got, model) || q.len() != len(model) || (q.n == 0) != (len(model) == 0) {
				t.Fatalf("the queue has %d items that differ from the model's %d", len(got), len(model))
			}
			for _, d := range model {
				if it := q.find(uint32(d.single[0].id)); it == nil || it.copy.d != d || q.find(streams[d].position) != it {
					t.Fatalf("at %d is %v", d.single[0].id, it)
				}
			}
			if q.n > 0 && q.at(0).gap || q.gaps > 32 && q.gaps > q.len() {
				t.Fatalf("%d gaps and %d items", q.gaps, q.len())
			}
		}
		for i := q.n; i < len(q.ring); i++ {
			if q.at(i).copy != nil || q.at(i).stream != nil {
				t.Fatal("the queue still references a removed item")
			}
		}
	})
}

// A ring that a rare load has enlarged is freed when it is empty.
func TestLargeRingIsFreed(t *testing.T) {
	var q linkQueue
	for range 5000 {
		q.push(queuedDelivery{})
	}
	for range 5000 {
		q.pop()
	}
	if len(q.ring) != 0 {
		t.Errorf("an empty queue keeps a ring of %d items, want it freed", len(q.ring))
	}
	q.push(queuedDelivery{arrivedAt: 1})
	if q.len() != 1 || q.at(0).arrivedAt != 1 {
		t.Error("the queue does not work after its ring was freed")
	}
}

func TestLinkQueueShrinksBeforeItIsEmpty(t *testing.T) {
	var q linkQueue
	const burst = 16_000
	for i := range uint32(burst) {
		q.push(queuedDelivery{arrivedAt: i})
	}
	for range burst - 1 {
		q.pop()
	}
	if last := q.find(burst - 1); last == nil || last.arrivedAt != burst-1 || len(q.ring) > 16 {
		t.Errorf("the ring has %d slots for the entry %+v", len(q.ring), last)
	}
}
