package sim

import (
	"slices"

	"qdrouter/tests/internal/history"
)

// knownViolations are the promises that the routers do not keep yet. The simulation reports them without failing. The fix of one removes its
// row. Any other violation is fixed, and not added here.
var knownViolations = []history.Kind{
	history.Starved,       // connections between routers have no fair queueing
	history.SlowLinkFails, // the same, and their time-outs ignore arriving bytes
}

func isKnown(v history.Violation) bool { return slices.Contains(knownViolations, v.Kind) }
