// Package termindex finds the items that may want a message, without visiting the others.
//
// A term states that an attribute has a value, and a message has one term for each of its
// attributes. An item requires one term from each of its clauses. The package knows nothing about
// attributes: the selector "a = 1 AND b IN (2, 3)" has the clauses {a=1} and {b=2, b=3}, and the
// pattern "events.*.eu" would have one for its first word and one for its third. The index may find
// too many items, so the caller tests each.
package termindex

import (
	"maps"
	"slices"
)

// A Term is the hash of an attribute and its value.
type Term uint64

// always is a term of every message. Items without a clause are listed under it.
const always Term = 0

// An Attribute is the hash of an attribute's name.
type Attribute uint64

const offset, prime = 14695981039346656037, 1099511628211 // the parameters of the FNV-1a hash

// NewAttribute returns the attribute with a name.
func NewAttribute[T string | []byte](name T) Attribute {
	h := uint64(offset)
	for i := range len(name) {
		h = (h ^ uint64(name[i])) * prime
	}
	return Attribute((h ^ 1<<8) * prime) // no byte has this value
}

// Term returns the term for a value of the attribute. All its bits are evenly distributed.
func (a Attribute) Term(value []byte) Term {
	h := uint64(a)
	for _, b := range value {
		h = (h ^ uint64(b)) * prime
	}
	h = (h ^ h>>33) * 0xff51afd7ed558ccd // the finalizer of MurmurHash3
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return Term(h ^ h>>33)
}

// A Clause is a set of terms, of which a message must have at least one.
type Clause []Term

// An Index finds the items, such as selectors or patterns, that may match a message without testing
// them all. It lists each item under the attribute values (terms) of one of its clauses. The zero
// value is empty.
type Index[T any] struct {
	lists   map[Term][]*listing[T]
	peak    int // the most terms that lists has had
	lookups uint64
}

// An Entry is an item in an index.
type Entry[T any] struct {
	item     T
	listings []listing[T]
	found    uint64 // the latest lookup that has returned it
}

// A listing is an entry's place in the list of one term.
type listing[T any] struct {
	entry    *Entry[T]
	term     Term
	position int
}

// Add adds an item. It uses the clause that the fewest items share so far, so "region = 'eu' AND
// device = 'd7'" is listed under its device. An item without clauses is found for every message.
func (x *Index[T]) Add(item T, clauses []Clause) *Entry[T] {
	best := Clause{always}
	if len(clauses) > 0 {
		best = clauses[0]
		least := x.load(best)
		for _, c := range clauses[1:] {
			if load := x.load(c); load < least {
				best, least = c, load
			}
		}
	}
	best = slices.Compact(slices.Sorted(slices.Values(best)))
	if x.lists == nil {
		x.lists = map[Term][]*listing[T]{}
	}
	e := &Entry[T]{item: item, listings: make([]listing[T], len(best))}
	for i, t := range best {
		e.listings[i] = listing[T]{e, t, len(x.lists[t])}
		x.lists[t] = append(x.lists[t], &e.listings[i])
	}
	x.peak = max(x.peak, len(x.lists))
	return e
}

// load returns how many listings the terms of c would have with one more item.
func (x *Index[T]) load(c Clause) int {
	n := len(c)
	for _, t := range c {
		n += len(x.lists[t])
	}
	return n
}

// Remove removes an entry that Add has returned.
func (x *Index[T]) Remove(e *Entry[T]) {
	for i := range e.listings {
		l := &e.listings[i]
		list := x.lists[l.term]
		last := len(list) - 1
		list[l.position], list[last].position = list[last], l.position
		list[last] = nil
		switch {
		case last == 0:
			delete(x.lists, l.term)
		case last < cap(list)/4:
			x.lists[l.term] = slices.Clone(list[:last])
		default:
			x.lists[l.term] = list[:last]
		}
	}
	e.listings = nil
	if len(x.lists) <= x.peak/2 { // maps do not shrink
		x.lists, x.peak = maps.Collect(maps.All(x.lists)), len(x.lists)
	}
}

// Count returns an upper bound of how many items Find returns for the terms.
func (x *Index[T]) Count(terms []Term) int { return len(x.lists[always]) + x.load(terms) - len(terms) }

// Find appends to found, once each, the items that may want a message with the given terms.
func (x *Index[T]) Find(found []T, terms []Term) []T {
	x.lookups++
	found = x.collect(found, always)
	for _, t := range terms {
		found = x.collect(found, t)
	}
	return found
}

func (x *Index[T]) collect(found []T, t Term) []T {
	for _, l := range x.lists[t] {
		if e := l.entry; e.found != x.lookups {
			e.found = x.lookups
			found = append(found, e.item)
		}
	}
	return found
}
