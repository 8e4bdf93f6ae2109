package main

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

const (
	smallHeap = 16 << 20 // octets of a heap whose garbage nobody minds
	usualHeap = 4 << 20  // at which Go looks for garbage first, at 100 percent
)

// spareSmallHeap has Go look for garbage in a heap of smallHeap or more, unless the environment says when. Else
// it looks at 4 MiB and each time the heap has doubled: while a crowd of clients comes, nearly all is in use, and
// finding that out took a sixth of the router's time.
func spareSmallHeap() {
	if os.Getenv("GOGC") == "" {
		percent := collectAt(0)
		debug.SetGCPercent(percent)
		afterCollection(percent)
	}
}

// afterCollection sees to it that the percentage, which is percent now, suits what each collection leaves.
func afterCollection(percent int) {
	type mark struct{ _ [32]byte } // garbage at once, so that it is found each time
	runtime.AddCleanup(new(mark), func(percent int) {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		next := collectAt(live[0].Value.Uint64())
		if next != percent { // it stops everything for a moment
			debug.SetGCPercent(next)
		}
		afterCollection(next)
	}, percent)
}

// collectAt returns the growth, in percent, after which to look for garbage when so many octets are in use: that
// up to smallHeap, or the usual 100.
func collectAt(live uint64) int {
	const most = 100 * smallHeap / usualHeap // more would raise the size of the first time beyond smallHeap
	if live <= smallHeap*100/(100+most) {
		return most
	}
	return int(max(100*smallHeap/live, 200) - 100)
}

// sampleNothing ends Go's sampling of allocations. Nobody can ask for that profile, and its table only grows.
func sampleNothing() { runtime.MemProfileRate = 0 }
