package sim

import (
	"flag"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"qdrouter/internal/testkit/testsize"
	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

var (
	simSeed = flag.Uint64("sim.seed", 0, "run only this seed of TestSimulation, and print all that it finds")
	simTime = flag.Duration("sim.time", 0, "run new seeds of TestSimulation for this long, instead of the fixed ones")
)

// fixedSeeds is the number of seeds, counted from 1, that run by default.
const fixedSeeds = 42

// TestSimulation runs applications on a random network with random faults, and checks what they saw. A seed chooses the layout, the
// applications and the faults. It does not fix the order of goroutines, so two runs of one seed differ in detail.
func TestSimulation(t *testing.T) {
	t.Parallel()
	forEachSeed(t, fixedSeeds, func(t *testing.T, seed uint64) {
		simulateSeed(t, seed, "", func(r *run) {
			r.varySettings()
			r.mayAddHastySender()
		})
	})
}

// forEachSeed runs a test with the seeds that the flags select, or else with those from 1 to fixed. Under -short it runs an eighth of those.
func forEachSeed(t *testing.T, fixed uint64, test func(*testing.T, uint64)) {
	runSeed := func(seed uint64) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { test(t, seed) })
	}
	next, more := atomic.Uint64{}, func(seed uint64) bool { return seed <= testsize.Pick((fixed+7)/8, fixed) }
	switch {
	case *simSeed != 0:
		runSeed(*simSeed)
		return
	case *simTime != 0:
		end := time.Now().Add(*simTime)
		next.Store(uint64(rand.Uint32()))
		more = func(uint64) bool { return time.Now().Before(end) }
	}
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for seed := next.Add(1); more(seed); seed = next.Add(1) {
				runSeed(seed)
			}
		})
	}
	workers.Wait()
}

// simulateSeed runs one seed, and fails the test if it has a violation. The applications are those of a tenant, unless that is "".
// extend may add to the run before it starts.
func simulateSeed(t *testing.T, seed uint64, tenant string, extend func(*run)) {
	simulateRun(t, seed, func(r *run) {
		r.tenant = tenant
		r.chooseLayout()
		r.populate((*run).chooseWorkloads)
		extend(r)
	})
}

// simulateRun is simulateSeed for a run whose layout and workloads the caller chooses.
func simulateRun(t *testing.T, seed uint64, choose func(*run)) {
	test, _, _ := strings.Cut(t.Name(), "/")
	random := rand.New(rand.NewPCG(seed, uint64(crc32.ChecksumIEEE([]byte(test)))))
	latency := Pick(random, time.Millisecond, 5*time.Millisecond, 20*time.Millisecond, 50*time.Millisecond)
	Simulate(t, latency, func(s *Simulation) {
		s.DiskLatency = Pick(random, 0, time.Millisecond, 10*time.Millisecond)
		r := &run{Simulation: s, seed: seed, latency: latency, random: random, history: history.New()}
		choose(r)
		r.execute()
		all := r.history.Check()
		if len(all) > 0 {
			s.Errorf("%s%s\nrepeat it with: go test ./tests/sim -run '^%s$' -sim.seed %d", r.describe(), examples(all), test, seed)
		} else if *simSeed != 0 {
			s.Log(r.describe())
		}
	})
}

// examples prints the first violations of each kind.
func examples(violations []history.Violation) (text string) {
	const perKind = 2
	seen := map[history.Kind]int{}
	for _, v := range violations {
		seen[v.Kind]++
		if seen[v.Kind] <= perKind {
			text += fmt.Sprint("\nVIOLATION: ", v)
		}
	}
	return text
}

// A stage is a set of applications that end together. Each stage ends after the one that feeds it.
type stage struct {
	apps   sync.WaitGroup
	ending atomic.Bool
}

// A run is the simulation of one seed.
type run struct {
	*Simulation
	seed    uint64
	latency time.Duration
	random  *rand.Rand // belongs to the test's goroutine
	history *history.History
	layout
	faultState
	triggers
	tenant    string
	faultless bool
	lasting   bool // see injectLastingFaults

	linkCapacity    int // of all listeners and connectors; 0 = the default
	hasLittleMemory bool

	apps                         []*app
	sending, forwarding, reading stage
	workloads, variations        []string
	preparations                 []func()             // run before the network starts
	warmUps                      []func()             // run when it has converged, before the first fault
	conclusions                  []func()             // run when the applications of the three stages have ended
	destinations                 []string             // as the applications write them
	queues                       []string             // the workloads' queues, which must be empty in the end
	bulk                         *history.Destination // the queue of the bulk senders
	temporaries                  sync.Map             // the replyQueue of each reply address
	unsubscribed                 sync.Map             // by name, when each subscription that was unsubscribed had been confirmed
}

// populate adds workloads to the run's layout.
func (r *run) populate(addWorkloads func(*run)) {
	r.history.Clustered = r.hosting.isClustered()
	r.history.SeveralBrokers = r.hosting == twoShards || r.hosting == twoSite || r.hosting == threeClusters
	for _, n := range r.nodes {
		if n.appPort = n.Clients; r.tenant != "" {
			n.appPort = n.Listen(Attributes{"multiTenant": true, "policyVhost": r.tenant})
		}
	}
	addWorkloads(r)
	disks := rand.New(rand.NewPCG(r.seed, 0)) // a stream of its own, so that known seeds keep their faults
	for _, n := range r.brokers {
		n.SyncTime.Store(int64(Pick(disks, 0, 2*time.Millisecond, 10*time.Millisecond)))
	}
}

func (r *run) execute() {
	r.watch(r.Network)
	for _, prepare := range r.preparations {
		prepare()
	}
	r.startRouters()
	defer r.recordSpreading()()
	r.startApps(false)
	switch {
	case r.faultless:
		r.wait(faultPeriod / 4)
	case r.lasting:
		r.injectLastingFaults()
	default:
		r.injectFaults()
	}
	r.wait(calmAfter)
	r.startApps(true)
	time.Sleep(10 * time.Second)
	for _, s := range []*stage{&r.sending, &r.forwarding, &r.reading} {
		s.ending.Store(true)
		s.apps.Wait()
	}
	for _, conclude := range r.conclusions {
		conclude()
	}
	time.Sleep(time.Minute)
	r.checkInvariants()
	r.inspectRouters()
	r.inspectProblems()
}

func (r *run) startApps(late bool) {
	for _, a := range r.apps {
		if a.late == late {
			a.stage.apps.Go(func() { a.main(a) })
		}
	}
}

func (r *run) describe() string {
	text := fmt.Sprintf("seed %d: latency %v, disk %v, %s; workloads: %s; settings: %q\n",
		r.seed, r.latency, r.DiskLatency, r.layout.String(), strings.Join(r.workloads, ", "), r.variations)
	for _, a := range r.apps {
		text += fmt.Sprintf("%s at %s; ", a.name, a.node.ID)
	}
	for _, f := range r.history.Faults() {
		text += fmt.Sprint("\n  ", f)
	}
	return text + "\n" + r.history.Summary()
}
