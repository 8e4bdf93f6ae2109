package testbed

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	raft "qdrouter/broker/cluster"
	"qdrouter/config"
	"qdrouter/logging"
	"qdrouter/server"
	"qdrouter/tests/internal/simnet"
)

// A SimProcess is one run of a router in a simulation.
type SimProcess struct {
	*server.Server
	sim      *Simulation
	Router   *Router
	host     *simnet.Host
	number   int          // of this run
	Data     string       // the directory of the store and of the state file
	Hiccup   atomic.Int64 // a time.Duration by which the next write is late
	Stalled  atomic.Bool  // the disk takes no write
	stop     context.CancelFunc
	stopping <-chan struct{} // closed by stop
	Ended    chan struct{}
}

func (s *Simulation) start(r *Router) Process {
	s.Helper()
	p := &SimProcess{sim: s, Router: r, host: s.Network.Host(r.ID), number: 1, Ended: make(chan struct{})}
	p.Data = filepath.Join(s.Scratch, r.ID)
	if other, _ := s.latest.Swap(r.ID, p); other != nil && !other.(*SimProcess).hasEnded() { // two routers with one id have their own disks
		p.Data += "-twin"
	}
	if last, ok := r.Process.(*SimProcess); ok {
		p.number = last.number + 1
		p.Data = last.Data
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
	p.Server, err = server.New(cfg, server.Options{Version: "simulated", Logs: logs, StateDir: p.Data, Network: p.host, Disk: p})
	if err != nil {
		logs.Close()
		s.Fatalf("router %s does not start: %v", r.ID, err)
	}
	s.servers.Go(func() {
		defer close(p.Ended)
		defer logs.Close()
		if err := p.Run(ctx); err != nil {
			s.Errorf("router %s: %v", r.ID, err)
		}
	})
	s.Cleanup(func() {
		if err := p.BrokenInvariants(); err != nil && !s.Failed() {
			s.Errorf("router %s: %v", r.ID, err)
		}
		p.stop()
	})
	select {
	case <-p.Ready():
	case <-p.Ended:
		s.FailNow()
	}
	return p
}

func (p *SimProcess) hasEnded() bool {
	select {
	case <-p.Ended:
		return true
	default:
		return false
	}
}

// dataDirSetting also matches the names b1 to b9, which brokers have that share a router. Each gets a subdirectory.
var dataDirSetting = regexp.MustCompile(`dataDir: .*(\n +name: (b[0-9]))?`)

// loadConfig loads the router's file, with the data directory of this run.
func (p *SimProcess) loadConfig() (*config.Config, error) {
	text, err := os.ReadFile(p.Router.Path)
	if err != nil {
		return nil, err
	}
	path := filepath.Join(p.sim.logs, p.Router.ID+".conf")
	if err := os.WriteFile(path, dataDirSetting.ReplaceAll(text, []byte("dataDir: "+p.Data+"/$2$1")), 0o600); err != nil {
		return nil, err
	}
	return config.Load(path)
}

// BeforeWrite implements server.Disk. A stalled disk holds the commit until the router is killed.
func (p *SimProcess) BeforeWrite() {
	time.Sleep(p.sim.DiskLatency + time.Duration(p.Hiccup.Swap(0)))
	if p.Stalled.Load() {
		<-p.stopping
	}
}

// BeforeSync delays a sync of a cluster member's log.
func (p *SimProcess) BeforeSync() error {
	time.Sleep(time.Duration(p.Router.SyncTime.Load()))
	return nil
}

// WallClock returns the time of the machine, as its brokers see it.
func (p *SimProcess) WallClock() time.Time {
	return time.Now().Add(time.Duration(p.Router.Skew.Load()))
}

func (p *SimProcess) logFile() string {
	return filepath.Join(p.sim.logs, fmt.Sprintf("%s.%d.log", p.Router.ID, p.number))
}

// Log returns the lines that this run has logged.
func (p *SimProcess) Log() []string {
	synctest.Wait()
	text, err := os.ReadFile(p.logFile())
	if err != nil {
		p.sim.Fatal(err)
	}
	return strings.Split(string(text), "\n")
}

// BrokenInvariants checks the router and its broker once they are idle, unless the router has been stopped.
func (p *SimProcess) BrokenInvariants() error {
	synctest.Wait()
	select {
	case <-p.Ended:
		return nil
	case <-p.stopping:
		return nil
	default:
		return p.CheckInvariants()
	}
}

// Reload applies the router's configuration file.
func (p *SimProcess) Reload() error {
	_, err := p.ReloadFrom(p.loadConfig)
	return err
}

// DryRun returns what Reload would do.
func (p *SimProcess) DryRun() (server.ReloadResult, error) { return p.PlanReload(p.loadConfig) }

// Terminate stops the router as SIGTERM does.
func (p *SimProcess) Terminate(testing.TB) {
	p.Server.Terminate(p.stop)
	<-p.Ended
}

// Kill does to the router's peers and files what SIGKILL does. The server itself then closes, off the network and on files that
// nothing reads again, so the end of its log did not really happen.
func (p *SimProcess) Kill() {
	synctest.Wait()
	abandoned := p.Data
	p.Data = filepath.Join(p.sim.Scratch, fmt.Sprint(p.Router.ID, ".", p.number))
	if _, err := os.Stat(abandoned); err == nil {
		if err := os.CopyFS(p.Data, os.DirFS(abandoned)); err != nil {
			p.sim.Fatal(err)
		}
		p.sim.servers.Go(func() {
			<-p.Ended
			os.RemoveAll(abandoned)
		})
	}
	p.host.Crash()
	p.stop()
}

// Drain drains the router, and waits until it has stopped.
func (p *SimProcess) Drain() {
	if _, err := p.Server.Drain(0); err != nil {
		p.sim.Errorf("drain of router %s: %v", p.Router.ID, err)
	}
	<-p.Ended
}

// Leads reports whether the router is the leader of a broker's cluster.
func (p *SimProcess) Leads(broker string) bool {
	m := p.Cluster(broker)
	return m != nil && m.Status().State == raft.Active
}

var lossReport = regexp.MustCompile(`(?:Drain failed|Stopped without a drain): (\d+) messages`)

// ReportedLost returns the number of messages that this run has logged as lost at its stop (CFG A28b).
func (p *SimProcess) ReportedLost() (n int) {
	if found := lossReport.FindStringSubmatch(strings.Join(p.Log(), "\n")); found != nil {
		n, _ = strconv.Atoi(found[1])
	}
	return n
}
