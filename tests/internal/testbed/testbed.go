// Package testbed configures and runs networks of routers for tests: as processes on the loopback interface, or in a [Simulation]
// with virtual time. The same functions serve both, because a simulation is a testing.TB.
//
// Tests import this package and [qdrouter/tests/internal/client] with a dot, so that a scenario reads as a list of steps.
package testbed

import (
	"flag"
	"os"
	"runtime/debug"
	"testing"

	"qdrouter/internal/base/tuning"
	"qdrouter/tests/internal/rig"
)

// Main is the TestMain of a package that uses the testbed.
func Main(m *testing.M) {
	// The tests mostly wait for routers to find each other, so the default of one test per CPU is too low.
	// A -parallel on the command line is parsed later and takes precedence.
	if err := flag.Set("test.parallel", "4"); err != nil {
		panic(err)
	}
	// These apply to the routers of simulations. A broker then yields its lock wherever it may.
	tuning.WorkQuantum = 2
	tuning.ForceCollections = false
	tuning.Preallocate = false
	debug.SetGCPercent(400)
	os.Exit(rig.Main(m))
}
