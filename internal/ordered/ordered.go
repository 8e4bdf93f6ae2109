// Package ordered has a map whose entries are sorted by key, so that those with a prefix are found without a scan of the others.
package ordered

import (
	"iter"
	"slices"
	"sort"
	"strings"
)

// A Map holds values in the order of their keys. The zero value is empty. It must not be modified during any other use.
type Map[V any] struct {
	runs [][]entry[V] // in order; none is empty, or longer than maxRun
}

type entry[V any] struct {
	key   string
	value V
}

// maxRun bounds the entries that one change moves.
const maxRun = 128

// find returns the position of a key, or the one at which to insert it. The map must not be empty.
func (m *Map[V]) find(key string) (run, i int, found bool) {
	run = sort.Search(len(m.runs)-1, func(r int) bool { return m.runs[r+1][0].key > key })
	i, found = slices.BinarySearchFunc(m.runs[run], key, func(e entry[V], key string) int { return strings.Compare(e.key, key) })
	return run, i, found
}

// Set adds or replaces the value of a key.
func (m *Map[V]) Set(key string, value V) {
	if len(m.runs) == 0 {
		m.runs = [][]entry[V]{{{key, value}}}
		return
	}
	r, i, found := m.find(key)
	if found {
		m.runs[r][i].value = value
		return
	}
	run := slices.Insert(m.runs[r], i, entry[V]{key, value})
	if m.runs[r] = run; len(run) > maxRun {
		m.runs = slices.Replace(m.runs, r, r+1, slices.Clone(run[:maxRun/2]), slices.Clone(run[maxRun/2:]))
	}
}

// Delete removes a key, if the map has it.
func (m *Map[V]) Delete(key string) {
	if len(m.runs) == 0 {
		return
	}
	r, i, found := m.find(key)
	if !found {
		return
	}
	switch run := slices.Delete(m.runs[r], i, i+1); {
	case len(run) == 0:
		m.runs = slices.Delete(m.runs, r, r+1)
	case len(run) < cap(run)/4:
		m.runs[r] = slices.Clone(run)
	default:
		m.runs[r] = run
	}
}

// WithPrefix yields the values whose keys start with prefix, in order.
func (m *Map[V]) WithPrefix(prefix string) iter.Seq[V] {
	return func(yield func(V) bool) {
		if len(m.runs) == 0 {
			return
		}
		r, i, _ := m.find(prefix)
		for _, run := range m.runs[r:] {
			for _, e := range run[i:] {
				if !strings.HasPrefix(e.key, prefix) || !yield(e.value) {
					return
				}
			}
			i = 0
		}
	}
}
