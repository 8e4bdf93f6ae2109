package queues

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/server"
	"qdrouter/tests/internal/simnet"
)

// A simulation is the platform of whole servers in one testing/synctest bubble, on a simulated network and clock. Their stores are
// real files. The clock advances only when every goroutine waits, so a busy machine causes no timeout, and an idle hour is free.
type simulation struct {
	*testing.T
	network  *simnet.Network
	lastPort atomic.Int64
	scratch  string // holds the data directories
	logs     string // holds a log for each run of a router; kept after a failure
	servers  sync.WaitGroup

	diskLatency time.Duration // of each commit; set it before the first router starts
}

// clientHost is the name of the host of all clients in the simulated network.
const clientHost = "client"

// simulate runs a test in a simulation whose network has the given one-way latency.
func simulate(t *testing.T, latency time.Duration, test func(*simulation)) {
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
		s := &simulation{T: t, network: simnet.New(latency), scratch: scratch, logs: logs}
		t.Cleanup(func() {
			s.servers.Wait()
			s.network.Close()
		})
		test(s)
	})
}

// simulated runs a parallel subtest in a simulation of a fast network.
func simulated(t *testing.T, name string, test func(*simulation)) {
	t.Helper()
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		simulate(t, time.Millisecond, test)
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

func (s *simulation) platform() platform { return s }

func (s *simulation) freePort() int { return 10000 + int(s.lastPort.Add(1)) }

func (s *simulation) dial(port int) (net.Conn, error) {
	return s.network.Host(clientHost).Dial(context.Background(), fmt.Sprint("127.0.0.1:", port))
}

func (*simulation) routerSections(settings attributes) string { return section("router", settings) }

// A simProcess is one run of a router in a simulation.
type simProcess struct {
	*server.Server
	sim      *simulation
	router   *router
	host     *simnet.Host
	number   int          // of this run
	data     string       // the directory of the store and of the state file
	hiccup   atomic.Int64 // a time.Duration by which the next write is late
	stalled  atomic.Bool  // the disk takes no write
	stop     context.CancelFunc
	stopping <-chan struct{} // closed by stop
	ended    chan struct{}
}

func (s *simulation) start(r *router) process {
	s.Helper()
	p := &simProcess{sim: s, router: r, host: s.network.Host(r.id), number: 1, ended: make(chan struct{})}
	p.data = filepath.Join(s.scratch, r.id)
	if last, ok := r.process.(*simProcess); ok {
		p.number = last.number + 1
		p.data = last.data
	}
	cfg, err := p.loadConfig()
	if err != nil {
		s.Fatal(err)
	}
	logs := logging.New()
	if err := logs.Configure(logging.Default, logging.Settings{OutputFile: new(p.logFile())}); err != nil {
		s.Fatal(err)
	}
	var ctx context.Context
	ctx, p.stop = context.WithCancel(context.Background())
	p.stopping = ctx.Done()
	p.Server, err = server.New(cfg, server.Options{Version: "simulated", Logs: logs, StateDir: p.data, Network: p.host, Disk: p})
	if err != nil {
		logs.Close()
		s.Fatalf("router %s does not start: %v", r.id, err)
	}
	s.servers.Go(func() {
		defer close(p.ended)
		defer logs.Close()
		if err := p.Run(ctx); err != nil {
			s.Errorf("router %s: %v", r.id, err)
		}
	})
	s.Cleanup(func() {
		if err := p.brokenInvariants(); err != nil && !s.Failed() {
			s.Errorf("router %s: %v", r.id, err)
		}
		p.stop()
	})
	select {
	case <-p.Ready():
	case <-p.ended:
		s.FailNow()
	}
	return p
}

// dataDirSetting also matches the names b1 to b9, which brokers have that share a router. Each gets a subdirectory.
var dataDirSetting = regexp.MustCompile(`dataDir: .*(\n +name: (b[0-9]))?`)

// loadConfig loads the router's file, with the data directory of this run.
func (p *simProcess) loadConfig() (*config.Config, error) {
	text, err := os.ReadFile(p.router.path)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(p.sim.logs, p.router.id+".conf")
	if err := os.WriteFile(path, dataDirSetting.ReplaceAll(text, []byte("dataDir: "+p.data+"/$2$1")), 0o600); err != nil {
		return nil, err
	}
	return config.Load(path)
}

// BeforeWrite implements server.Disk. A stalled disk holds the commit until the router is killed.
func (p *simProcess) BeforeWrite() {
	time.Sleep(p.sim.diskLatency + time.Duration(p.hiccup.Swap(0)))
	if p.stalled.Load() {
		<-p.stopping
	}
}

func (p *simProcess) logFile() string {
	return filepath.Join(p.sim.logs, fmt.Sprintf("%s.%d.log", p.router.id, p.number))
}

func (p *simProcess) Log() []string {
	synctest.Wait()
	text, err := os.ReadFile(p.logFile())
	if err != nil {
		p.sim.Fatal(err)
	}
	return strings.Split(string(text), "\n")
}

// brokenInvariants checks the router and its broker once they are idle, unless the router has been stopped.
func (p *simProcess) brokenInvariants() error {
	synctest.Wait()
	select {
	case <-p.ended:
		return nil
	case <-p.stopping:
		return nil
	default:
		return p.CheckInvariants()
	}
}

func (p *simProcess) reload() error {
	cfg, err := p.loadConfig()
	if err != nil {
		return err
	}
	return p.Reload(cfg)
}

// Terminate stops the router in good order.
func (p *simProcess) Terminate(testing.TB) {
	p.stop()
	<-p.ended
}

// Kill does to the router's peers and files what SIGKILL does. The server itself then closes, off the network and on files that
// nothing reads again, so the end of its log did not really happen.
func (p *simProcess) Kill() {
	synctest.Wait()
	abandoned := p.data
	p.data = filepath.Join(p.sim.scratch, fmt.Sprint(p.router.id, ".", p.number))
	if _, err := os.Stat(abandoned); err == nil {
		if err := os.CopyFS(p.data, os.DirFS(abandoned)); err != nil {
			p.sim.Fatal(err)
		}
		p.sim.servers.Go(func() {
			<-p.ended
			os.RemoveAll(abandoned)
		})
	}
	p.host.Crash()
	p.stop()
}
