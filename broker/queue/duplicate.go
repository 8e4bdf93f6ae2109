package queue

// A duplicateWindow remembers the ids of the newest messages.
type duplicateWindow struct {
	size  int
	ids   []uint64       // a ring buffer once it is full
	index map[uint64]int // index of each id in ids
	next  int
}

func (w *duplicateWindow) has(id uint64) bool {
	_, ok := w.index[id]
	return ok
}

// add remembers an id as the newest one.
func (w *duplicateWindow) add(id uint64) {
	if id == 0 || w.size == 0 {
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

// resize changes the window's size, and keeps as many of the newest ids as fit.
func (w *duplicateWindow) resize(size int) {
	if size == w.size {
		return
	}
	old := *w
	*w = duplicateWindow{size: size}
	for i := range old.ids {
		if n := len(old.ids); n-i <= size {
			w.add(old.ids[(old.next+i)%n])
		}
	}
}
