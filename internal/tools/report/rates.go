package report

import (
	"strconv"
	"time"

	"qdrouter/config"
)

// A counterKey says whose counter it is.
type counterKey struct{ router, entityType, identity, attribute string }

// rates remembers the counters of one draw until the next. A nil rates knows
// none.
type rates struct {
	before, now     map[counterKey]int64
	beforeAt, nowAt time.Time
}

// begin starts a draw.
func (r *rates) begin(at time.Time) {
	r.before, r.now = r.now, make(map[counterKey]int64)
	r.beforeAt, r.nowAt = r.nowAt, at
}

// perSecond notes a counter and tells how fast it grew since the draw before. It
// cannot when the counter was not there then, or has started anew.
func (r *rates) perSecond(key counterKey, value any) (rate float64, ok bool) {
	n, isNumber := number(value)
	if r == nil || !isNumber {
		return 0, false
	}
	r.now[key] = n
	before, seen := r.before[key]
	elapsed := r.nowAt.Sub(r.beforeAt).Seconds()
	if !seen || n < before || elapsed <= 0 {
		return 0, false
	}
	return float64(n-before) / elapsed, true
}

// perSecond is the rate of one counter of an entity.
func (r row) perSecond(attribute string) (rate float64, ok bool) {
	identity := r.text("identity")
	if identity == "" {
		identity = r.text("name")
	}
	return r.rows.rates.perSecond(counterKey{r.rows.router, r.rows.entityType, identity, attribute}, r.get(attribute))
}

// rateText shows the rate of one counter, "-" when it is unknown.
func (r row) rateText(attribute string) string {
	rate, ok := r.perSecond(attribute)
	if !ok {
		return "-"
	}
	return strconv.FormatFloat(rate, 'f', 1, 64)
}

// rateColumns are the columns that --watch adds to a table of these entities.
func (p *printer) rateColumns(entityType string) []column {
	if p.rates == nil {
		return nil
	}
	t := config.TypeByName(entityType)
	var columns []column
	for i := range t.Attributes {
		if a := &t.Attributes[i]; a.Counter {
			c := attribute(t, a)
			columns = append(columns, column{head: c.head + "/s", reads: a.Name, cell: func(r row) string { return r.rateText(a.Name) }})
		}
	}
	return columns
}

// rateCell is the cell that --watch adds to a row about one attribute: nothing
// when there is no --watch or the attribute is no counter.
func (r row) rateCell(attribute string) []string {
	if r.rows.rates == nil {
		return nil
	}
	if a := config.TypeByName(r.rows.entityType).Column(attribute); a == nil || !a.Counter {
		return nil
	}
	return []string{r.rateText(attribute)}
}
