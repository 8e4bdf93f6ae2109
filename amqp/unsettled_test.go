package amqp

import (
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// checkUnsettled compares u with a map of what must be in it.
func checkUnsettled(t interface{ Fatalf(string, ...any) }, u *Unsettled[int], model map[Serial]int) {
	if u.Len() != len(model) {
		t.Fatalf("Len = %d, want %d", u.Len(), len(model))
	}
	got := make(map[Serial]int)
	u.All(func(id Serial, v int) bool {
		if _, twice := got[id]; twice {
			t.Fatalf("All saw %d twice", id)
		}
		got[id] = v
		return true
	})
	if !maps.Equal(got, model) {
		t.Fatalf("All saw %v, want %v", got, model)
	}
	for id, v := range model {
		if u.Get(id) != v {
			t.Fatalf("Get(%d) = %d, want %d", id, u.Get(id), v)
		}
	}
}

// rangeOf returns the ids of u in first..last.
func rangeOf(u *Unsettled[int], first, last Serial) (ids []Serial) {
	for id, _, ok := u.Next(first, last); ok; id, _, ok = u.Next(id+1, last) {
		ids = append(ids, id)
	}
	return ids
}

// checkSize checks that the memory of u is proportional to its number of deliveries.
func checkSize(t interface{ Fatalf(string, ...any) }, u *Unsettled[int]) {
	used := 0
	for _, p := range u.pages {
		if p.page != nil && p.used != 0 {
			used++
		}
	}
	if len(u.pages) > 2*used+10 {
		t.Fatalf("%d pages for the deliveries of %d", len(u.pages), used)
	}
}

// TestUnsettledIsAMap: whatever is put, taken and looked for, in any order, with stragglers, gaps
// and the wrap, Unsettled is a map that finds ranges.
func TestUnsettledIsAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var u Unsettled[int]
		model := make(map[Serial]int)
		start := Serial(rapid.Uint32Range(4294967295-30000, 4294967295).Draw(t, "start"))
		next, value := start, 0
		var begun []Serial // and not put yet
		byAge := func(a, b Serial) int { return int(a.Diff(b)) }
		any := func() Serial { // an id that is or was in use, mostly
			if len(model) > 0 && rapid.Bool().Draw(t, "live") {
				return rapid.SampledFrom(slices.SortedFunc(maps.Keys(model), byAge)).Draw(t, "id")
			}
			return start - 5 + Serial(rapid.Uint32Range(0, uint32(next-start)+10).Draw(t, "id"))
		}
		put := func(id Serial) {
			value++
			u.Put(id, value)
			model[id] = value
		}
		take := func(id Serial) {
			if got := u.Take(id); got != model[id] {
				t.Fatalf("Take(%d) = %d, want %d", id, got, model[id])
			}
			delete(model, id)
		}
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				for range rapid.SampledFrom([]int{1, 1, 3, 20, 500}).Draw(t, "n") {
					put(next)
					next++
				}
			},
			"begin": func(t *rapid.T) {
				for range rapid.SampledFrom([]int{1, 1, 3, 100}).Draw(t, "n") {
					begun = append(begun, next)
					next++
				}
			},
			"put what was begun": func(t *rapid.T) {
				for range rapid.IntRange(1, 40).Draw(t, "n") {
					if len(begun) == 0 {
						return
					}
					i := rapid.IntRange(0, len(begun)-1).Draw(t, "which")
					put(begun[i])
					begun = slices.Delete(begun, i, i+1)
				}
			},
			"skip": func(t *rapid.T) {
				next += Serial(rapid.SampledFrom([]uint32{1, 31, 32, 33, 100, 20000}).Draw(t, "n"))
			},
			"take": func(t *rapid.T) { take(any()) },
			"take all but some": func(t *rapid.T) {
				keep := Serial(rapid.Uint32Range(1, 50).Draw(t, "keep"))
				for id := range maps.Clone(model) {
					if id%keep != 0 {
						take(id)
					}
				}
			},
			"get": func(t *rapid.T) {
				if id := any(); u.Get(id) != model[id] {
					t.Fatalf("Get(%d) = %d, want %d", id, u.Get(id), model[id])
				}
			},
			"range": func(t *rapid.T) {
				first, last := any(), any()
				if rapid.Bool().Draw(t, "wide") {
					first, last = any()-1000000000, any()+1000000000
				}
				var want []Serial
				for id := range model {
					if !id.Before(first) && !last.Before(id) {
						want = append(want, id)
					}
				}
				slices.SortFunc(want, byAge)
				if got := rangeOf(&u, first, last); !slices.Equal(got, want) {
					t.Fatalf("%d..%d: %v, want %v", first, last, got, want)
				}
			},
			"reset": func(t *rapid.T) {
				if rapid.IntRange(0, 9).Draw(t, "really") == 0 {
					u.Reset()
					clear(model)
				}
			},
			"": func(t *rapid.T) {
				checkUnsettled(t, &u, model)
				checkSize(t, &u)
			},
		})
	})
}

// TestStragglers: one long-lived delivery retains no memory for the deliveries that pass it, and is still found by ID and by range
// (FC U07 part two).
func TestStragglers(t *testing.T) {
	var u Unsettled[int]
	model := map[Serial]int{}
	first := Serial(4294967295 - 10000)
	for i := range Serial(50000) {
		id := first + i
		u.Put(id, int(i)+1)
		model[id] = int(i) + 1
		if id%9000 != 0 {
			u.Take(id)
			delete(model, id)
		}
	}
	checkUnsettled(t, &u, model)
	checkSize(t, &u)
	if got := rangeOf(&u, first, first+60000); len(got) != len(model) {
		t.Errorf("the whole range has %v, want %v", got, model)
	}
	u.All(func(Serial, int) bool { return false })
	for id, v := range model {
		if got := u.Take(id); got != v || u.Take(id) != 0 || u.Get(id) != 0 {
			t.Errorf("Take(%d) = %d, want %d once", id, got, v)
		}
	}
	if u.Len() != 0 {
		t.Errorf("%d are left", u.Len())
	}
}

// TestFarApart: a delivery stays for more ids than serial numbers can compare.
func TestFarApart(t *testing.T) {
	var u Unsettled[int]
	u.Put(7, 1)
	for id := Serial(0); id < 4000000000; id += 1000000000 {
		u.Put(id+1000, 2)
		if got := u.Take(id + 1000); got != 2 || u.Get(7) != 1 {
			t.Fatalf("at %d: Take = %d, the straggler is %d", id, got, u.Get(7))
		}
	}
	if u.Take(7) != 1 || u.Len() != 0 {
		t.Error("the straggler is lost")
	}
}

// TestUnsettledDoesNotAllocate in the steady state.
func TestUnsettledDoesNotAllocate(t *testing.T) {
	var u Unsettled[int]
	id := Serial(4294967000)
	turn := func() {
		u.Put(id, 1)
		u.Put(id+1, 1)
		u.Take(id + 1)
		u.Take(id)
		id += 2
	}
	turn()
	if n := testing.AllocsPerRun(1000, turn); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func BenchmarkUnsettled(b *testing.B) {
	var u Unsettled[int]
	b.ReportAllocs()
	var id Serial
	for range 250 {
		u.Put(id, 1)
		id++
	}
	for b.Loop() {
		u.Put(id, 1)
		u.Take(id - 250)
		id++
	}
}
