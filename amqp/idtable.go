package amqp

// An idTable maps channel numbers or link handles to values. IDs that are small relative to the number of entries index a slice,
// and the rest are in a map. Memory is therefore bounded by the peak number of entries, whichever IDs the peer chooses.
type idTable[T comparable] struct {
	low  []T
	high map[uint32]T
	n    int // entries
}

func (t *idTable[T]) get(i uint32) (v T) {
	if i < uint32(len(t.low)) {
		return t.low[i]
	}
	return t.high[i]
}

// put stores v, which must not be the zero value.
func (t *idTable[T]) put(i uint32, v T) {
	var zero T
	if t.get(i) == zero {
		t.n++
	}
	if uint64(i) < 2*uint64(t.n)+16 {
		for j := uint32(len(t.low)); j <= i; j++ {
			t.low = append(t.low, t.high[j])
			delete(t.high, j)
		}
	}
	if i < uint32(len(t.low)) {
		t.low[i] = v
		return
	}
	if t.high == nil {
		t.high = make(map[uint32]T)
	}
	t.high[i] = v
}

func (t *idTable[T]) del(i uint32) {
	var zero T
	if t.get(i) == zero {
		return
	}
	t.n--
	if i < uint32(len(t.low)) {
		t.low[i] = zero
		return
	}
	delete(t.high, i)
}

func (t *idTable[T]) each(f func(T)) {
	var zero T
	for _, v := range t.low {
		if v != zero {
			f(v)
		}
	}
	for _, v := range t.high {
		f(v)
	}
}
