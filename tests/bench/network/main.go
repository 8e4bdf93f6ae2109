// Network measures a hub with a fleet of sites: edge routers that each have a broker, a queue that forwards to the hub, and a topic.
//
//	network -bin bin restart doctor
//
// The hub and the tools are the programs in the directory that -bin names. The sites all run in this process, and their uplinks pass
// through a proxy that counts bytes. Without arguments, every scenario runs.
package main

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"time"

	"qdrouter/internal/base/tuning"
)

var (
	programs = flag.String("bin", "bin", "directory of qdrouterd, qdstat and qdmanage")
	scale    = flag.Float64("scale", 1, "factor for the numbers of sites and addresses")
	patience = flag.Duration("deadline", 10*time.Minute, "give up a wait after this long")
)

var scenarios = map[string]func(){
	"restart": measureRestart, "subscribe": measureSubscription, "doctor": measureDoctor, "why": measureWhy, "console": measureConsole,
	"rollout": measureRollout, "unchanged": measureUnchangedText, "plan": measurePlan, "admit": measureAdmission, "apply": measureApply,
}

// A failure ends the program by a panic, so that the deferred calls stop the hub.
type failure struct{ error }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func scaled(n int) int { return max(2, int(float64(n)**scale)) }

// await polls a condition until it holds, and returns how long that took.
func await(what string, holds func() bool) time.Duration {
	start := time.Now()
	for !holds() {
		if time.Since(start) > *patience {
			check(fmt.Errorf("waited %v for %s", *patience, what))
		}
		time.Sleep(250 * time.Millisecond)
	}
	return time.Since(start)
}

func median(times []time.Duration) time.Duration {
	return slices.Sorted(slices.Values(times))[len(times)/2]
}

func main() {
	flag.Parse()
	debug.SetMemoryLimit(12 << 30)
	tuning.ForceCollections = false // each site would collect the heap of all sites, and stall them until their uplinks time out
	defer func() {
		switch p := recover().(type) {
		case nil:
		case failure:
			fmt.Fprintln(os.Stderr, p.error)
			os.Exit(1)
		default:
			panic(p)
		}
	}()
	all, names := slices.Sorted(maps.Keys(scenarios)), flag.Args()
	for _, name := range names {
		if scenarios[name] == nil {
			check(fmt.Errorf("there is no scenario %q; choose from %v", name, all))
		}
	}
	if len(names) == 0 {
		names = all
	}
	for _, name := range names {
		scenarios[name]()
	}
}
