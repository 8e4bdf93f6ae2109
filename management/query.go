package management

import (
	"reflect"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/config"
	"qdrouter/internal/relevance"
)

// A page is the result of a QUERY: a range of rows and their column names. The rows are a snapshot, so they can be encoded without
// the agent's lock.
type page struct {
	names []string
	cell  func(row, column int) any // column is an index into names
	from  int                       // first row, 0-based
	to    int                       // one past the last row
	total int                       // number of rows in the whole table
}

// append appends the body of the reply, encoded (MG 4.2). It stops as soon as the reply outgrows the memory that it may take.
func (p *page) append(b []byte, memory *requestMemory) ([]byte, *statusError) {
	const typicalCell = 6 // bytes
	budget := replyBudget{memory: memory}
	if guess := typicalCell * int64(len(p.names)) * int64(1+p.to-p.from); guess < maxReply && budget.growTo(int(guess)) == nil {
		b = slices.Grow(b, int(guess))
	}
	b, body := amqp.BeginCompound(b)
	b = amqp.AppendString(b, "attributeNames")
	b = amqp.AppendValue(b, p.names)
	b = amqp.AppendString(b, "results")
	b, results := amqp.BeginCompound(b)
	for i := p.from; i < p.to; i++ {
		var row int
		b, row = amqp.BeginCompound(b)
		for column := range p.names {
			b = amqp.AppendValue(b, p.cell(i, column))
			if err := budget.growTo(len(b)); err != nil {
				return nil, err
			}
		}
		b = amqp.EndList(b, row, len(p.names))
	}
	b = amqp.EndList(b, results, p.to-p.from)
	return amqp.EndMap(b, body, 2), nil
}

// A sparseRow has the cells of a row that are not null, in the order of their columns. A query of all types has hundreds of
// columns, of which each entity fills a few.
type sparseRow []sparseCell

type sparseCell struct {
	column int
	value  any
}

func newSparseRow(t table, row int, names []string) (cells sparseRow) {
	for column, name := range names {
		if v := t.Value(row, name); v != nil {
			cells = append(cells, sparseCell{column, v})
		}
	}
	return cells
}

func (r sparseRow) at(column int) any {
	if i, found := slices.BinarySearchFunc(r, column, func(c sparseCell, column int) int { return c.column - column }); found {
		return r[i].value
	}
	return nil
}

// newPage selects the range of rows that a request asks for. A negative offset counts as 0. A count that is absent, 0 or negative
// selects all remaining rows (MG 4.2).
func newPage(req *Request, names []string, total int, cell func(row, column int) any) (*page, error) {
	offset, _, err := req.integer("offset")
	if err != nil {
		return nil, err
	}
	count, _, err := req.integer("count")
	if err != nil {
		return nil, err
	}
	p := &page{names: names, cell: cell, to: total, total: total}
	p.from = int(min(max(offset, 0), int64(total)))
	if count > 0 && count < int64(total-p.from) {
		p.to = p.from + int(count)
	}
	return p, nil
}

// requestedNames returns the attributeNames of a QUERY, or nil for all attributes. Entries that are not strings are ignored (MG
// 4.2).
func requestedNames(req *Request) ([]string, error) {
	body, _ := req.Body.(amqp.Map)
	value, _ := body.Get("attributeNames")
	list, _ := fromAMQP(value).([]any)
	var names []string
	for _, item := range list {
		if name, ok := item.(string); ok {
			names = append(names, name)
		}
	}
	return names, checkNames("attributeNames", names)
}

// Limits of a list of attribute names in a QUERY. The work of a query is the product of its names and its rows.
const (
	maxNames   = 1000
	maxRepeats = 100 // duplicate names
)

// checkNames returns a Bad Request error if names exceeds maxNames or maxRepeats. list names the request's field in that error.
func checkNames(list string, names []string) error {
	if len(names) > maxNames {
		return badRequest("%s has more than %d names", list, maxNames)
	}
	if len(names)-len(distinct(names)) > maxRepeats {
		return badRequest("%s repeats names more than %d times", list, maxRepeats)
	}
	return nil
}

