package report

import (
	"cmp"
	"slices"
	"strings"

	"qdrouter/config"
)

// A column shows one value of each entity.
type column struct {
	head   string
	reads  string // space-separated attributes; the column is omitted if the router lacks the first
	always bool   // show the column even if the router lacks the attribute
	cell   func(row) string
}

// selectColumns returns the columns named in order, which follows 1.19's layout. Each name is the heading of a column in own, or
// else an attribute of the entity type.
func selectColumns(entityType, order string, own ...column) []column {
	t := config.TypeByName(entityType)
	var all []column
	for name := range strings.FieldsSeq(order) {
		if i := slices.IndexFunc(own, func(c column) bool { return c.head == name }); i >= 0 {
			all = append(all, own[i])
		} else {
			all = append(all, attributeColumn(t, t.Column(name)))
		}
	}
	return all
}

// tableColumns returns selectColumns followed by the columns that 1.19 lacks: all new attributes that have a heading in the schema,
// and with --watch the rates of the counters.
func (p *routerView) tableColumns(entityType, order string, own ...column) []column {
	return slices.Concat(selectColumns(entityType, order, own...), addedColumns(entityType, order), p.rateColumns(entityType))
}

// addedColumns returns the columns of the new attributes that have a heading and are not in order.
func addedColumns(entityType, order string) []column {
	t := config.TypeByName(entityType)
	var all []column
	for i := range t.Attributes {
		if a := &t.Attributes[i]; a.New && a.Head != "" && !slices.Contains(strings.Fields(order), a.Name) {
			all = append(all, attributeColumn(t, a))
		}
	}
	return all
}

// attributeColumn returns the column that formats an attribute as the schema specifies.
func attributeColumn(t *config.EntityType, a *config.Attribute) column {
	show := text
	switch {
	case a.Format == config.Grouped:
		show = formatThousands
	case a.Format == config.Duration:
		show = formatDays
	case a.Format == config.Octets:
		show = formatBytes
	case a.Type == config.Integer && t.HeldBy == config.HeldByConfig:
		show = plainNumber // shows None for an unset value
	}
	return column{head: cmp.Or(a.Head, a.Name), reads: a.Name, cell: func(r row) string { return show(r.get(a.Name)) }}
}

// queryColumns queries the attributes that the columns read. For types held by the router core it requests only those: some
// attributes of 1.19 hold 128 numbers, and 1.19 ignores unknown names (MG 4.2). For other types it requests all attributes.
func (p *routerView) queryColumns(entityType string, columns []column) (*rows, error) {
	return p.query(entityType, p.attributesOf(entityType, columns), p.opts.Limit)
}

func (p *routerView) attributesOf(entityType string, columns []column) (names []string) {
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
	return names
}

// canFill reports whether the router returned the attribute that a column needs.
func (r *rows) canFill(c column) bool {
	first, _, _ := strings.Cut(c.reads, " ")
	return c.always || first == "" || r.has(first)
}

// table builds a table of the entities and those in more, sorted by the column with index sortBy, or in the router's order if sortBy is
// negative.
func (r *rows) table(title string, columns []column, sortBy int, more ...*rows) table {
	t := table{title: title}
	columns = slices.DeleteFunc(columns, func(c column) bool { return !r.canFill(c) })
	for _, c := range columns {
		t.heads = append(t.heads, c.head)
	}
	t.grow(r.Len())
	cells := make([]string, len(columns))
	for _, part := range append([]*rows{r}, more...) {
		for entity := range part.all() {
			for i, c := range columns {
				cells[i] = c.cell(entity)
			}
			t.add(cells...)
		}
	}
	if sortBy >= 0 {
		t.sort(sortBy)
	}
	return t
}

// attributeTable builds a name and value table of the first entity, with one row for each of columns.
func (r *rows) attributeTable(title string, columns []column) table {
	t := table{title: title, heads: []string{"attr", "value"}}
	first := r.first()
	for _, c := range columns {
		if r.canFill(c) && !first.lacksNumber(c) {
			t.add(append([]string{c.head, c.cell(first)}, first.rateCell(c.reads)...)...)
		}
	}
	if len(t.widths) > len(t.heads) {
		t.heads = append(t.heads, "per second")
	}
	return t
}

// lacksNumber reports whether c is a numeric column for which the entity has no value.
func (r row) lacksNumber(c column) bool {
	name, _, _ := strings.Cut(c.reads, " ")
	a := config.TypeByName(r.rows.entityType).Column(name)
	return a != nil && a.Type == config.Integer && (r.get(name) == nil || c.cell(r) == "")
}
