package plan

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// maxNamed is the number of routers that a line names. An admission names all its sites, because each is a decision.
const maxNamed = 5

// describe turns the changes into lines.
func (p *planner) describe() {
	changes := slices.SortedFunc(maps.Keys(p.at), func(a, b change) int {
		return cmp.Or(cmp.Compare(slices.Index(verbs, a.verb), slices.Index(verbs, b.verb)), cmp.Compare(a.subject, b.subject), cmp.Compare(a.detail, b.detail))
	})
	for _, c := range changes {
		line, ids := c.subject, p.at[c]
		if sites := unique(p.forSites[c]); len(sites) > 0 {
			line += " for " + p.name(sites)
		}
		switch {
		case c.verb == "admits" && line == "":
			line = strings.Join(ids, ", ")
		case c.verb == "admits":
			line += " of " + strings.Join(ids, ", ")
		case len(ids) > 0:
			line += " at " + p.name(ids)
		}
		if c.detail != "" {
			line += ": " + c.detail
		}
		p.Changes = append(p.Changes, fmt.Sprintf("%-8s %s", c.verb, line))
	}
}

// name lists some routers, or counts them and lists the first.
func (p *planner) name(ids []string) string {
	if len(ids) <= maxNamed {
		return strings.Join(ids, ", ")
	}
	noun := "sites"
	if slices.ContainsFunc(ids, func(id string) bool { return p.next.Roster().Site(id) == nil }) {
		noun = "routers"
	}
	return fmt.Sprintf("%d %s (%s, ...)", len(ids), noun, strings.Join(ids[:maxNamed], ", "))
}
