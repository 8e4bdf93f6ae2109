package router

import (
	"testing"

	"qdrouter/amqp"
)

// MG 18.4: reading the rate does not change the result.
func TestLinkIsSlowUntilItsWaitAndItsLastProgressAreOld(t *testing.T) {
	const accepted = amqp.CodeAccepted
	for name, c := range map[string]struct {
		outcome           uint64
		settled, read     []uint32 // seconds
		waitingSince, now int64    // seconds
		want              bool
	}{
		"never, short wait":   {accepted, nil, nil, 100, 129, true},
		"never, long wait":    {accepted, nil, nil, 100, 130, false},
		"in this second":      {accepted, []uint32{50}, nil, 0, 50, true},
		"in the first second": {accepted, []uint32{0}, nil, 0, 30, true},
		"before the window":   {accepted, []uint32{1, 100}, nil, 0, 130, true},
		"too long ago":        {accepted, []uint32{1, 100}, nil, 0, 131, false},
		"before a short wait": {accepted, []uint32{1}, nil, 110, 131, true},
		"read meanwhile":      {accepted, []uint32{100}, []uint32{100, 101, 106, 112}, 0, 130, true},
		"read, and too old":   {accepted, []uint32{100}, []uint32{100, 101, 106, 112}, 0, 131, false},
		"rejected":            {amqp.CodeRejected, []uint32{100}, nil, 0, 101, true},
		"released":            {amqp.CodeReleased, []uint32{100}, nil, 0, 101, false},
		"modified":            {amqp.CodeModified, []uint32{100}, nil, 0, 101, false},
	} {
		var k linkCounts
		for _, second := range c.settled {
			k.countOutcome(c.outcome, 1, second)
		}
		for _, second := range c.read {
			k.rate.perSecond(second)
		}
		if got := k.rate.isSlow(c.waitingSince*1e9, c.now*1e9); got != c.want {
			t.Errorf("%s: slow is %v, want %v", name, got, c.want)
		}
	}
}
