package management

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