// distinct returns the names sorted and without duplicates.
func distinct(names []string) []string { return slices.Compact(slices.Sorted(slices.Values(names))) }

// withAnyNames returns the attribute names in the comma-separated property withAny.
func withAnyNames(req *Request) ([]string, error) {
	text := req.text("withAny")
	if text == "" {
		return nil, nil
	}
	names := strings.SplitN(text, ",", maxNames+1)
	for i, name := range names {
		names[i] = strings.TrimSpace(name)
	}
	return names, checkNames("withAny", names)
}

// coreQuery answers QUERY for a core type. Unknown attribute names are left out of the result (MG 4.2).
func coreQuery(a *Agent, k *entityKind, req *Request) (any, error) {
	all := coreColumns(k.EntityType)
	names, err := requestedNames(req)
	if err != nil {
		return nil, err
	}
	if names == nil {
		names = all
	} else {
		names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(all, name) })
	}
	withAny, err := withAnyNames(req)
	if err != nil {
		return nil, err
	}
	rows := a.cursors.resume(req, k, a.now())
	if rows == nil {
		rows = filterWithAny(a.filterConcerning(k, req, k.queriedRows(a, req.viewer())), withAny)
	}
	cells := make([]func(int) any, len(names))
	for i, name := range names {
		cells[i] = rows.Column(name)
	}
	p, err := newPage(req, names, rows.Len(), func(row, column int) any { return cells[column](row) })
	if err != nil {
		return nil, err
	}
	if lazy, ok := rows.(interface{ load(from, to int) }); ok { // a filtered table has read all its rows already
		lazy.load(p.from, p.to)
	}
	a.cursors.update(req, k, p, rows, a.now())
	return p, nil
}

// filterConcerning omits the rows that do not concern the address which a request names. rows are those that the requester may see. An
// address that is too long for a link is ignored, because the work is the product of its words and the rows.
func (a *Agent) filterConcerning(k *entityKind, req *Request, rows table) table {
	name := req.text(relevance.Property)
	if name == "" || address.CheckSize(name) != nil {
		return rows
	}
	index, filtered := relevance.New(name).Rows(k.Name, rows, func() relevance.Table { return linkRows(a, req.viewer()) })
	if !filtered {
		return rows
	}
	return rowSubset{rows, index}
}

// filterWithAny omits the rows in which all of the attributes are 0, empty or null. Monitoring tools use it to fetch only the few
// active rows of a large table.
func filterWithAny(rows table, attributes []string) table {
	if len(attributes) == 0 {
		return rows
	}
	var cells []func(int) any
	for _, name := range attributes {
		cells = append(cells, rows.Column(name))
	}
	c := rowSubset{table: rows}
	for i := range rows.Len() {
		if slices.ContainsFunc(cells, func(cell func(int) any) bool { return isNonZero(cell(i)) }) {
			c.index = append(c.index, i)
		}
	}
	return c
}

// isNonZero reports whether a value is neither null, zero nor empty.
func isNonZero(v any) bool {
	switch v := v.(type) {
	case nil:
		return false
	case uint32:
		return v != 0
	case uint64:
		return v != 0
	case int64:
		return v != 0
	case string:
		return v != ""
	}
	is := reflect.ValueOf(v)
	return !is.IsZero() && (is.Kind() != reflect.Slice || is.Len() > 0)
}

