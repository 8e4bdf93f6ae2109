package router

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"testing"

	"qdrouter/router/internal/fair"
)

// Whatever is added, started or removed, the head has the earliest turn unless it has started, and each entry is found by its position.
func TestQueueAgreesWithASortedList(t *testing.T) {
	for seed := range uint64(50) {
		random := rand.New(rand.NewPCG(seed, 0))
		var q linkQueue
		var want []queuedDelivery
		for arrival := range int64(1000) {
			switch event := random.IntN(10); {
			case event < 4+int(seed%3) || len(want) == 0:
				it := queuedDelivery{place: fair.Place{Turn: arrival/50 + random.Int64N(8), Arrival: arrival}, stream: &stream{}}
				q.push(it)
				want = append(want, it)
			case event == 6:
				q.at(0).started, want[0].place.Turn = true, -1
			case event == 7:
				i := random.IntN(len(want))
				q.remove(q.find(want[i].stream.position))
				want = slices.Delete(want, i, i+1)
			default:
				q.pop()
				want = want[1:]
			}
			slices.SortStableFunc(want, func(a, b queuedDelivery) int { return cmp.Compare(a.place.Turn, b.place.Turn) })
			if q.len() != len(want) || (len(want) > 0 && q.at(0).stream != want[0].stream) {
				t.Fatalf("seed %d, step %d: the queue has another head or length", seed, arrival)
			}
		}
	}
}
