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

// A problemRow is an entry of a router's list (MG 18), a finding about a queue, or the result of a comparison.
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
	s.problems, s.state.IsDispatch = nil, t["problem"] == nil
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
	shown := shownProblems{}
	for _, p := range problem.Merge(all) {
		if p.Kind != problem.RouterLost || lost[p.Subject] == nil {
			shown.add(n, problemRowOf(&p, now), max(p.Omitted, 1))
		}
	}
}

// shownProblems holds the indexes of a view's problems, by kind and severity.
type shownProblems map[[2]string][]int

// add appends a row to the problems. Beyond maxProblemsOfKind, it only counts the problems that the
// row stands for.
func (s shownProblems) add(n *network, row problemRow, count int) {
	class := [2]string{row.Kind, row.Severity}
	if shown := s[class]; len(shown) == maxProblemsOfKind {
		n.Problems[shown[len(shown)-1]].LeftOut += count
		return
	}
	s[class], n.Problems = append(s[class], len(n.Problems)), append(n.Problems, row)
}

// severityOf returns a problem's listed severity. A problem on which qdstat --doctor fails is at
// least a warning, because the page folds away anything less.
func severityOf(p *problem.Listed) problem.Severity {
	if p.Kind.Describe().Doctor.Apply(p.Severity) == problem.Critical {
		return max(p.Severity, problem.Warning)
	}
	return p.Severity
}

func problemRowOf(p *problem.Listed, now time.Time) problemRow {
	row := problemRow{Kind: string(p.Kind), Severity: severityOf(p).String(), Text: p.Text, Remedy: p.Remedy, Subject: p.Subject, Router: p.Router,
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
