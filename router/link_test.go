package router

import (
	"testing"

	"pgregory.net/rapid"

	"qdrouter/amqp"
)

// The settle rate covers the last five whole seconds, without the current one (RT 6.1).
func TestSettleRate(t *testing.T) {
	var s settleRate
	add := func(second uint32, n int) {
		for range n {
			s.add(1, second)
		}
	}
	want := func(second, rate uint32) {
		t.Helper()
		if got := s.perSecond(second); got != rate {
			t.Errorf("second %d: %d, want %d", second, got, rate)
		}
	}
	want(0, 0)
	add(0, 50)
	want(0, 0) // this second is not over
	want(1, 10)
	add(1, 4)
	add(3, 6)
	want(4, 12)
	want(5, 12)
	want(6, 2) // second 0 has left the window
	want(7, 1)
	want(9, 0)
	want(1000000, 0)
	add(1000000, 5)
	want(1000005, 1)
	want(1000006, 0)
	add(4294967295, 25)
	want(4294967295, 0)
}

// The buckets agree with a list of all settlements.
func TestSettleRateMatchesModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var s settleRate
		books := map[uint32]uint32{}
		now := rapid.Uint32Range(0, 3).Draw(t, "start")
		for range 20 {
			now += rapid.SampledFrom([]uint32{0, 0, 1, 1, 2, 5, 6, 7, 100}).Draw(t, "step")
			for range rapid.IntRange(0, 12).Draw(t, "n") {
				s.add(1, now)
				books[now]++
			}
			var sum uint32
			for i := uint32(1); i <= 5 && i <= now; i++ {
				sum += books[now-i]
			}
			if got := s.perSecond(now); got != sum/5 {
				t.Fatalf("second %d: %d, want %d of %v", now, got, sum/5, books)
			}
		}
	})
}

// The delay classes are 1 to 10 s and more than 10 s (RT 6.1).
func TestDelayClasses(t *testing.T) {
	var k linkCounts
	for _, waited := range []uint32{0, 1, 2, 10, 11, 1000} {
		k.countDelay(waited)
	}
	if k.Delayed1Sec != 2 || k.Delayed10Sec != 2 {
		t.Errorf("%d and %d, want 2 and 2", k.Delayed1Sec, k.Delayed10Sec)
	}
}

// A link is counted exactly once, as live or as ended, even by a reader that runs while it ends.
func TestLinksCountOnce(t *testing.T) {
	var all linkRegistry
	conn := &Conn{}
	const n, each = 2000, 3
	var list []*link
	for i := range n {
		in := &inLink{link: link{id: uint64(i), conn: conn}}
		in.link.in = in
		for range each {
			in.counts.countOutcome(amqp.CodeAccepted, 1, false, 0)
		}
		all.add(&in.link)
		list = append(list, &in.link)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for _, l := range list {
			all.retire(l, &l.counts)
		}
	}()
	for left := n; left > 0; {
		here, sum := all.all()
		left = len(here)
		for _, l := range here {
			sum.addLink(l, &l.counts)
		}
		if sum.Accepted != n*each {
			t.Fatalf("%d accepted with %d links left, want %d", sum.Accepted, left, n*each)
		}
	}
	<-done
}
