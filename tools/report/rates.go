package report

import (
	"cmp"
	"strconv"
	"time"

	"qdrouter/config"
)

// A counterKey identifies one counter of one entity.
type counterKey struct{ router, entityType, identity, attribute string }

// rates remembers the counters of one draw until the next. A nil *rates is valid and yields no rates.
type rates struct {
	before, now     map[counterKey]int64
	beforeAt, nowAt time.Time
}

// begin starts a draw.
func (r *rates) begin(at time.Time) {
	r.before, r.now = r.now, make(map[counterKey]int64)
	r.beforeAt, r.nowAt = r.nowAt, at
}

// perSecond records a counter and returns its rate since the previous draw. ok is false if the counter is new or has been reset.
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

// perSecond returns the rate of one counter of an entity.
func (r row) perSecond(attribute string) (rate float64, ok bool) {
	identity := cmp.Or(r.text("identity"), r.text("name"))
	return r.rows.rates.perSecond(counterKey{r.rows.router, r.rows.entityType, identity, attribute}, r.get(attribute))
}

// rateText formats the rate of one counter, or "-" if it is unknown.
func (r row) rateText(attribute string) string {
	rate, ok := r.perSecond(attribute)
	if !ok {
		return "-"
	}
	return strconv.FormatFloat(rate, 'f', 1, 64)
}

// rateColumns are the columns that --watch adds to a table of these entities.
func (p *routerView) rateColumns(entityType string) []column {
	if p.rates == nil {
		return nil
	}
	t := config.TypeByName(entityType)
	var columns []column
	for i := range t.Attributes {
		if a := &t.Attributes[i]; a.Counter {
			c := attributeColumn(t, a)
			columns = append(columns, column{head: c.head + "/s", reads: a.Name, cell: func(r row) string { return r.rateText(a.Name) }})
		}
	}
	return columns
}

// rateCell returns the cell that --watch adds to the row of an attribute. It is nil without --watch, or if the attribute is not a
// counter.
func (r row) rateCell(attribute string) []string {
	if r.rows.rates == nil {
		return nil
	}
	if a := config.TypeByName(r.rows.entityType).Column(attribute); a == nil || !a.Counter {
		return nil
	}
	return []string{r.rateText(attribute)}
}
