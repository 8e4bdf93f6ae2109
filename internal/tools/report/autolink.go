package report

import (
	"fmt"
	"slices"

	"qdrouter/internal/problem"
)

// addIdleConsumers names the consumers of an external queue if none has given credit for a while. They may only be polling.
func (d *diagnosis) addIdleConsumers() {
	const idleSeconds = 10
	consumers := slices.DeleteFunc(slices.Clone(d.links), func(e clientLink) bool { return !d.private || e.dir != "out" || e.phase != "1" })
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
