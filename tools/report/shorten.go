package report

import (
	"fmt"
	"strings"
)

// This file keeps the text of a diagnosis short in a large network. JSON documents stay complete.

const (
	maxRoutersShown = 20  // routers whose lines of one kind are printed in full
	maxRoutersNamed = 100 // further routers that the summary of those lines names
)

// A likeness says what a line has in common with the lines of other routers. The zero value marks a line that is always printed.
type likeness struct {
	router    string
	predicate string // completes "3 more routers ..."
}

// shorten keeps, for each predicate, the lines of the first maxRoutersShown routers. It replaces the others with one line, which
// summarize builds from the first of them and a sentence that names their routers.
func shorten[Line any](lines []Line, likenessOf func(Line) likeness, summarize func(first Line, sentence string) Line) (kept []Line) {
	routers, place := map[string][]string{}, map[likeness]int{}
	for _, line := range lines {
		l := likenessOf(line)
		if _, seen := place[l]; !seen {
			place[l] = len(routers[l.predicate])
			routers[l.predicate] = append(routers[l.predicate], l.router)
		}
	}
	summarized := map[string]bool{}
	for _, line := range lines {
		switch l := likenessOf(line); {
		case place[l] < maxRoutersShown:
			kept = append(kept, line)
		case !summarized[l.predicate]:
			summarized[l.predicate] = true
			rest := routers[l.predicate][maxRoutersShown:]
			kept = append(kept, summarize(line, fmt.Sprintf("%d more routers %s: %s", len(rest), l.predicate, listRouters(rest, maxRoutersNamed))))
		}
	}
	return kept
}

// listRouters joins at most limit ids, and counts the others.
func listRouters(ids []string, limit int) string {
	if len(ids) <= limit {
		return strings.Join(ids, ", ")
	}
	return fmt.Sprintf("%s and %d more; --json lists them", strings.Join(ids[:limit], ", "), len(ids)-limit)
}

// printByRouter prints the rows of the first maxRoutersShown routers of a table whose first column is the router, and counts the others.
func (p *routerView) printByRouter(t table) {
	all, shown := t.rows, map[string]bool{}
	t.rows = nil
	for _, r := range all {
		router := string(t.cell(r, 0))
		if shown[router] || len(shown) < maxRoutersShown {
			shown[router] = true
			t.rows = append(t.rows, r)
		}
	}
	p.printTable(t)
	if omitted := len(all) - len(t.rows); omitted > 0 {
		fmt.Fprintf(p.out, "  %d more at other routers; --json lists them.\n", omitted)
	}
}
