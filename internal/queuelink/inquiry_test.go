package queuelink

import (
	"encoding/binary"
	"math"
	"reflect"
	"slices"
	"testing"
)

func TestNumberTagSurvivesEncoding(t *testing.T) {
	for _, number := range []uint64{1, 1 << 24, 0x12345678abcdef, resentFlag - 1} {
		for _, resent := range []bool{false, true} {
			for _, m := range []Stamped{{Number: number}, {number, Stamp{Nonce: 0xfffffffe}}} {
				b := AppendNumber([]byte("x"), m, resent)
				if got, gotResent := ParseNumber(b[1:]); b[0] != 'x' || got != m || gotResent != resent {
					t.Errorf("%#x, resent %v: %x is read as %#x, resent %v", m, resent, b, got, gotResent)
				}
			}
		}
	}
	for _, size := range []int{0, 6, 8} {
		if got, resent := ParseNumber(slices.Repeat([]byte{0xff}, size)); got != (Stamped{}) || resent {
			t.Errorf("a tag of %d bytes is read as %#x, resent %v, want no number", size, got, resent)
		}
	}
}

func TestNumbersHaveWhatWasAdded(t *testing.T) {
	for _, added := range [][]uint64{nil, {1, 2, 3}, {2, 3, 7, 300}, {5, 1, 3, 2, 4}, {1, 2, 2, 1, 3}} {
		var s Numbers
		for _, n := range added {
			s.Add(n)
		}
		answer, _ := ParseAnswer((&Answer{Enqueued: s}).AddTo(nil))
		sets := map[string]Numbers{"clone": s.Clone(), "decoded set": ParseNumbers(s.Append(nil)), "answer": answer.Enqueued}
		s.Add(4) // changes none of them
		for name, set := range sets {
			if set.IsEmpty() != (added == nil) {
				t.Errorf("%s of %v: IsEmpty is %v", name, added, set.IsEmpty())
			}
			for n := uint64(1); n <= 301; n++ {
				if has, known := set.Has(n); has != slices.Contains(added, n) || !known {
					t.Errorf("%s of %v: Has(%d) is %v, known %v", name, added, n, has, known)
				}
			}
		}
	}
}

func TestNumbersForgetTheLowestRanges(t *testing.T) {
	for _, tt := range []struct{ step, count, wantUnknown uint64 }{
		{1, 10 * maxRanges, 0},
		{2, maxRanges, 0},
		{2, maxRanges + 1, 2},
		{2, maxRanges + 10, 20},
	} {
		var s Numbers
		for i := range tt.count {
			s.Add((i + 1) * tt.step)
		}
		s.Add(tt.step) // a forgotten number stays unknown
		s = ParseNumbers(s.Append(nil))
		for n := uint64(1); n <= tt.count*tt.step; n++ {
			if has, known := s.Has(n); known != (n > tt.wantUnknown) || has != (known && n%tt.step == 0) {
				t.Fatalf("%+v: Has(%d) is %v, known %v", tt, n, has, known)
			}
		}
	}
}

func TestMalformedNumbersAreUnknown(t *testing.T) {
	for name, b := range map[string][]byte{
		"empty":             nil,
		"half a range":      {0, 1},
		"truncated varint":  {0, 1, 0x80},
		"oversized varint":  append(slices.Repeat([]byte{0xff}, 10), 1),
		"overflowing bound": binary.AppendUvarint([]byte{0, 1}, math.MaxUint64),
		"the unknown set":   UnknownNumbers.Append(nil),
	} {
		if got := ParseNumbers(b); !reflect.DeepEqual(got, UnknownNumbers) {
			t.Errorf("%s: %x is read as %+v, want the unknown set", name, b, got)
		}
	}
}
