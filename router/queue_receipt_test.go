package router

import (
	"math"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The broker never reports an outcome as stored.
func TestRememberedOutcomesAreBounded(t *testing.T) {
	r := &brokerLink{binding: &queueBinding{}}
	for range 3 * maxKeptOutcomes {
		r.noteOutcome(queuelink.Mark{Seq: 1}, amqp.StateAccepted)
		r.forgetOutcomes(math.MaxInt32)
	}
	if kept := len(r.outcomes) - r.stored; kept != maxKeptOutcomes || r.stored > kept {
		t.Errorf("%d outcomes are kept behind %d stored ones, want %d", kept, r.stored, maxKeptOutcomes)
	}
}
