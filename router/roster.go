package router

import (
	"cmp"
	"iter"
	"slices"
)

// A Roster holds configured entities in order of creation, each with an identity and an optional
// name. Lookup, addition and removal take at most logarithmic time, amortized, because a
// configuration may have many thousands. The zero value is empty.
type Roster[T any] struct {
	rows  []rosterRow[T] // sorted by identity; a removed row stays as a gap until more than half are gaps
	gaps  int
	named map[string]uint64
}

type rosterRow[T any] struct {
	id    uint64
	name  string
	value T
	gap   bool
}

// Len returns the number of entities.
func (s *Roster[T]) Len() int { return len(s.rows) - s.gaps }

// Has reports whether an entity has this name. No entity has the name "".
func (s *Roster[T]) Has(name string) bool {
	_, ok := s.named[name]
	return ok
}

// Add adds an entity. id must be greater than all earlier identities, and name must be unique or
// "".
func (s *Roster[T]) Add(id uint64, name string, value T) {
	s.rows = append(s.rows, rosterRow[T]{id: id, name: name, value: value})
	if name != "" {
		if s.named == nil {
			s.named = make(map[string]uint64)
		}
		s.named[name] = id
	}
}

// search returns the index of the row with this identity.
func (s *Roster[T]) search(id uint64) (i int, ok bool) {
	i, ok = slices.BinarySearchFunc(s.rows, id, func(r rosterRow[T], id uint64) int { return cmp.Compare(r.id, id) })
	return i, ok && !s.rows[i].gap
}

// Named returns the entity with this name.
func (s *Roster[T]) Named(name string) (value T, ok bool) {
	id, ok := s.named[name]
	if !ok {
		return value, false
	}
	i, _ := s.search(id)
	return s.rows[i].value, true
}

// Remove removes the entity with this identity and returns it.
func (s *Roster[T]) Remove(id uint64) (value T, ok bool) {
	i, ok := s.search(id)
	if !ok {
		return value, false
	}
	value = s.rows[i].value
	delete(s.named, s.rows[i].name)
	s.rows[i] = rosterRow[T]{id: id, gap: true}
	s.gaps++
	if 2*s.gaps > len(s.rows) {
		s.rows = slices.DeleteFunc(s.rows, func(r rosterRow[T]) bool { return r.gap })
		s.gaps = 0
	}
	return value, true
}

// All yields the entities in order of creation.
func (s *Roster[T]) All() iter.Seq[T] {
	return func(yield func(T) bool) {
		for i := range s.rows {
			if !s.rows[i].gap && !yield(s.rows[i].value) {
				return
			}
		}
	}
}

// Those yields the existing entities with these identities, or all entities if ids is empty.
func (s *Roster[T]) Those(ids []uint64) iter.Seq[T] {
	if len(ids) == 0 {
		return s.All()
	}
	return func(yield func(T) bool) {
		for _, id := range ids {
			if i, ok := s.search(id); ok && !yield(s.rows[i].value) {
				return
			}
		}
	}
}
