package router

import "testing"

// MG 18.4: reading the rate does not change the result.
func TestLinkMovesUntilItsLastSettlementIsOld(t *testing.T) {
	for name, c := range map[string]struct {
		settled, read []uint32 // seconds
		now           uint32
		want          bool
	}{
		"never":               {nil, nil, 5, false},
		"in this second":      {[]uint32{5}, nil, 5, true},
		"in the first second": {[]uint32{0}, nil, 20, true},
		"before the window":   {[]uint32{1, 100}, nil, 130, true},
		"too long ago":        {[]uint32{1, 100}, nil, 131, false},
		"read meanwhile":      {[]uint32{100}, []uint32{100, 101, 106, 112}, 130, true},
		"read, and too old":   {[]uint32{100}, []uint32{100, 101, 106, 112}, 131, false},
	} {
		var s settleRate
		for _, second := range c.settled {
			s.add(1, second)
		}
		for _, second := range c.read {
			s.perSecond(second)
		}
		if got := s.isMoving(c.now); got != c.want {
			t.Errorf("%s: moving is %v, want %v", name, got, c.want)
		}
	}
}
