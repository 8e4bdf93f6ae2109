package rig

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
)

// clientLimit is the time limit for one client program. The programs' own timeouts are shorter, so one that reaches this limit has
// hung.
const clientLimit = 3 * time.Minute

// A Report is the line of JSON that a client program prints before it exits.
type Report map[string]any

// Python runs tests/clients/python/PROGRAM with Debian's Python, which has
// Debian's Proton, and returns its report.
func Python(t testing.TB, program string, args ...string) Report {
	t.Helper()
	NeedProton(t)
	return runClient(t, append([]string{"/usr/bin/python3", filepath.Join(Root(), "tests", "clients", "python", program)}, args...))
}

// NeedProton skips or fails the test if Debian's Proton for Python is not installed.
func NeedProton(t testing.TB) {
	t.Helper()
	need(t, "python3-qpid-proton", protonMissing())
}

// Node runs tests/clients/node/PROGRAM, which uses rhea, and returns its
// report.
func Node(t testing.TB, program string, args ...string) Report {
	t.Helper()
	needRhea(t)
	return runClient(t, append([]string{"node", filepath.Join(nodeClients(), program)}, args...))
}

func needRhea(t testing.TB) {
	t.Helper()
	_, err := os.Stat(filepath.Join(nodeClients(), "node_modules/rhea"))
	need(t, "rhea", err)
}

// Rhea returns the source of rhea's browser bundle.
func Rhea(t testing.TB) string {
	t.Helper()
	library, err := os.ReadFile(filepath.Join(nodeClients(), "node_modules/rhea/dist/rhea.js"))
	need(t, "rhea", err)
	return string(library)
}

// CPP returns a function that runs tests/clients/cpp/client.cpp, which uses Debian's Proton for C++. The program is compiled on
// first use and removed when t ends.
func CPP(t testing.TB) func(t testing.TB, args ...string) Report {
	program := filepath.Join(t.TempDir(), "client")
	compile := sync.OnceValues(func() ([]byte, error) {
		return exec.Command("c++", "-o", program, filepath.Join(Root(), "tests/clients/cpp/client.cpp"), "-lqpid-proton-cpp").CombinedOutput()
	})
	return func(t testing.TB, args ...string) Report {
		t.Helper()
		_, missing := os.Stat("/usr/include/proton/container.hpp")
		need(t, "libqpid-proton-cpp12-dev", missing)
		if out, err := compile(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return runClient(t, append([]string{program}, args...))
	}
}

func nodeClients() string { return filepath.Join(Root(), "tests/clients/node") }

var protonMissing = sync.OnceValue(func() error {
	return exec.Command("/usr/bin/python3", "-c", "import proton").Run()
})

// need skips or fails the test when a client library is missing. It always skips it under -short.
func need(t testing.TB, library string, missing error) {
	t.Helper()
	testsize.Long(t)
	switch {
	case missing == nil:
	case os.Getenv("QDROUTER_REQUIRE_CLIENTS") == "1":
		t.Fatalf("%s is not installed: %v", library, missing)
	default:
		t.Skipf("%s is not installed; \"make clients\" installs it", library)
	}
}

// runClient runs a client program and returns its report.
func runClient(t testing.TB, args []string) Report {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clientLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGKILL) }
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%v: %v\n%s%s", args, err, &stdout, &stderr)
	}
	var report Report
	if err := json.Unmarshal(stdout.Bytes(), &report); err != nil {
		t.Fatalf("%v: report: %v\n%s%s", args, err, &stdout, &stderr)
	}
	return report
}
