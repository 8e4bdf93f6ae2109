package queuelink

import (
	"math"
	"testing"

	"qdrouter/amqp"
)

func TestAbandonedIsBoundedAndMissesNoDelivery(t *testing.T) {
	const start, count = amqp.Serial(math.MaxUint32 - 100), 5 * maxAbandonedRuns
	state := State("t", amqp.StateAccepted)
	var r Abandoned
	for i := range amqp.Serial(count) {
		r.Add(start+2*i, nil)
	}
	if len(r.runs) > maxAbandonedRuns {
		t.Errorf("%d runs are kept, want at most %d", len(r.runs), maxAbandonedRuns)
	}
	for i := range amqp.Serial(count) {
		id := start + 2*i
		if !r.Hit(id, id, 0, state) {
			t.Fatalf("the abandoned id %d is missed", id)
		}
		if r.Hit(id+1, id+1, 1, state) {
			t.Fatalf("the unsettled id %d counts as abandoned", id+1)
		}
		if recent := i >= count-maxAbandonedRuns/2; recent && r.Hit(id+1, id+1, 0, state) {
			t.Fatalf("the settled id %d counts as abandoned", id+1)
		}
	}
}
