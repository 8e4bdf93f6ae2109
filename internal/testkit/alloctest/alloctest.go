// Package alloctest measures heap allocation in tests.
package alloctest

import "runtime"

// Bytes calls f once and returns the number of bytes allocated meanwhile, including those that were freed again. It counts the
// allocations of all goroutines, so its caller must not run in parallel with other tests.
func Bytes(f func()) int64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return int64(after.TotalAlloc - before.TotalAlloc)
}
