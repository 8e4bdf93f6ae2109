package queue

import "slices"

// A duplicateWindow remembers the ids of the newest messages. A nil window remembers none.
type duplicateWindow struct {
	size  int
	ids   []uint64       // the remembered message ids; a ring buffer once it is full
	index map[uint64]int // index of each id in ids
	next  int
}

func (w *duplicateWindow) has(id uint64) bool {
	if w == nil {
		return false
	}
	_, ok := w.index[id]
	return ok
}

// add remembers an id as the newest one, and forgets the oldest if the window is full. It ignores
// the id 0.
func (w *duplicateWindow) add(id uint64) {
	if id == 0 || w == nil {
		return
	}
	if w.next == w.size {
		w.next = 0
	}
	if w.next == len(w.ids) {
		w.ids = append(w.ids, id)
	} else {
		if old := w.ids[w.next]; w.index[old] == w.next {
			delete(w.index, old)
		}
		w.ids[w.next] = id
	}
	if w.index == nil {
		w.index = map[uint64]int{}
	}
	w.index[id] = w.next
	w.next++
}

// resized returns a window of another size, with as many of the newest ids as fit.
func (w *duplicateWindow) resized(size int) *duplicateWindow {
	switch {
	case size == 0:
		return nil
	case w == nil:
		return &duplicateWindow{size: size}
	case size == w.size:
		return w
	}
	next := &duplicateWindow{size: size}
	for i := range w.ids {
		if n := len(w.ids); n-i <= size {
			next.add(w.ids[(w.next+i)%n])
		}
	}
	return next
}

// RememberedIDs returns the ids in the duplicate window, oldest first.
func (q *Queue) RememberedIDs() []uint64 {
	w := q.duplicates
	if w == nil {
		return nil
	}
	return slices.Concat(w.ids[w.next:], w.ids[:w.next])
}

// all returns the remembered ids, in no particular order.
func (w *duplicateWindow) all() []uint64 {
	if w == nil {
		return nil
	}
	return w.ids
}
