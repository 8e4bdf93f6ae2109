package main

import (
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	smallHeap      = 16 << 20 // bytes; a heap below this size is not worth collecting
	defaultMinHeap = 4 << 20  // bytes; Go's first collection at GOGC=100
)

// tuneGC defers garbage collection until the heap reaches smallHeap, unless GOGC is set. By default Go collects at 4 MiB and
// whenever the heap has doubled. While many clients connect, almost all of the heap is live, and those collections took a sixth of
// the router's CPU time.
func tuneGC() {
	if os.Getenv("GOGC") == "" {
		percent := gcPercentFor(0)
		debug.SetGCPercent(percent)
		retuneAfterGC(percent)
	}
}

// memoryLimitPercent is the share of the available memory that the Go runtime may use. The rest is for the program's code and the
// kernel's socket buffers, which a container's limit includes.
const memoryLimitPercent = 85

// limitMemory makes the garbage collector keep the process within the available bytes (MaxInt64 = unknown), unless GOMEMLIMIT is
// set. Without a limit, the heap grows to twice the memory in use.
func limitMemory(available int64) {
	if os.Getenv("GOMEMLIMIT") == "" && available != math.MaxInt64 {
		debug.SetMemoryLimit(available / 100 * memoryLimitPercent)
	}
}

// retuneAfterGC adjusts the GC percentage to the live heap after every collection. percent is the current setting.
func retuneAfterGC(percent int) {
	type mark struct{ _ [32]byte } // unreachable at once, so the next collection runs its cleanup
	runtime.AddCleanup(new(mark), func(percent int) {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		next := gcPercentFor(live[0].Value.Uint64())
		if next != percent { // SetGCPercent stops the world
			debug.SetGCPercent(next)
		}
		retuneAfterGC(next)
	}, percent)
}

// gcPercentFor returns the GC percentage for a heap with that many live bytes: enough to grow to smallHeap, and at least the
// default of 100.
func gcPercentFor(live uint64) int {
	const most = 100 * smallHeap / defaultMinHeap // a higher value would delay the first collection beyond smallHeap
	if live <= smallHeap*100/(100+most) {
		return most
	}
	return int(max(100*smallHeap/live, 200) - 100)
}

// disableMemProfile turns off allocation sampling. The router does not expose that profile, and its table only grows.
func disableMemProfile() { runtime.MemProfileRate = 0 }
