package socket

import (
	"math"
	"testing"
	"time"
)

// RT E46b. Each case is a second of a path with a round trip of 100 ms.
func TestEffectOfLostPackets(t *testing.T) {
	const rate = 12_000_000
	for name, c := range map[string]struct {
		counts packetCounts
		want   loss
	}{
		"no loss":               {packetCounts{acknowledged: rate, received: 100}, loss{0, maxUnsent}},
		"one congestion signal": {packetCounts{acknowledged: rate, resent: 1}, loss{0.1, 40_000}},
		"lossy":                 {packetCounts{acknowledged: rate, resent: 80}, loss{1, 400_000}},
		"lossy and slow":        {packetCounts{acknowledged: rate / 100, resent: 80}, loss{1, maxUnsent}},
		"lossy towards us":      {packetCounts{received: 8000, outOfOrder: 6000}, loss{0.75, maxUnsent}},
	} {
		before := packetCounts{received: math.MaxUint32, outOfOrder: math.MaxUint32, resent: math.MaxUint32} // the counters wrap
		after := c.counts
		after.received, after.outOfOrder, after.resent, after.trip = after.received-1, after.outOfOrder-1, after.resent-1, 100*time.Millisecond
		if got := lossBetween(before, after, time.Second); math.Abs(got.heldUp-c.want.heldUp) > 0.001 || math.Abs(float64(got.unsent-c.want.unsent)) > 1 {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
