// Package queues tests embedded queues as a whole system: real router processes and a frame-level AMQP client.
//
// [TestQueueFeatures] runs every row of [features] over every row of [ways]. A single cell runs with
//
//	go test ./tests/queues -run 'TestQueueFeatures/second-router/selector/anonymous'
//
// The other tests are scenarios that need a network of their own.
package queues

import (
	"flag"
	"os"
	"runtime/debug"
	"testing"
	"time"

	"qdrouter/internal/tuning"
	"qdrouter/tests/internal/rig"
)

// patience is the deadline of a wait for something that must happen.
const patience = 30 * time.Second

func TestMain(m *testing.M) {
	// The tests mostly wait for routers to find each other, so the default of one test per CPU is too low.
	// A -parallel on the command line is parsed later and takes precedence.
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	// These apply to the routers of simulations. A broker then yields its lock wherever it may.
	tuning.WorkQuantum = 2
	tuning.ForceCollections = false
	debug.SetGCPercent(400)
	os.Exit(rig.Main(m))
}
