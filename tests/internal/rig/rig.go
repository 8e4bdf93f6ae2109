// Package rig starts the processes that system tests need: this module's programs, other brokers, and clients that use
// common AMQP libraries.
//
// A test package calls [Main] from its TestMain. A test then starts routers on ephemeral
// ports with [Start], runs client programs against them with [Python] and [Node], and inspects them with
// [Router.Query], [Router.Qdstat] and [Router.Qdmanage]. Every process stops when its test ends. A program is built when a test
// first needs it.
//
// A client program must print its report, one line of JSON, and exit with status 0. Anything else fails the test.
//
// These environment variables apply:
//
//	QDROUTER_BIN=DIR            test the qdrouterd, qdstat and qdmanage in DIR instead of building them
//	QDROUTER_BUILT=VERSION      test the programs of "make build", which have that version, instead of building them again
//	QDROUTER_RACE=1             build the programs with the race detector
//	QDROUTER_FULL=1             use the full counts of tests that have a short form (see [Scale])
//	QDROUTER_REQUIRE_CLIENTS=1  fail a test whose client library is missing instead of skipping it
package rig

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// Main runs the tests of m, removes the programs that they used, and returns the exit status for os.Exit.
func Main(m *testing.M) int {
	var err error
	if scratch, err = os.MkdirTemp("", "qdrouter-bin-"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(scratch)
	return RunWithOwnState(m)
}

// scratch is the directory of this test process's programs. Main sets it before any test runs.
var scratch string

// Root returns the root directory of the repository.
func Root() string { return root }

// root is found from the test's working directory, because -trimpath removes it from source positions.
var root = func() string {
	dir, err := os.Getwd()
	if err != nil {
		panic(err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			return dir
		}
	}
	panic("rig: the test does not run inside the repository")
}()

// Scale returns full if QDROUTER_FULL=1 is set, and short otherwise.
func Scale(short, full int) int {
	if os.Getenv("QDROUTER_FULL") == "1" {
		return full
	}
	return short
}
