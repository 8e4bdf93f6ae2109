package queue

import (
	"fmt"
	"math"
	"slices"
	"testing"
)

func TestIDsWrapAroundAndSkipThoseInUse(t *testing.T) {
	const last = math.MaxUint32
	for _, tt := range []struct{ stored, want []ID }{
		{nil, []ID{1, 2}},
		{[]ID{7, 2}, []ID{8, 9}},
		{[]ID{last - 1}, []ID{last, 1, 2}},
		{[]ID{1, 2, 4, last}, []ID{3, 5, 6}},
	} {
		var s State
		for _, id := range tt.stored {
			s.Apply([]Op{{Kind: Declare, Queue: id, Seq: 1, Definition: &Definition{Name: fmt.Sprint(id)}}})
		}
		var got []ID
		for range tt.want {
			ops, q, _ := s.Declare(nil, &Definition{Name: "temporary"})
			s.Apply(s.Delete(ops, q))
			got = append(got, q.ID)
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("beside %v, new queues have the ids %v, want %v", tt.stored, got, tt.want)
		}
	}
}
