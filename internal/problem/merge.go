package problem

import (
	"cmp"
	"slices"
	"strconv"
	"time"
)

// Listed is a problem as a tool has read it from a router.
type Listed struct {
	Problem
	Router string
}

// Read returns the problem of a management row. text returns an attribute, and "" for null.
func Read(router string, text func(attribute string) string) Listed {
	p := Problem{Kind: Kind(text("kind")), Severity: ParseSeverity(text("severity")), Subject: text("subject"), Text: text("text"), Remedy: text("remedy"), Address: text("address")}
	p.Since, _ = time.Parse(time.RFC3339, text("since"))
	p.Last, _ = time.Parse(time.RFC3339, text("lastOccurred"))
	p.Count, _ = strconv.ParseUint(text("count"), 10, 64)
	p.Connection, _ = strconv.ParseUint(text("connectionId"), 10, 64)
	p.ClientRouter = cmp.Or(text("clientRouter"), router)
	p.Omitted, _ = strconv.Atoi(text("omitted"))
	return Listed{p, router}
}

// Merge sorts the problems of several routers. If routers list the same problem, and its kind is
// marked Common, Merge keeps only the most severe entry.
func Merge(all []Listed) []Listed {
	slices.SortStableFunc(all, func(a, b Listed) int { return compare(a.Problem, b.Problem) })
	seen := map[key]bool{}
	return slices.DeleteFunc(all, func(p Listed) bool {
		repeated := seen[p.key()]
		seen[p.key()] = p.Kind.Describe().Common
		return repeated
	})
}
