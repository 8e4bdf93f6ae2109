package report

import (
	"slices"

	routing "qdrouter/address"
	"qdrouter/management/client/compare"
)

// forwards reports whether the queue moves its messages to another address, and so takes no consumers.
func (q *queueState) forwards() bool { return q.text("forwardTo") != "" }

func (h hostedRow) forwardTarget() string { return routing.Plain(h.text("forwardTo")) }

// explainForwarders adds the reasons of the queues that forward to the address. --doctor reports them at those queues.
func (d *diagnosis) explainForwarders() {
	d.explainSharedName()
	for _, q := range d.forwarders {
		for _, r := range q.findings() {
			if r.code == codeForwardWait {
				r.code, r.next = codeForwardSource, step{}
			} else if r.code != codeForwardRejected {
				continue
			}
			r.severity = severityNormal
			d.add(r)
		}
	}
}

// explainSharedName reports a target of forwardTo to which several sites have given one name, which is rarely meant.
func (d *diagnosis) explainSharedName() {
	if len(d.forwarders) == 0 {
		return
	}
	var hosts []compare.Host
	for _, h := range d.hosted() {
		if h.live() {
			hosts = append(hosts, compare.Host{Router: h.at.router, IsEdge: h.at.edge})
		}
	}
	isTopic := !slices.ContainsFunc(d.queues, func(q *queueState) bool { return !q.isSubscription() || q.text("name") == d.address })
	var known []any
	for _, q := range d.forwarders {
		known = append(known, q.get("forwardRouters"))
	}
	if f, found := compare.ForwardTarget(d.address, isTopic, hosts, known); found {
		d.add(d.net.reasonOf(codeForwardShards, f))
	}
}
