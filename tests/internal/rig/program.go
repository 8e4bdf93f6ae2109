package rig

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
)

// Version is the version stamped into the programs of this tree.
var Version = cmp.Or(os.Getenv("QDROUTER_BUILT"), "0.0.0-tests")

// provided maps the name of a program to a function that provides it once, and returns the error.
var provided sync.Map

// Program returns the path of one of the programs under test. The first call for a program builds it, and panics if that fails.
func Program(name string) string {
	if Foreign() {
		return filepath.Join(os.Getenv("QDROUTER_BIN"), name)
	}
	return ownProgram(name)
}

// ownProgram returns the path of this repository's program, even if QDROUTER_BIN selects others for the tests.
func ownProgram(name string) string {
	once, _ := provided.LoadOrStore(name, sync.OnceValue(func() error { return provide(name) }))
	if err := once.(func() error)(); err != nil {
		panic(fmt.Sprintf("rig: building %s: %v", name, err))
	}
	return filepath.Join(scratch, name)
}

// ProgramDir returns a directory with all programs under test, for the PATH of a script.
func ProgramDir() string {
	sources, _ := filepath.Glob(filepath.Join(Root(), "cmd", "qd*"))
	for _, source := range sources {
		Program(filepath.Base(source))
	}
	return filepath.Dir(Program("qdrouterd"))
}

// provide puts a program in scratch. Each test process runs its own copy, which a later build of changed sources cannot replace.
//
// All test packages build into one directory under bin/, so that only the first has to link: "go build" leaves an
// up-to-date program alone.
func provide(name string) error {
	if os.Getenv("QDROUTER_BUILT") != "" && !Raced() {
		return copyProgram(filepath.Join(Root(), "bin", name))
	}
	shared := filepath.Join(Root(), "bin", "tests", name)
	if err := os.MkdirAll(filepath.Dir(shared), 0o755); err != nil {
		return err
	}
	lock, err := os.Create(shared + ".lock")
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return fmt.Errorf("locking %s: %w", lock.Name(), err)
	}
	args := []string{"build", "-ldflags", "-X main.version=" + Version, "-o", shared}
	if Raced() {
		args = append(args, "-race")
	}
	if HasConsole() && !testing.Short() { // the tag would compile the server a second time
		args = append(args, "-tags", "console")
	}
	if err := runInRoot("go", append(args, "./cmd/"+name)...); err != nil {
		return err
	}
	return copyProgram(shared)
}

// copyProgram copies a program to scratch. If this process wrote the file, a child that another test forks meanwhile would
// hold it open, and starting the program would fail with "text file busy".
func copyProgram(path string) error { return runInRoot("cp", path, scratch) }

// runInRoot runs a command in the repository's root. Its error includes the output.
func runInRoot(name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = Root()
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}

// HasConsole reports whether the web console has been built, so that the programs can embed it.
func HasConsole() bool {
	_, err := os.Stat(filepath.Join(Root(), "web", "console", "dist", "index.html"))
	return err == nil
}

// Foreign reports whether the programs under test were built elsewhere, so that their version is unknown.
func Foreign() bool { return os.Getenv("QDROUTER_BIN") != "" }

// Raced reports whether the programs under test were built with the race detector, which makes their memory use meaningless.
func Raced() bool { return os.Getenv("QDROUTER_RACE") == "1" }
