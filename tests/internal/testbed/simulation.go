package testbed

import (
	"context"
	"flag"
	"fmt"
	"net"
	"os"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/tests/internal/client"
	"qdrouter/tests/internal/simnet"
)

// A Simulation is the platform of whole servers in one testing/synctest bubble, on a simulated network and clock. Their stores are
// real files. The clock advances only when every goroutine waits, so a busy machine causes no timeout, and an idle hour is free.
type Simulation struct {
	*testing.T
	Network  *simnet.Network
	lastPort atomic.Int64
	Scratch  string // holds the data directories
	logs     string // holds a log for each run of a router; kept after a failure
	servers  sync.WaitGroup
	latest   sync.Map // the newest *SimProcess of each router id

	DiskLatency time.Duration // of each commit; set it before the first router starts
}

var keepLogs = flag.Bool("sim.logs", false, "keep the routers' logs of simulations that pass")

// ClientHost is the name of the host of all clients in the simulated network.
const ClientHost = "client"

// Simulate runs a test in a simulation whose network has the given one-way latency.
func Simulate(t *testing.T, latency time.Duration, test func(*Simulation)) {
	t.Helper()
	logs, err := os.MkdirTemp("", "qdrouter-sim-"+strings.ReplaceAll(t.Name(), "/", "-")+"-")
	if err != nil {
		t.Fatal(err)
	}
	scratch, err := os.MkdirTemp(memoryDirectory(), "qdrouter-sim-")
	if err != nil {
		t.Fatal(err)
	}
	var detector hangDetector
	running, end := context.WithCancel(context.Background())
	defer end()
	go func() {
		if detector.hangs(running) {
			os.RemoveAll(scratch)
			debug.SetTraceback("all")
			panic(fmt.Sprintf("the clock of %s has been stalled for %v, or its test waits indefinitely; the routers' logs are in %s", t.Name(), hangLimit, logs))
		}
	}()
	t.Cleanup(func() {
		os.RemoveAll(scratch)
		if t.Failed() || *keepLogs {
			t.Logf("the routers' logs and configuration files are in %s", logs)
		} else {
			os.RemoveAll(logs)
		}
	})
	synctest.Test(t, func(t *testing.T) {
		go detector.followClock(t.Context())
		s := &Simulation{T: t, Network: simnet.New(latency), Scratch: scratch, logs: logs}
		t.Cleanup(func() {
			s.servers.Wait()
			s.Network.Close()
		})
		test(s)
	})
}

// Simulated runs a parallel subtest in a simulation of a fast network.
func Simulated(t *testing.T, name string, test func(*Simulation)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		Simulate(t, time.Millisecond, test)
	})
}

// memoryDirectory returns a directory in memory with ample space, where a sync costs nothing, or "" if there is none.
func memoryDirectory() string {
	const path, needed = "/dev/shm", 2 << 30
	var fs syscall.Statfs_t
	if err := syscall.Statfs(path, &fs); err != nil || uint64(fs.Bavail)*uint64(fs.Bsize) < needed {
		return ""
	}
	return path
}

func (s *Simulation) platform() platform { return s }

// FreePort returns an unused port of the simulated network.
func (s *Simulation) FreePort() int { return 10000 + int(s.lastPort.Add(1)) }

// Dial implements [client.Dialer].
func (s *Simulation) Dial(port int) (net.Conn, error) {
	return s.Network.Host(ClientHost).Dial(context.Background(), fmt.Sprint("127.0.0.1:", port))
}

func (*Simulation) routerSections(settings client.Attributes) string {
	return Section("router", settings)
}

// ForBothRoles runs a test with a listener of the router and with one of the broker.
func ForBothRoles(t *testing.T, name string, test func(t *Simulation, role string)) {
	for _, role := range []string{"normal", "broker"} {
		Simulated(t, name+"/"+role, func(t *Simulation) { test(t, role) })
	}
}
