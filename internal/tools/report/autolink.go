package report

import (
	"fmt"
	"slices"

	"qdrouter/internal/problem"
)

// explainPrivateConsumers accounts for the consumers that have their own links to an external queue, and so are not at its waypoint.
// It names them if none has given credit for a while. They may only be polling.
func (d *diagnosis) explainPrivateConsumers() {
	const idleSeconds = 10
	consumers := slices.DeleteFunc(slices.Clone(d.links), func(e clientLink) bool { return !d.private || e.dir != "out" || e.phase != "1" })
	if len(consumers) > 0 {
		d.reasons = slices.DeleteFunc(d.reasons, func(r reason) bool { return r.code == "no-consumer" && r.severity == severityNormal })
	}
	if slices.ContainsFunc(consumers, func(e clientLink) bool { return e.credit > 0 || e.zeroCreditSeconds < idleSeconds }) {
		return
	}
	for _, e := range consumers {
		r := e.reason("no-credit", fmt.Sprintf("Consumer %s has granted no credit for %s, so any messages wait at the external broker",
			e.peer, problem.Age(e.zeroCreditSeconds)))
		r.severity, r.keepOpen = severityWarning, true
		d.add(r)
	}
}

// explainMissingAutoLink finds a consumer of a waypoint whose messages go to a broker, while nothing brings them back. An absence
// proves little, so any other explanation goes first.
func (d *diagnosis) explainMissingAutoLink() {
	if !d.toExternal || d.fromExternal || len(d.reasons)+len(d.queues)+len(d.topics) > 0 {
		return
	}
	waypoint, _, ok := d.waypointPhases()
	links := slices.DeleteFunc(slices.Clone(d.links), func(l clientLink) bool { return l.phase != waypoint.egress })
	if !ok || len(links) == 0 || slices.ContainsFunc(links, func(l clientLink) bool { return l.dir == "in" || !l.isClient() || l.routed }) {
		return
	}
	l, fault, level := links[0], d.net.networkFault(), severityWarning
	if fault != "" || len(d.net.missing) > 0 { // --doctor reports that instead
		level = severityNormal
	}
	d.add(reason{code: "mismatch", severity: level, cause: fault, router: l.router, option: l.option,
		text: fmt.Sprintf("Consumer %s gets nothing from the broker of %s: no router that answered has an autoLink with direction in", l.peer, d.address),
		next: l.option.qdstat("--autolinks").advising("restore the router that has that autoLink, if any, or else add it")})
}
