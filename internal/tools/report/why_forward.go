package report

import (
	"fmt"
	"slices"

	routing "qdrouter/address"
)

// forwards reports whether the queue moves its messages to another address, and so takes no consumers.
func (q *queueState) forwards() bool { return q.text("forwardTo") != "" }

func (q *queueState) forwardTarget() string { return routing.Plain(q.text("forwardTo")) }

// forwardReasons returns why messages stay in a queue that forwards.
func (q *queueState) forwardReasons() (reasons []reason) {
	rejected := q.number("forwardRejected")
	if why := q.text("forwardWait"); why != "" {
		r := q.reason("forward-wait", severityFault, "The %s holds %s that it cannot forward to %s: %s",
			q.label(), messages(q.ready()+q.number("unsettled")-rejected), q.forwardTarget(), why)
		r.next = whyStep(q.forwardTarget())
		reasons = append(reasons, r)
	}
	if rejected > 0 {
		reasons = append(reasons, q.reason("forward-rejected", severityFault, "The %s keeps %s that %s has rejected, because no deadLetterAddress takes them: %s",
			q.label(), messages(rejected), q.forwardTarget(), q.text("forwardRejection")))
	}
	return reasons
}

// explainForwarders adds the reasons of the queues that forward to the address. --doctor reports them at those queues.
func (d *diagnosis) explainForwarders() {
	d.explainSharedName()
	for _, q := range d.forwarders {
		for _, r := range q.forwardReasons() {
			if r.code == "forward-wait" {
				r.code, r.next = "forward-source", step{}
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
			d.add(reason{code: "forward-shards", severity: severityWarning, router: a.at.router, option: a.at.targetOption(),
				text: fmt.Sprintf("Routers %s and %s both have %s, so %s", a.at.router, shards[other].at.router, d.address, effect)})
			return
		}
	}
}
