// Package alloctest measures heap allocation in tests.
package alloctest

import (
	"runtime"
	"testing"
)

// Bytes calls f once and returns the number of bytes allocated meanwhile, including those that were freed again. It counts the
// allocations of all goroutines, so its caller must not run in parallel with other tests.
func Bytes(f func()) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int64(after.TotalAlloc - before.TotalAlloc)
}

// Count is [testing.AllocsPerRun] for a process with background work, whose allocations that function counts too. It returns the least of
// up to five measurements.
func Count(runs int, f func()) float64 {
	fewest := testing.AllocsPerRun(runs, f)
	for i := 1; i < 5 && fewest > 0; i++ {
		runtime.Gosched() // lets the background work finish
		fewest = min(fewest, testing.AllocsPerRun(runs, f))
	}
	return fewest
}
