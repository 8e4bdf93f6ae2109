package report

import (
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
		reasons = append(reasons, q.reason("forward-rejected", severityFault, "The %s keeps %s that %s has rejected, because it has no deadLetterAddress: %s",
			q.label(), messages(rejected), q.forwardTarget(), q.text("forwardRejection")))
	}
	return reasons
}

// explainForwarders adds the reasons of the queues that forward to the address. --doctor reports them at those queues.
func (d *diagnosis) explainForwarders() {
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
