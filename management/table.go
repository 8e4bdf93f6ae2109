package management

import "slices"

// A table is a snapshot of the entities of one or more types, in creation order.
type table interface {
	Len() int
	// Value returns an attribute of row i, or nil if the row lacks it.
	Value(i int, attribute string) any
	// Column returns a getter for one attribute, which is faster than Value over many rows.
	Column(attribute string) func(i int) any
}

// columns maps each attribute name to the function that reads it from a T.
type columns[T any] map[string]func(*T) any

// A snapshot is a table of rows taken from the router at one moment.
type snapshot[T any] struct {
	rows    []T
	columns columns[T]
}

func (s *snapshot[T]) Len() int { return len(s.rows) }

func (s *snapshot[T]) Value(i int, attribute string) any {
	if get := s.columns[attribute]; get != nil {
		return get(&s.rows[i])
	}
	return nil
}

func (s *snapshot[T]) Column(attribute string) func(i int) any {
	get := s.columns[attribute]
	if get == nil {
		return func(int) any { return nil }
	}
	return func(i int) any { return get(&s.rows[i]) }
}

// findRow returns the first row whose attribute equals text.
func findRow(t table, attribute, text string) (row int, ok bool) {
	value := t.Column(attribute)
	for i := range t.Len() {
		if value(i) == text {
			return i, true
		}
	}
	return 0, false
}

// A rowSubset is a view of selected rows of a table.
type rowSubset struct {
	table
	index []int
}

func (c rowSubset) Len() int { return len(c.index) }

func (c rowSubset) Value(i int, attribute string) any { return c.table.Value(c.index[i], attribute) }

func (c rowSubset) Column(attribute string) func(i int) any {
	value := c.table.Column(attribute)
	return func(i int) any { return value(c.index[i]) }
}

// A columnSubset is a view of a table in which all attributes except names are null.
type columnSubset struct {
	table
	names []string
}

func (s columnSubset) Value(i int, attribute string) any { return s.Column(attribute)(i) }

func (s columnSubset) Column(attribute string) func(i int) any {
	if !slices.Contains(s.names, attribute) {
		return func(int) any { return nil }
	}
	return s.table.Column(attribute)
}
