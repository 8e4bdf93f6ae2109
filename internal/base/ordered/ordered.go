// Package ordered has a set that is sorted by key, so that the items with a prefix are found without a scan of the others.
package ordered

import (
	"iter"
	"slices"
	"sort"
	"strings"
)

// An Item has a key, which must not change while the item is in a set. The set keeps no copy of it.
type Item interface{ Key() string }

// A Pair is an Item for a value that cannot compute its key.
type Pair struct{ SortKey, Value string }

// Key implements Item.
func (p Pair) Key() string { return p.SortKey }

// A Set holds items in the order of their keys. The zero value is empty. It must not be modified during any other use.
type Set[T Item] struct {
	runs [][]T // in order; none is empty, or longer than maxRun
}

// maxRun bounds the items that one change moves.
const maxRun = 128

// find returns the position of a key, or the one at which to insert it. The set must not be empty.
func (s *Set[T]) find(key string) (run, i int, found bool) {
	run = sort.Search(len(s.runs)-1, func(r int) bool { return s.runs[r+1][0].Key() > key })
	i, found = slices.BinarySearchFunc(s.runs[run], key, func(item T, key string) int { return strings.Compare(item.Key(), key) })
	return run, i, found
}

// Add adds an item, in place of any with the same key.
func (s *Set[T]) Add(item T) {
	if len(s.runs) == 0 {
		s.runs = [][]T{{item}}
		return
	}
	r, i, found := s.find(item.Key())
	if found {
		s.runs[r][i] = item
		return
	}
	run := slices.Insert(s.runs[r], i, item)
	if s.runs[r] = run; len(run) > maxRun {
		s.runs = slices.Replace(s.runs, r, r+1, slices.Clone(run[:maxRun/2]), slices.Clone(run[maxRun/2:]))
	}
}

// Delete removes the item with a key, if there is one.
func (s *Set[T]) Delete(key string) {
	if len(s.runs) == 0 {
		return
	}
	r, i, found := s.find(key)
	if !found {
		return
	}
	switch run := slices.Delete(s.runs[r], i, i+1); {
	case len(run) == 0:
		s.runs = slices.Delete(s.runs, r, r+1)
	case len(run) < cap(run)/4:
		s.runs[r] = slices.Clone(run)
	default:
		s.runs[r] = run
	}
}

// WithPrefix yields the items whose keys start with prefix, in order.
func (s *Set[T]) WithPrefix(prefix string) iter.Seq[T] { return s.From(prefix, prefix) }

// IsEmpty reports whether the set has no items.
func (s *Set[T]) IsEmpty() bool { return len(s.runs) == 0 }

// From yields the items whose keys start with prefix and do not sort before first, in order.
func (s *Set[T]) From(first, prefix string) iter.Seq[T] {
	return func(yield func(T) bool) {
		if len(s.runs) == 0 {
			return
		}
		r, i, _ := s.find(max(first, prefix))
		for _, run := range s.runs[r:] {
			whole := strings.HasPrefix(run[len(run)-1].Key(), prefix) // then the other keys need not be read
			for _, item := range run[i:] {
				if !(whole || strings.HasPrefix(item.Key(), prefix)) || !yield(item) {
					return
				}
			}
			i = 0
		}
	}
}
