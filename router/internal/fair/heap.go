package fair

import "container/heap"

// A ranked value can be in a minHeap, which tells it its index.
type ranked[T any] interface {
	before(other T) bool
	setIndex(i int)
}

// A minHeap implements heap.Interface. Its own push and remove do not allocate for a value.
type minHeap[T ranked[T]] []T

func (h *minHeap[T]) Len() int           { return len(*h) }
func (h *minHeap[T]) Less(i, j int) bool { return (*h)[i].before((*h)[j]) }
func (h *minHeap[T]) Push(any)           {}

func (h *minHeap[T]) Swap(i, j int) {
	all := *h
	all[i], all[j] = all[j], all[i]
	all[i].setIndex(i)
	all[j].setIndex(j)
}

func (h *minHeap[T]) Pop() any {
	last := len(*h) - 1
	clear((*h)[last:])
	*h = (*h)[:last]
	return nil
}

func (h *minHeap[T]) push(v T) {
	v.setIndex(len(*h))
	*h = append(*h, v)
	heap.Push(h, nil)
}

func (h *minHeap[T]) remove(i int) { heap.Remove(h, i) }
func (h *minHeap[T]) fix(i int)    { heap.Fix(h, i) }
