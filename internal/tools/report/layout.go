package report

import (
	"slices"
	"strings"

	"qdrouter/config"
)

// A column shows one value of each entity.
type column struct {
	head   string
	reads  string // attributes, separated by blanks: the column is left out when the router does not know the first
	always bool   // but not this one
	cell   func(row) string
}

// columns are those that order says: attributes of a type as the schema shows them, by name, and the
// report's own, by heading. They are the old tool's columns in its order.
func columns(entityType, order string, own ...column) []column {
	t := config.TypeByName(entityType)
	var all []column
	for _, name := range strings.Fields(order) {
		if i := slices.IndexFunc(own, func(c column) bool { return c.head == name }); i >= 0 {
			all = append(all, own[i])
		} else {
			all = append(all, attribute(t, t.Column(name)))
		}
	}
	return all
}

// layout is columns, and behind them what the old tool did not know: all new attributes that have a
// heading in the schema, and under --watch the rates of the counters.
func (p *printer) layout(entityType, order string, own ...column) []column {
	return slices.Concat(columns(entityType, order, own...), added(entityType, order), p.rateColumns(entityType))
}

// added are the new attributes that have a heading and no place in order.
func added(entityType, order string) []column {
	t := config.TypeByName(entityType)
	var all []column
	for i := range t.Attributes {
		if a := &t.Attributes[i]; a.New && a.Head != "" && !slices.Contains(strings.Fields(order), a.Name) {
			all = append(all, attribute(t, a))
		}
	}
	return all
}

// attribute is the column of an attribute.
func attribute(t *config.EntityType, a *config.Attribute) column {
	head := a.Head
	if head == "" {
		head = a.Name
	}
	show := text
	switch {
	case a.Format == config.Grouped:
		show = thousands
	case a.Format == config.Duration:
		show = longTime
	case a.Format == config.Octets:
		show = octets
	case a.Type == config.Integer && t.HeldBy == config.HeldByConfig:
		show = plainNumber // None for what is not set
	}
	return column{head: head, reads: a.Name, cell: func(r row) string { return show(r.get(a.Name)) }}
}

// ask queries for what the columns read. Types that the router's core answers for are asked for no
// more than that: 1.19 has 128 numbers in some columns, and does not mind names that it does not know
// (MG 4.2).
func (p *printer) ask(entityType string, columns []column) (*rows, error) {
	var names []string
	if config.TypeByName(entityType).HeldBy == config.HeldByCore {
		for _, c := range columns {
			names = append(names, strings.Fields(c.reads)...)
		}
		if p.rates != nil {
			names = append(names, "identity")
		}
		slices.Sort(names)
		names = slices.Compact(names)
	}
	return p.query(entityType, names, p.opts.Limit)
}

// known reports whether the router can fill a column.
func (r *rows) known(c column) bool {
	first, _, _ := strings.Cut(c.reads, " ")
	return c.always || first == "" || r.has(first)
}

// table shows the entities in columns, sorted by the column of index sortBy, or
// as they come if it is negative.
func (r *rows) table(title string, columns []column, sortBy int) table {
	t := table{title: title}
	columns = slices.DeleteFunc(columns, func(c column) bool { return !r.known(c) })
	for _, c := range columns {
		t.heads = append(t.heads, c.head)
	}
	t.grow(r.Len())
	cells := make([]string, len(columns))
	for entity := range r.all() {
		for i, c := range columns {
			cells[i] = c.cell(entity)
		}
		t.add(cells...)
	}
	if sortBy >= 0 {
		t.sort(sortBy)
	}
	return t
}

// list shows the first entity in two columns, with a row for each of what would be columns in a table.
func (r *rows) list(title string, columns []column) table {
	t := table{title: title, heads: []string{"attr", "value"}}
	first := r.first()
	for _, c := range columns {
		if r.known(c) && !first.lacks(c) {
			t.add(append([]string{c.head, c.cell(first)}, first.rateCell(c.reads)...)...)
		}
	}
	if len(t.widths) > len(t.heads) {
		t.heads = append(t.heads, "per second")
	}
	return t
}

// lacks reports whether an entity has no value for a column of numbers.
func (r row) lacks(c column) bool {
	name, _, _ := strings.Cut(c.reads, " ")
	a := config.TypeByName(r.rows.entityType).Column(name)
	return a != nil && a.Type == config.Integer && (r.get(name) == nil || c.cell(r) == "")
}
