package report

import (
	"cmp"
	"fmt"
	"slices"

	"qdrouter/internal/problem"
)

// This file checks the routers of Qpid Dispatch 1.19, which list no problems.

// checkDispatchRouters checks the connectors and autolinks of each such router.
func (x *healthCheck) checkDispatchRouters() {
	routers := slices.DeleteFunc(slices.Clone(x.net.routers), func(s *routerState) bool { return !s.isDispatch })
	type answer struct {
		autoLinks *rows
		err       error
	}
	answers := askEach(x.net.opts, routers, func(s *routerState) (a answer) {
		a.autoLinks, a.err = s.queryIfAllowed("router.config.autoLink")
		return a
	})
	x.runAtEach(routers, "connectors are connected", func(i int) { x.checkConnectors(routers[i]) })
	x.runAtEach(routers, "brokers accept all autolinks", func(i int) {
		if err := answers[i].err; err != nil {
			x.failSilent(routers[i], err)
		} else {
			x.checkAutoLinks(routers[i], answers[i].autoLinks)
		}
	})
}

// runAtEach runs a check with the index of each router. It marks the findings as alike, so that the
// report of a large network summarizes them.
func (x *healthCheck) runAtEach(routers []*routerState, okText string, check func(i int)) {
	before := len(x.findings)
	x.run(func() string {
		for i := range routers {
			check(i)
		}
		if len(routers) < len(x.net.routers) {
			return "at routers of Qpid Dispatch, " + okText
		}
		return okText
	})
	for i := before; i < len(x.findings); i++ {
		if f := &x.findings[i]; f.router != "" && f.like == (likeness{}) {
			f.like = likeness{f.router, fmt.Sprintf("have a finding of status %s in the check that %s", f.status, okText)}
		}
	}
}

func (x *healthCheck) checkConnectors(p *routerState) {
	for c := range p.connectors.all() {
		x.applies = true
		if connectorIsDown(c) {
			x.fail(p.router, problem.Capitalize(connectorProblem(p.router, c)), p.targetOption().qdstat("--failures"))
		}
	}
}

// checkAutoLinks reports autolinks that the broker refused, and warns of those whose clients share a link. A broker that is not connected
// is left to checkConnectors.
func (x *healthCheck) checkAutoLinks(p *routerState, all *rows) {
	shared := x.limitedList("autolinks of router "+p.router+" can lose messages", p.targetOption().qdstat("--autolinks"))
	defer shared.close()
	for al := range all.all() {
		x.applies = true
		if al.text("operStatus") == "active" {
			text := problem.SharingText(al.text("address"), al.text("direction"), cmp.Or(al.text("connection"), al.text("containerId")), p.router,
				"the router runs Qpid Dispatch. Upgrade it, or use a link route")
			shared.add(severityWarning, func() finding { return finding{router: p.router, text: text} })
		}
		if al.text("operStatus") != "failed" {
			continue
		}
		x.fail(p.router, fmt.Sprintf("The broker %s refused the link for %s to router %s: %s",
			cmp.Or(al.text("connection"), al.text("containerId")), cmp.Or(al.text("externalAddress"), al.text("address")), p.router, al.text("lastError")),
			p.targetOption().qdstat("--autolinks"))
	}
}