// queryStored answers QUERY for a stored type, an abstract type or all types. It omits rows in which every requested attribute is
// null, and core objects that 1.19 would not list as configuration (MG 4.2).
func queryStored(a *Agent, req *Request) (any, error) {
	var asked *config.EntityType
	if name := req.text("entityType"); name != "" {
		t, err := typeByName(name)
		if err != nil {
			return nil, err
		}
		asked = t
	}
	known, ofType := allAttributeNames(), ""
	if asked != nil {
		known, ofType = rowNames(asked), " for type "+asked.LongName
	}
	names, err := requestedNames(req)
	if err != nil {
		return nil, err
	}
	if names == nil {
		names = known
	}
	var unknown []string
	for _, name := range names {
		if !slices.Contains(known, name) {
			unknown = append(unknown, name)
		}
	}
	if unknown != nil {
		return nil, notFound("Unknown attributes [%s]%s", quoteAll(unknown), ofType)
	}

	kept := distinct(names) // a repeated name takes no more memory
	keptAt := make([]int, len(names))
	for i, name := range names {
		keptAt[i], _ = slices.BinarySearch(kept, name)
	}
	var matching []sparseRow
	for _, k := range a.kinds {
		if k.rows == nil || (asked == nil && !k.listedByDefault()) || (asked != nil && !k.Is(asked.Name)) {
			continue
		}
		rows := k.rows(a, req.viewer())
		shown := func(int) bool { return true }
		if k.hasObjects() {
			shown = a.configFilter(k, rows)
		}
		for i := range rows.Len() {
			if !shown(i) {
				continue
			}
			if row := newSparseRow(rows, i, kept); len(row) > 0 {
				matching = append(matching, row)
			}
		}
	}
	return newPage(req, names, len(matching), func(row, column int) any { return matching[row].at(keptAt[column]) })
}

// allAttributeNames lists the attributes of all types, each once (MG 4.2).
func allAttributeNames() []string {
	seen := map[string]bool{}
	var names []string
	for _, t := range config.Types() {
		for _, name := range rowNames(t) {
			if !seen[name] {
				seen[name] = true
				names = append(names, name)
			}
		}
	}
	return names
}

// A cursor is the position of a client that is paging through a table. All its pages come from one snapshot, so no row is lost or
// repeated when entities are created or deleted in between, and the snapshot is taken only once.
type cursor struct {
	rows     table
	next     int       // expected offset of the next page
	lastUsed time.Time // time of the last request
}

// A cursorKey identifies a cursor. Each client has its own reply address.
type cursorKey struct {
	connection uint64
	replyTo    string
	client     string // of a forwarded request
	space      string
	typeName   string
}

// A cursorSet holds the open cursors. A snapshot may be large, so both their number and their idle time are bounded.
type cursorSet map[cursorKey]*cursor

const (
	maxCursors    = 8
	cursorTimeout = 5 * time.Second
)

func cursorKeyOf(req *Request, k *entityKind) cursorKey {
	return cursorKey{req.From.Connection, req.ReplyTo, req.forwardedClient(), tenantSpace(req), k.Name}
}

// resume returns the snapshot of the cursor that the request continues, or nil.
func (rs cursorSet) resume(req *Request, k *entityKind, now time.Time) table {
	r := rs[cursorKeyOf(req, k)]
	offset, _, err := req.integer("offset")
	if r == nil || err != nil || offset != int64(r.next) || now.Sub(r.lastUsed) > cursorTimeout {
		return nil
	}
	return r.rows
}

// update saves the snapshot behind page p if more pages remain, evicting the least recently used cursor if necessary. Otherwise it
// closes the cursor.
func (rs cursorSet) update(req *Request, k *entityKind, p *page, rows table, now time.Time) {
	key := cursorKeyOf(req, k)
	delete(rs, key)
	if p.to == p.total || p.from == p.to {
		return
	}
	if len(rs) >= maxCursors {
		var oldest cursorKey
		for key, r := range rs {
			if o := rs[oldest]; o == nil || r.lastUsed.Before(o.lastUsed) {
				oldest = key
			}
		}
		delete(rs, oldest)
	}
	rs[key] = &cursor{rows, p.to, now}
}

// expire removes idle cursors and returns the time of the next expiry, or zero if no cursor is left.
func (rs cursorSet) expire(now time.Time) (next time.Time) {
	for key, r := range rs {
		end := r.lastUsed.Add(cursorTimeout)
		switch {
		case !end.After(now):
			delete(rs, key)
		case next.IsZero() || end.Before(next):
			next = end
		}
	}
	return next
}
