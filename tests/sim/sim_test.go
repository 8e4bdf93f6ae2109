package sim

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "qdrouter/tests/internal/client"
	"qdrouter/tests/internal/history"
	. "qdrouter/tests/internal/testbed"
)

var (
	simSeed = flag.Uint64("sim.seed", 0, "run only this seed of TestSimulation, and print all that it finds")
	simTime = flag.Duration("sim.time", 0, "run new seeds of TestSimulation for this long, instead of the fixed ones")
)

// fixedSeeds is the number of seeds, counted from 1, that run by default.
const fixedSeeds = 40

// TestSimulation runs applications on a random network with random faults, and checks what they saw. A seed chooses the layout, the
// applications and the faults. It does not fix the order of goroutines, so two runs of one seed differ in detail.
func TestSimulation(t *testing.T) {
	t.Parallel()
	forEachSeed(t, fixedSeeds, simulateSeed)
}

// forEachSeed runs a test with the seeds that the flags select, or else with those from 1 to fixed.
func forEachSeed(t *testing.T, fixed uint64, test func(*testing.T, uint64)) {
	runSeed := func(seed uint64) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { test(t, seed) })
	}
	next, more := atomic.Uint64{}, func(seed uint64) bool { return seed <= fixed }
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

// simulateSeed runs one seed, and fails the test if it has a violation.
func simulateSeed(t *testing.T, seed uint64) {
	random := rand.New(rand.NewPCG(seed, 0))
	latency := Pick(random, time.Millisecond, 5*time.Millisecond, 20*time.Millisecond, 50*time.Millisecond)
	Simulate(t, latency, func(s *Simulation) {
		s.DiskLatency = Pick(random, 0, time.Millisecond, 10*time.Millisecond)
		r := newRun(s, random, "")
		r.execute()
		text := fmt.Sprintf("seed %d: latency %v, disk %v, %s", seed, latency, s.DiskLatency, r.describe())
		if violations := r.history.Check(); len(violations) > 0 {
			s.Errorf("%s%s\nrepeat it with: make sim SEED=%d", text, examples(violations), seed)
		} else if *simSeed != 0 {
			s.Log(text)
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
	random  *rand.Rand // belongs to the test's goroutine
	history *history.History
	layout
	faultState
	tenant    string
	faultless bool

	apps                         []*app
	sending, forwarding, reading stage
	workloads                    []string
	preparations                 []func() // run before the network starts
	destinations                 []string // as the applications write them
	queues                       []string // the workloads' queues, which must be empty in the end
	temporaries                  sync.Map // the replyQueue of each reply address
	unsubscribed                 sync.Map // by name, when each subscription that was unsubscribed had been confirmed
}

// newRun chooses a layout and workloads. Their applications are those of a tenant, unless that is "".
func newRun(s *Simulation, random *rand.Rand, tenant string) *run {
	r := &run{Simulation: s, random: random, history: history.New(), tenant: tenant}
	r.chooseLayout()
	r.history.Clustered = r.hosting.isClustered()
	r.history.SeveralBrokers = r.hosting == twoShards || r.hosting == twoSite || r.hosting == threeClusters
	for _, n := range r.nodes {
		if n.appPort = n.Clients; tenant != "" {
			n.appPort = n.Listen(Attributes{"multiTenant": true, "policyVhost": tenant})
		}
	}
	r.chooseWorkloads()
	return r
}

func (r *run) execute() {
	for _, prepare := range r.preparations {
		prepare()
	}
	r.startRouters()
	defer r.recordSpreading()()
	for _, a := range r.apps {
		a.stage.apps.Go(func() { a.main(a) })
	}
	if r.faultless {
		r.wait(faultPeriod / 4)
	} else {
		r.injectFaults()
	}
	time.Sleep(calmAfter + 10*time.Second)
	for _, s := range []*stage{&r.sending, &r.forwarding, &r.reading} {
		s.ending.Store(true)
		s.apps.Wait()
	}
	time.Sleep(time.Minute)
	r.checkInvariants()
	r.inspectRouters()
}

func (r *run) describe() string {
	text := fmt.Sprintf("%s; workloads: %s\n", r.layout.String(), strings.Join(r.workloads, ", "))
	for _, a := range r.apps {
		text += fmt.Sprintf("%s at %s; ", a.name, a.node.ID)
	}
	for _, f := range r.history.Faults() {
		text += fmt.Sprint("\n  ", f)
	}
	return text + "\n" + r.history.Summary()
}
