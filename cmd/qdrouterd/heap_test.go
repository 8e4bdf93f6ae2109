package main

import (
	"math"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

func TestGCPercentFor(t *testing.T) {
	tests := []struct {
		live uint64
		want int
	}{
		{0, 400},
		{2 << 20, 400},
		{4 << 20, 300},
		{8 << 20, 100},
		{17 << 20, 100},
		{1 << 40, 100},
	}
	for _, tt := range tests {
		if got := gcPercentFor(tt.live); got != tt.want {
			t.Errorf("collectAt(%d MiB) = %d, want %d", tt.live>>20, got, tt.want)
		}
	}
}

func TestLimitMemory(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for _, tt := range []struct {
		variable        string
		available, want int64
	}{
		{"", 100 << 30, 85 << 30},
		{"", math.MaxInt64, math.MaxInt64},
		{"off", 100 << 30, math.MaxInt64},
	} {
		debug.SetMemoryLimit(math.MaxInt64)
		t.Setenv("GOMEMLIMIT", tt.variable)
		limitMemory(tt.available)
		if got := debug.SetMemoryLimit(-1); got != tt.want {
			t.Errorf("GOMEMLIMIT=%q with %d bytes available: the limit is %d, want %d", tt.variable, tt.available, got, tt.want)
		}
	}
}

// The GC tuning for small heaps must not let a large heap grow further than usual.
func TestLargeHeapIsCollectedAsUsual(t *testing.T) {
	defer debug.SetGCPercent(100)
	t.Setenv("GOGC", "")
	tuneGC()
	percentBecomes(t, 400)
	used := make([]byte, 2*smallHeap)
	percentBecomes(t, 100)
	runtime.KeepAlive(used)
	percentBecomes(t, 400)
}

// percentBecomes collects until the GC percentage is want. One collection is not enough: the tuning misses one that runs while it
// handles the previous one.
func percentBecomes(t *testing.T, want uint64) {
	t.Helper()
	s := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	for end := time.Now().Add(20 * time.Second); ; time.Sleep(time.Millisecond) {
		runtime.GC()
		metrics.Read(s)
		if got := s[0].Value.Uint64(); got == want {
			return
		} else if time.Now().After(end) {
			t.Fatalf("the GC percentage is %d, want %d", got, want)
		}
	}
}
