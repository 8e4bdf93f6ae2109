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

// explainSharedName reports queues or topics that are shards because sites have given them one name, which is rarely meant with forwardTo.
func (d *diagnosis) explainSharedName() {
	shards := slices.DeleteFunc(slices.Clone(d.hosted()), func(h hostedRow) bool { return !h.live() })
	for _, a := range shards {
		for _, b := range shards {
			r := reason{code: "forward-shards", router: a.at.router, option: a.at.targetOption()}
			switch {
			case a.text("forwardTo") != "" && b.text("forwardTo") == "" && a.text("name") == b.text("name"):
				r.text = fmt.Sprintf("The queue %s has forwardTo at router %s but not at router %s, so it refuses consumers everywhere", d.address, a.at.router, b.at.router)
			case len(d.forwarders) > 0 && a.at.edge && a.at != b.at:
				r.severity = severityWarning
				r.text = fmt.Sprintf("Routers %s and %s both have %s, so a message that is forwarded to it is stored at only one of them", a.at.router, b.at.router, d.address)
			default:
				continue
			}
			d.add(r)
			return
		}
	}
}
