package report

import (
	"fmt"
	"slices"

	"qdrouter/internal/problem"
	"qdrouter/management/client/compare"
)

// privateConsumers returns the consumers that have their own links to an external queue.
func (a *addressState) privateConsumers() []clientLink {
	return slices.DeleteFunc(slices.Clone(a.links), func(e clientLink) bool { return !a.private || e.dir != "out" || e.phase != "1" })
}

// explainPrivateConsumers names the private consumers if none has given credit for a while. They may only be polling.
func (d *diagnosis) explainPrivateConsumers() {
	const idleSeconds = 10
	consumers := d.privateConsumers()
	if slices.ContainsFunc(consumers, func(e clientLink) bool { return e.credit > 0 || e.zeroCreditSeconds < idleSeconds }) {
		return
	}
	for _, e := range consumers {
		r := e.reason(codeNoCredit, fmt.Sprintf("Consumer %s has granted no credit for %s, so any messages wait at the external broker",
			e.peer, problem.Age(e.zeroCreditSeconds)))
		r.severity, r.keepOpen = severityWarning, true
		d.add(r)
	}
}

// hintAtMissingAutoLink explains why senders find no consumer at an address that has one, and autolinks only from its broker.
// A missing out autolink blocks senders, which routers report as no-consumer, so it needs only a hint.
func (d *diagnosis) hintAtMissingAutoLink(r *reason) {
	if r.code == codeNoConsumer && d.fromExternal && !d.toExternal && d.hasClient("in") && d.hasClient("out") {
		r.hint = problem.Capitalize(compare.NoAutoLink("out")) + ", which would take the messages to the broker."
		r.next = r.option.qdstat("--autolinks").advising("unless a service is meant to take the messages, " + compare.AutoLinkMissing.Remedy())
	}
}

// explainMissingAutoLink finds a consumer of a waypoint whose messages go to a broker, while nothing brings them back. An absence
// proves little, so any other explanation goes first.
func (d *diagnosis) explainMissingAutoLink() {
	if !d.toExternal || len(d.reasons) > 0 {
		return
	}
	for _, f := range d.forComparison().MissingAutoLink() {
		r := d.net.reasonOf(codeMismatch, f)
		r.cause, r.next = d.net.networkFault(), r.option.qdstat("--autolinks").advising(f.Kind.Remedy())
		if r.cause != "" || len(d.net.missing) > 0 { // --doctor reports that instead
			r.severity = severityNormal
		}
		d.add(r)
	}
}
