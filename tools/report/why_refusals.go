package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	routing "qdrouter/address"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// A refusal is a link that a router refused recently.
type refusal struct {
	failure client.Map // an entry of recentFailures
	at      *routerState
}

// refusedAddress returns the address of a refused link as routers read it.
func refusedAddress(f client.Map) string {
	return cmp.Or(routing.Plain(f.Text("address")), f.Text("address"))
}

// explainRefusals adds a reason for each refused link. If other clients use the address in the same direction, the refusal does not
// explain a failure of the address, and is only a note. --doctor takes refusals from the routers' lists.
func (d *diagnosis) explainRefusals() {
	for _, r := range d.refusals {
		why := reason{code: codeRefused, text: failureText(r.failure), router: r.at.router, option: r.at.targetOption(), severity: severityNormal}
		if d.hasClient(r.failure.Text("linkDir")) {
			d.notes = append(d.notes, strings.TrimSuffix(why.sentence(), "."))
		} else {
			d.add(why)
		}
	}
}

// hasClient reports whether a client has a link to the address in the direction "in" or "out".
func (a *addressState) hasClient(dir string) bool {
	return slices.ContainsFunc(a.links, func(e clientLink) bool { return e.dir == dir && e.isClient() })
}

// failureText describes an entry of recentFailures: the peer, the address and the reason.
func failureText(f client.Map) string {
	text := problem.FailureText(f.Text("what"), problem.Peer{Host: f.Text("host"), Container: f.Text("container"), User: f.Text("user")}, f.Text("address"), f.Text("reason"))
	if n := f.Number("count"); n > 1 {
		text += fmt.Sprintf(" (%d times, last at %s)", n, f.Text("time"))
	}
	return text
}
