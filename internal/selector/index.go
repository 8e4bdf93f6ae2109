package selector

import (
	"slices"

	"qdrouter/internal/base/termindex"
)

// An Index holds items with selectors, and narrows down which selectors must be tested against a
// message. It indexes the equalities that each selector requires, such as "color = 'red'". A
// selector that requires no equality, such as "price > 10", is a candidate for every message. The
// zero value is empty.
type Index[T any] struct {
	items     termindex.Index[T]
	names     vocabulary
	selectors int
	terms     []termindex.Term // the index terms of the message of the latest Read
}

// Add adds an item, and returns the function that removes it. A nil selector matches every message.
func (x *Index[T]) Add(item T, s *Selector) (remove func()) {
	var clauses []termindex.Clause
	if s != nil {
		for _, equalities := range s.clauses(s.root) {
			clause := make(termindex.Clause, len(equalities))
			for i, e := range equalities {
				clause[i] = e.term
			}
			clauses = append(clauses, clause)
		}
	}
	entry := x.items.Add(item, clauses)
	x.count(s, 1)
	return func() {
		x.items.Remove(entry)
		x.count(s, -1)
		x.terms = nil
	}
}

func (x *Index[T]) count(s *Selector, n int) {
	if s == nil {
		return
	}
	x.selectors += n
	for i := range s.identifiers {
		x.names.count(&s.identifiers[i], n)
	}
}

// Selectors returns how many items have a selector.
func (x *Index[T]) Selectors() int { return x.selectors }

// Read decodes the fields of a queued message into m, once for all selectors. The result is for
// Candidates and for [Selector.MatchRead] with the selectors that the index has now. The arguments
// are those of matchQueuedWithin. It returns an upper bound of the number of candidates,
// and false if it has run out of steps.
func (x *Index[T]) Read(m *Message, payload []byte, deliveryCount uint32, expires int64, maxSteps int) (candidates int, ok bool) {
	x.terms, m.steps = x.terms[:0], 0
	if x.selectors > 0 {
		x.terms = x.names.read(x.terms, m, payload, deliveryCount, expires, maxSteps)
	}
	if m.more != nil {
		slices.Sort(x.terms) // the order of the candidates must not depend on map iteration
	}
	return x.items.Count(x.terms), m.steps <= maxSteps
}

// Candidates appends the items whose selectors may match the message of the latest Read.
func (x *Index[T]) Candidates(found []T) []T { return x.items.Find(found, x.terms) }
