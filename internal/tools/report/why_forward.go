package report

import (
	"fmt"
	"slices"

	routing "qdrouter/address"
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
	shards := slices.DeleteFunc(slices.Clone(d.hosted()), func(h hostedRow) bool { return !h.live() })
	isTopic := !slices.ContainsFunc(d.queues, func(q *queueState) bool { return !q.isSubscription() || q.text("name") == d.address })
	effect := "a message that is forwarded to it is stored at only one of them"
	if isTopic {
		effect = "nothing is forwarded to it"
	}
	for _, a := range shards {
		other := slices.IndexFunc(shards, func(b hostedRow) bool { return a.at != b.at })
		if other >= 0 && (isTopic || a.at.edge) {
			d.add(reason{code: codeForwardShards, severity: severityWarning, router: a.at.router, option: a.at.targetOption(),
				text: fmt.Sprintf("Routers %s and %s both have %s, so %s", a.at.router, shards[other].at.router, d.address, effect)})
			return
		}
	}
}
