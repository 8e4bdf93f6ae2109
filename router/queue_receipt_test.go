package router

import (
	"math"
	"testing"

	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// The broker never reports an outcome as stored.
func TestRememberedOutcomesAreBounded(t *testing.T) {
	bl := &brokerLink{binding: &queueBinding{}}
	for range 3 * maxKeptOutcomes {
		bl.noteOutcome(queuelink.Mark{Seq: 1}, amqp.StateAccepted)
		bl.forgetOutcomes(math.MaxInt32)
	}
	if kept := len(bl.outcomes) - bl.stored; kept != maxKeptOutcomes || bl.stored > kept {
		t.Errorf("%d outcomes are kept behind %d stored ones, want %d", kept, bl.stored, maxKeptOutcomes)
	}
}
