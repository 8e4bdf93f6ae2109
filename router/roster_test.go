package router

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

// A Roster behaves like a plain list that is searched linearly.
func TestRosterIsAList(t *testing.T) {
	var s Roster[int]
	var want []int
	for id := range 2000 {
		if rand.IntN(3) > 0 || len(want) == 0 {
			s.Add(uint64(id), strconv.Itoa(id), id)
			want = append(want, id)
		} else {
			i := rand.IntN(len(want))
			gone := want[i]
			want = slices.Delete(want, i, i+1)
			if v, ok := s.Remove(uint64(gone)); !ok || v != gone {
				t.Fatalf("removed %d, %t, want %d", v, ok, gone)
			}
			if _, ok := s.Remove(uint64(gone)); ok || s.Has(strconv.Itoa(gone)) {
				t.Fatalf("%d still exists after it was removed", gone)
			}
		}
		id := rand.IntN(2000)
		v, named := s.Named(strconv.Itoa(id))
		those := slices.Collect(s.Those([]uint64{uint64(id)}))
		if there := slices.Contains(want, id); named != there || there && v != id || there != slices.Equal(those, []int{id}) {
			t.Fatalf("%d should exist: %t; lookup by name gives %d, %t; lookup by identity gives %v", id, there, v, named, those)
		}
		if got := slices.Collect(s.All()); !slices.Equal(got, want) || s.Len() != len(want) || len(want) > 0 && !s.Has(strconv.Itoa(want[0])) {
			t.Fatalf("%d of them: %v, want %v", s.Len(), got, want)
		}
	}
}
