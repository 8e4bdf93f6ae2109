package testbed

import (
	"fmt"

	"qdrouter/internal/problem"
	"qdrouter/tests/internal/client"
)

// Problems returns the router's list of problems.
func (r *Router) Problems() []problem.Listed {
	a := r.Agent(r.T)
	defer a.Requests.Conn.Close()
	return ProblemsAt(a)
}

// ProblemsAt returns the problems that the user of an agent may read.
func ProblemsAt(a *client.Agent) (all []problem.Listed) {
	for _, row := range a.Rows("problem", "kind", "severity", "subject", "text", "remedy", "since", "lastOccurred", "count", "address", "omitted") {
		all = append(all, problem.Read("", func(name string) string {
			if row[name] == nil {
				return ""
			}
			return fmt.Sprint(row[name])
		}))
	}
	return all
}
