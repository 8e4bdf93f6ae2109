package router

import (
	"maps"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// Memory would stay allocated after many clients have left: an idle Go program does not collect garbage for minutes, and maps never
// shrink. Trimming returns it to the operating system (FC U30).

const (
	trimEvery = 10 * time.Second
	trimAfter = 1000 // detached links that force a trim

	trimBusy  = 10 << 20 // bytes allocated per second, above which the collector runs often enough
	smallHeap = 32 << 20 // bytes; a smaller heap is trimmed only while the router is idle
)

// A heapTrimmer decides when to trim. The timer goroutine owns it.
type trimmer struct {
	looked          int64
	allocated       uint64 // total allocated bytes at the last check
	allocatedAtTrim uint64
	keptAtTrim      int64
	goneAtTrim      int64
	trimmed         int64
}

// due reports whether much of the heap may be garbage and the router is idle enough to collect it. Garbage is likely after many
// allocations, after queued messages have left, or after links have detached. took is the duration of the last trim; trims use at
// most 2% of the time.
func (t *trimmer) due(now, took int64, heap, allocated uint64, kept, gone int64) bool {
	since, news := now-t.looked, allocated-t.allocated
	t.looked, t.allocated = now, allocated
	busy, much := float64(news)/float64(since)*1e9 > trimBusy, heap/4
	if heap <= smallHeap {
		busy, much = news > heap/2, heap/16 // keeps the memory graph of an idle router flat
	}
	if busy || now-t.trimmed < min(50*took, int64(trimEvery)*3) {
		return false
	}
	return allocated-t.allocatedAtTrim > much || t.keptAtTrim-kept > int64(heap/4) || gone != t.goneAtTrim
}

// heapSize returns the memory that the heap has obtained from the operating system, and the total bytes ever allocated.
func heapSize() (heap, allocated uint64) {
	s := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/memory/classes/heap/unused:bytes"},
		{Name: "/memory/classes/heap/free:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(s)
	return s[0].Value.Uint64() + s[1].Value.Uint64() + s[2].Value.Uint64(), s[3].Value.Uint64()
}

// trimHeap returns unused memory if that is due. It runs periodically on the timer goroutine.
func (r *Router) trim(now int64) {
	t := &r.trimmer
	heap, allocated := heapSize()
	kept := r.budget.Used.Load()
	gone := r.gone.Load()
	crowd := gone >= trimAfter
	if due := t.due(now, r.trimTook.Load(), heap, allocated, kept, gone); !due && !crowd {
		return
	}
	if crowd {
		r.shrinkMaps()
	}
	t.trimmed, t.allocatedAtTrim, t.keptAtTrim, t.goneAtTrim = now, allocated, kept, r.gone.Load()
	if r.trimming.Swap(true) {
		return
	}
	r.writers.Go(func() { // a large heap takes long, and must not delay the timers
		start := r.now()
		r.giveBack()
		r.trimTook.Store(r.now() - start)
		r.trimming.Store(false)
	})
}

// freeCachedMemory drops the free lists and pools, and returns their memory to the operating system.
func (r *Router) giveBack() {
	for _, c := range r.allConns() {
		snd := c.lock()
		snd.free = nil
		snd.unlock()
	}
	runtime.GC() // a sync.Pool is emptied only by the second collection
	debug.FreeOSMemory()
}

// shrinkMaps replaces the router's maps by copies of their current size.
func (r *Router) shrinkMaps() {
	r.gone.Store(0)
	r.links.shrink()
	r.connMu.Lock()
	r.conns = fitted(r.conns)
	r.connMu.Unlock()
	r.call(func(r *core) {
		if r.dropped > len(r.table) { // otherwise copying costs more than it gains
			table := fitted(r.table)
			r.tableMu.Lock()
			r.table, r.dropped = table, 0
			r.tableMu.Unlock()
		}
		r.open.all = fitted(r.open.all)
		r.touched = fitted(r.touched) // keeps the entries of this round, which are not yet published
	})
}

// compactCopy returns a copy of m without spare capacity. maps.Clone would keep the largest capacity that m ever had.
func fitted[K comparable, V any](m map[K]V) map[K]V {
	small := make(map[K]V, len(m))
	maps.Copy(small, m)
	return small
}
