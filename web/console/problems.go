package console

import (
	"cmp"
	"fmt"
	"time"

	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// maxProblemsOfKind limits the rows of one kind and severity that are sent to the page.
const maxProblemsOfKind = 25

// A problemRow is an entry of a router's list (MG 18), or a finding about a queue.
type problemRow struct {
	Kind     string `json:"kind"`
	Severity string `json:"severity"`
	Text     string `json:"text"`
	Remedy   string `json:"remedy,omitempty"`
	Subject  string `json:"subject,omitempty"`
	Router   string `json:"router,omitempty"`
	Age      int64  `json:"age,omitempty"`   // seconds since a condition began, or an incident last occurred
	Count    uint64 `json:"count,omitempty"` // of an incident
	Address  string `json:"address,omitempty"`
	Client   string `json:"client,omitempty"`  // as in blockedReason
	Report   string `json:"report,omitempty"`  // the option of qdstat that shows more, which selects a page
	LeftOut  int    `json:"leftOut,omitempty"` // further problems of this kind and severity
}

func (s *polledRouter) updateProblems(t storageTables) {
	s.problems, s.state.Older = nil, t["problem"] == nil
	t.forEach("problem", func(r record) {
		s.problems = append(s.problems, problem.Read(s.id, func(attribute string) string {
			if v := r.value(attribute); v != nil {
				return fmt.Sprint(v)
			}
			return ""
		}))
	})
}

// addProblems adds the lists of the routers that answer. The page itself reports the others, and the lost ones.
func (n *network) addProblems(routers map[string]*polledRouter, lost map[string]*lastSeen, now time.Time) {
	var all []problem.Listed
	for _, id := range sortedKeys(routers) {
		if routers[id].pollError == "" {
			all = append(all, routers[id].problems...)
		}
	}
	shown := map[[2]string]int{}
	for _, p := range problem.Merge(all) {
		class := [2]string{string(p.Kind), p.Severity.String()}
		switch {
		case p.Kind == problem.RouterLost && lost[p.Subject] != nil:
		case shown[class] == maxProblemsOfKind:
			n.Problems[len(n.Problems)-1].LeftOut += max(p.Omitted, 1)
		default:
			shown[class]++
			n.Problems = append(n.Problems, problemRowOf(&p, now))
		}
	}
}

func problemRowOf(p *problem.Listed, now time.Time) problemRow {
	row := problemRow{Kind: string(p.Kind), Severity: p.Severity.String(), Text: p.Text, Remedy: p.Remedy, Subject: p.Subject, Router: p.Router,
		Count: p.Count, Address: p.Address, Report: p.Kind.Describe().Report}
	if at := cmp.Or(p.Last, p.Since); !at.IsZero() {
		row.Age = max(1, int64(now.Sub(at).Seconds()))
	}
	if p.Connection != 0 {
		row.Client = fmt.Sprint(p.ClientRouter, " ", p.Connection)
	}
	return row
}

// worstFinding returns the worst of the problems of a queue or topic, or nil.
func worstFinding(r record) (worst *problemRow) {
	list, _ := r.value("problems").([]any)
	for _, one := range list {
		m, _ := one.(client.Map)
		if worst == nil || problem.ParseSeverity(m.Text("severity")) > problem.ParseSeverity(worst.Severity) {
			worst = &problemRow{Kind: m.Text("kind"), Severity: m.Text("severity"), Text: m.Text("text")}
		}
	}
	return worst
}
