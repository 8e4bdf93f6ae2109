package load

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"qdrouter/amqp"
)

func TestLedgerAgreesWithASet(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	var l ledger
	set := map[uint64]bool{}
	for i := range uint64(400_000) {
		seq := i/20 + random.Uint64N(2*pageNumbers)
		if got, want := l.add(seq), !set[seq]; got != want {
			t.Fatalf("add(%d) = %v, want %v", seq, got, want)
		}
		set[seq] = true
	}
	if len(l.open) == int(l.pages) {
		t.Error("no page was filled, so the test has not covered full pages")
	}
}

func TestLedgerKeepsOnlyPagesWithGaps(t *testing.T) {
	t.Parallel()
	const count, gap = 1000 * pageNumbers, 7
	var l ledger
	for seq := range uint64(count) {
		if seq != gap {
			l.add(seq)
		}
	}
	if len(l.open) != 1 {
		t.Errorf("%d pages for one gap, want 1", len(l.open))
	}
	if !l.add(gap) || l.add(gap) || l.add(count/2) || len(l.open) != 0 {
		t.Errorf("the gap must be new once and leave no page, but %d remain", len(l.open))
	}
}

func TestQuantilesAreAtMostOnePercentTooHigh(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(3, 4))
	var h histogram
	all := []time.Duration{0, math.MaxInt64}
	for range 10_000 {
		all = append(all, time.Duration(random.Int64()>>random.IntN(63)))
	}
	for _, d := range all {
		h.add(d)
	}
	slices.Sort(all)
	for percent := 1; percent <= 100; percent++ {
		q := float64(percent) / 100
		want := all[int(math.Ceil(q*float64(len(all))))-1]
		if got := h.quantile(q); got < want || got-want > want/100 {
			t.Errorf("quantile(%v) = %d, want %d to 1%% more", q, got, want)
		}
	}
}

func FuzzReadStamp(f *testing.F) {
	f.Add(encodeMessage(amqp.Message{}, MinSize))
	f.Add(encodeMessage(amqp.Message{Header: &amqp.Header{Durable: true}, Properties: &amqp.Properties{To: amqp.Some("a")}}, 300))
	f.Fuzz(func(t *testing.T, message []byte) {
		whole, _ := readStamp(message)
		for n := range min(len(message), 100) {
			if part, ok := readStamp(message[:n]); ok && part != whole {
				t.Fatalf("the first %d bytes have the stamp %v, and the whole message %v", n, part, whole)
			}
		}
	})
}
