// Package rig starts the processes that system tests need: this module's programs, other brokers, and clients that use
// common AMQP libraries.
//
// A test package calls [Main] from its TestMain, which builds the programs. A test then starts routers on ephemeral
// ports with [Start], runs client programs against them with [Python] and [Node], and inspects them with
// [Router.Query], [Router.Qdstat] and [Router.Qdmanage]. Every process stops when its test ends.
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
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// Version is the version stamped into the programs of this tree.
var Version = cmp.Or(os.Getenv("QDROUTER_BUILT"), "0.0.0-tests")

// bin is the directory of the programs under test. Main sets it before any test runs.
var bin string

// Main builds the programs, runs the tests of m and returns the exit status
// for os.Exit.
func Main(m *testing.M) int {
	bin = os.Getenv("QDROUTER_BIN")
	if bin == "" {
		dir, err := os.MkdirTemp("", "qdrouter-bin-")
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		defer os.RemoveAll(dir)
		provide := buildPrograms
		if os.Getenv("QDROUTER_BUILT") != "" && !Raced() {
			provide = copyPrograms
		}
		if err := provide(dir); err != nil {
			fmt.Fprintln(os.Stderr, "building the programs under test:", err)
			return 1
		}
		bin = dir
	}
	defer func() {
		for _, dir := range scratch {
			os.RemoveAll(dir)
		}
	}()
	return RunWithOwnState(m)
}

// copyPrograms copies the programs of "make build" to dir. The README's test runs "make build", which may replace the originals.
func copyPrograms(dir string) error {
	paths, err := filepath.Glob(filepath.Join(Root(), "bin", "qd*"))
	if err != nil {
		return err
	}
	return exec.Command("cp", append(paths, dir)...).Run()
}

// buildPrograms builds the programs and copies them to dir.
//
// All test packages build into one directory under bin/, so that only the first has to link: "go build" leaves an
// up-to-date program alone. Each package runs its own copy, which a later build of changed sources cannot replace.
func buildPrograms(dir string) error {
	shared := filepath.Join(Root(), "bin", "tests")
	if err := os.MkdirAll(shared, 0o755); err != nil {
		return err
	}
	lock, err := os.Open(shared)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("locking %s: %w", shared, err)
	}
	args := []string{"build", "-ldflags", "-X main.version=" + Version, "-o", shared + "/"}
	if Raced() {
		args = append(args, "-race")
	}
	if HasConsole() {
		args = append(args, "-tags", "console")
	}
	build := exec.Command("go", append(args, "./cmd/...")...)
	build.Dir = Root()
	build.Stdout, build.Stderr = os.Stderr, os.Stderr
	if err := build.Run(); err != nil {
		return err
	}
	return os.CopyFS(dir, os.DirFS(shared))
}

// HasConsole reports whether the web console has been built, so that the programs can embed it.
func HasConsole() bool {
	_, err := os.Stat(filepath.Join(Root(), "web", "console", "dist", "index.html"))
	return err == nil
}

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

// Program returns the path of one of the programs under test.
func Program(name string) string { return filepath.Join(bin, name) }

// Foreign reports whether the programs under test were built elsewhere, so that their version is unknown.
func Foreign() bool { return os.Getenv("QDROUTER_BIN") != "" }

// Raced reports whether the programs under test were built with the race detector, which makes their memory use meaningless.
func Raced() bool { return os.Getenv("QDROUTER_RACE") == "1" }

// Scale returns full if QDROUTER_FULL=1 is set, and short otherwise.
func Scale(short, full int) int {
	if os.Getenv("QDROUTER_FULL") == "1" {
		return full
	}
	return short
}
