package report

import (
	"errors"
	"slices"

	"qdrouter/management/client"
)

// rows is the result of a query.
type rows struct {
	*client.Table
	columns    map[string]int
	router     string // id of the router that returned the rows
	entityType string // schema name
	rates      *rates // nil without --watch
}

// A row is one entity.
type row struct {
	rows   *rows
	values []any
}

func (p *routerView) query(entityType string, attributes []string, limit int) (*rows, error) {
	t, err := p.agent.Query(p.ctx, "org.apache.qpid.dispatch."+entityType, attributes, limit)
	if err != nil {
		return nil, err
	}
	return p.rowsOf(t, p.router, entityType), nil
}

func (p *routerView) rowsOf(t *client.Table, router, entityType string) *rows {
	r := &rows{t, make(map[string]int), router, entityType, p.rates}
	for i, name := range t.Names {
		r.columns[name] = i
	}
	return r
}

// has reports whether the router returned an attribute. Qpid Dispatch lacks some.
func (r *rows) has(name string) bool {
	_, ok := r.columns[name]
	return ok
}

func (r *rows) all() func(func(row) bool) {
	return func(yield func(row) bool) {
		for values := range r.All() {
			if !yield(row{r, values}) {
				return
			}
		}
	}
}

// where returns the entities that accept selects.
func (r rows) where(accept func(row) bool) *rows {
	r.Table = r.Where(func(values []any) bool { return accept(row{&r, values}) })
	return &r
}

// first returns the first entity, or an empty row if there is none.
func (r *rows) first() row {
	for first := range r.all() {
		return first
	}
	return row{rows: &rows{}}
}

// find returns the first entity whose attribute has the given text, or an empty row if there is none.
func (r *rows) find(attribute, text string) row {
	for found := range r.all() {
		if found.text(attribute) == text {
			return found
		}
	}
	return row{rows: &rows{}}
}

// keep returns a copy of the row that outlives the iteration, which reuses its values.
func (r row) keep() row { return row{r.rows, slices.Clone(r.values)} }

// get returns the value of an attribute, or nil if it is null or absent.
func (r row) get(name string) any {
	i, ok := r.rows.columns[name]
	if !ok {
		return nil
	}
	return r.values[i]
}

func (r row) text(name string) string { return text(r.get(name)) }

// number returns the value of a numeric attribute, or 0 if it is null or absent.
func (r row) number(name string) int64 {
	n, _ := number(r.get(name))
	return n
}

func (r row) isTrue(name string) bool {
	v, _ := r.get(name).(bool)
	return v
}

// queryIfAllowed returns the entities of a type with the named attributes, or with all if none are named. The result is empty if
// the router does not have the type, or the user may not see it.
func (p *routerView) queryIfAllowed(entityType string, attributes ...string) (*rows, error) {
	return p.queryUsed(entityType, attributes)
}

// queryUsed is queryIfAllowed for the rows in which one of the attributes used is not zero.
func (p *routerView) queryUsed(entityType string, attributes []string, used ...string) (*rows, error) {
	none := &rows{Table: &client.Table{}, router: p.router, entityType: entityType}
	if p.lacks[entityType] {
		return none, nil
	}
	found, err := p.agent.QueryActual(p.ctx, "org.apache.qpid.dispatch."+entityType, attributes, used...) // derived rows say nothing about a fault
	if refused, ok := errors.AsType[*client.StatusError](err); ok && refused.Status != client.StatusInternalServerError {
		return none, nil
	}
	if err != nil {
		return nil, err
	}
	return p.rowsOf(found, p.router, entityType), nil
}
