package report

import (
	"fmt"
	"slices"

	"qdrouter/internal/problem"
)

// privateConsumers returns the consumers that have their own links to an external queue.
func (a *addressState) privateConsumers() []clientLink {
	return slices.DeleteFunc(slices.Clone(a.links), func(e clientLink) bool { return !a.private || e.dir != "out" || e.phase != "1" })
}

// excuseUnusedWaypoint drops the routers' reports that a waypoint has no consumer, if its queue has consumers with their own links.
func (d *diagnosis) excuseUnusedWaypoint() {
	isConsumed := func(q *queueState) bool { return q.live() && (q.consumers() > 0 || q.forwards()) }
	if len(d.privateConsumers()) > 0 || slices.ContainsFunc(d.queues, isConsumed) {
		d.reasons = slices.DeleteFunc(d.reasons, reason.awaitsConsumer)
	}
}

// explainPrivateConsumers names them if none has given credit for a while. They may only be polling.
func (d *diagnosis) explainPrivateConsumers() {
	const idleSeconds = 10
	consumers := d.privateConsumers()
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

// explainMissingAutoLink finds a client of a waypoint that has autolinks in only one direction. An absence proves little, so any other
// explanation goes first.
func (d *diagnosis) explainMissingAutoLink() {
	if d.toExternal == d.fromExternal || len(d.queues)+len(d.topics) > 0 {
		return
	}
	direction, effect, level, find := "in", "Consumer %s gets nothing from", severityWarning, d.consumerWithoutSource
	if d.fromExternal {
		direction, effect, level, find = "out", "Sender %s cannot reach", severityFault, d.senderWithoutDestination
	}
	waypoint, _, isWaypoint := d.waypointPhases()
	l, found := find(waypoint)
	if !isWaypoint || !found {
		return
	}
	fault := d.net.networkFault()
	if fault != "" || len(d.net.missing) > 0 { // --doctor reports that instead
		level = severityNormal
	}
	d.add(reason{code: "mismatch", severity: level, cause: fault, router: l.router, option: l.option,
		text: fmt.Sprintf(effect+" the broker of %s: no router that answered has an autoLink with direction %s", l.peer, d.address, direction),
		next: l.option.qdstat("--autolinks").advising("restore the router that has that autoLink, if any, or else add it")})
}

// consumerWithoutSource returns a consumer of a waypoint whose last phase has no other kind of link, unless there is a reason already.
func (d *diagnosis) consumerWithoutSource(waypoint addressSettings) (_ clientLink, found bool) {
	links := slices.DeleteFunc(slices.Clone(d.links), func(l clientLink) bool { return l.phase != waypoint.egress })
	if len(d.reasons) > 0 || len(links) == 0 || slices.ContainsFunc(links, func(l clientLink) bool { return l.dir == "in" || !l.isClient() || l.routed }) {
		return clientLink{}, false
	}
	return links[0], true
}

// senderWithoutDestination returns a sender to a waypoint whose first phase has no consumer, unless there is another reason.
func (d *diagnosis) senderWithoutDestination(waypoint addressSettings) (_ clientLink, found bool) {
	reasons := slices.DeleteFunc(slices.Clone(d.reasons), reason.awaitsConsumer)
	i := slices.IndexFunc(d.links, func(l clientLink) bool {
		return l.phase == waypoint.ingress && l.dir == "in" && l.isClient() && !l.routed
	})
	if i < 0 || len(reasons) == 0 || slices.ContainsFunc(reasons, func(r reason) bool { return r.code != "no-consumer" }) {
		return clientLink{}, false
	}
	return d.links[i], true
}
