package router

import "container/heap"

// A timerEntry is the deadline of an object and its position in a timerHeap.
type timerEntry struct {
	at    int64 // nanoseconds on the router's clock
	index int   // position in the heap plus one; 0 = not scheduled
}

func (e *timerEntry) heapEntry() *timerEntry { return e }
func (c *Conn) heapEntry() *timerEntry       { return &c.timer }

// A timerHeap orders connections or timers by deadline, with the earliest first.
type timerHeap[T interface{ heapEntry() *timerEntry }] []T

// schedule adds x, or moves it to a new deadline.
func (h *timerHeap[T]) schedule(x T, at int64) {
	e := x.heapEntry()
	e.at = at
	if e.index == 0 {
		heap.Push(h, x)
	} else {
		heap.Fix(h, e.index-1)
	}
}

// cancel removes x if it is scheduled.
func (h *timerHeap[T]) cancel(x T) {
	if e := x.heapEntry(); e.index != 0 {
		heap.Remove(h, e.index-1)
	}
}

// next returns the earliest deadline, or 0 if the heap is empty.
func (h timerHeap[T]) next() int64 {
	if len(h) == 0 {
		return 0
	}
	return h[0].heapEntry().at
}

// The remaining methods implement heap.Interface.

func (h timerHeap[T]) Len() int           { return len(h) }
func (h timerHeap[T]) Less(i, j int) bool { return h[i].heapEntry().at < h[j].heapEntry().at }

func (h timerHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].heapEntry().index, h[j].heapEntry().index = i+1, j+1
}

func (h *timerHeap[T]) Push(x any) {
	*h = append(*h, x.(T))
	x.(T).heapEntry().index = len(*h)
}

func (h *timerHeap[T]) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	clear((*h)[last:])
	*h = (*h)[:last]
	x.heapEntry().index = 0
	return x
}
