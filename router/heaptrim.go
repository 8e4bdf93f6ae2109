package router

import (
	"maps"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"qdrouter/internal/base/tuning"
)

// Memory would stay allocated after many clients have left: an idle Go program does not collect
// garbage for minutes, and maps never shrink. Trimming returns it to the operating system (FC U30).

const (
	trimInterval   = 10 * time.Second
	trimAfterLinks = 1000 // detached links that force a trim

	busyAllocRate = 10 << 20 // bytes allocated per second, above which the collector runs often enough
	smallHeap     = 32 << 20 // bytes; a smaller heap is trimmed only while the router is idle
)

// A heapTrimmer decides when to force a garbage collection and return unused memory to the
// operating system. The timer goroutine owns it.
type heapTrimmer struct {
	lastCheck       int64
	allocated       uint64 // total allocated bytes at the last check
	allocatedAtTrim uint64
	retainedAtTrim  int64
	detachedAtTrim  int64
	lastTrim        int64
}

// due reports whether much of the heap may be garbage and the router is idle enough to collect it.
// Garbage is likely after many allocations, after queued messages have left, or after links have
// detached. took is the duration of the last trim; the next one waits 50 times as long, up to three
// trim intervals. heap and allocated come from heapSize, kept is the bytes of buffered messages,
// and gone counts the links that have ended. Each call starts a new interval for measuring the
// allocation rate.
func (t *heapTrimmer) due(now, took int64, heap, allocated uint64, kept, gone int64) bool {
	since, news := now-t.lastCheck, allocated-t.allocated
	t.lastCheck = now
	t.allocated = allocated
	busy, much := float64(news)/float64(since)*1e9 > busyAllocRate, heap/4
	if heap <= smallHeap {
		busy, much = news > heap/2, heap/16 // keeps the memory graph of an idle router flat
	}
	if busy || now-t.lastTrim < min(50*took, int64(trimInterval)*3) {
		return false
	}
	return allocated-t.allocatedAtTrim > much || t.retainedAtTrim-kept > int64(heap/4) || gone != t.detachedAtTrim
}

// heapSize returns the memory that the heap has obtained from the operating system, and the total
// bytes ever allocated.
func heapSize() (heap, allocated uint64) {
	s := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/heap/free:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() + s[1].Value.Uint64() + s[2].Value.Uint64(), s[3].Value.Uint64()
}

// trimHeap forces a garbage collection and returns unused memory to the operating system, if much
// of the heap may be garbage or many links have ended. It runs periodically on the timer goroutine.
func (r *Router) trimHeap(now int64) {
	t := &r.trimmer
	heap, allocated := heapSize()
	kept := r.budget.Used.Load()
	gone := r.endedLinks.Load()
	crowd := gone >= trimAfterLinks
	if due := t.due(now, r.trimTook.Load(), heap, allocated, kept, gone); !due && !crowd {
		return
	}
	if crowd {
		r.shrinkMaps()
	}
	t.lastTrim, t.allocatedAtTrim, t.retainedAtTrim, t.detachedAtTrim = now, allocated, kept, r.endedLinks.Load()
	if !tuning.ForceCollections || r.trimming.Swap(true) {
		return
	}
	r.writers.Go(func() { // a large heap takes long, and must not delay the timers
		start := r.now()
		r.freeCachedMemory()
		r.trimTook.Store(r.now() - start)
		r.trimming.Store(false)
	})
}

// freeCachedMemory drops the free lists and pools, and returns their memory to the operating
// system.
func (r *Router) freeCachedMemory() {
	for _, c := range r.allConns() {
		lc := c.lock()
		lc.freeDeliveries = nil
		lc.unlock()
	}
	runtime.GC() // a sync.Pool is emptied only by the second collection
	debug.FreeOSMemory()
}

// shrinkMaps replaces the router's maps by copies of their current size.
func (r *Router) shrinkMaps() {
	r.endedLinks.Store(0)
	r.links.shrink()
	r.connMu.Lock()
	r.conns = compactCopy(r.conns)
	r.connMu.Unlock()
	r.callCore(func(co *core) {
		if co.droppedEntries > len(co.table) { // otherwise copying costs more than it gains
			table := compactCopy(co.table)
			co.tableMu.Lock()
			co.table = table
			co.droppedEntries = 0
			co.tableMu.Unlock()
		}
		co.open.all = compactCopy(co.open.all)
		co.toFlush = compactCopy(co.toFlush) // keeps the entries of this round, which are not yet published
	})
}

// compactCopy returns a copy of m without spare capacity. maps.Clone would keep the largest
// capacity that m ever had.
func compactCopy[K comparable, V any](m map[K]V) map[K]V {
	small := make(map[K]V, len(m))
	maps.Copy(small, m)
	return small
}
