package report

import (
	"fmt"

	"qdrouter/internal/problem"
)

// minLosses is the number of lost messages below which --doctor does not conclude that all are lost.
const minLosses = 5

// explainReceivers adds reasons for receivers that reject nearly everything.
func (d *diagnosis) explainReceivers() {
	for _, e := range d.links {
		if e.dir != "out" || e.peer.router || e.peer.host == problem.EmbeddedHost {
			continue
		}
		rejectsMost := e.rejected >= max(1, 9*e.accepted)
		if rejectsMost && len(d.queues) == 0 { // a queue reports this with the fate of the messages
			who := "Consumer"
			if e.peer.broker {
				who = "Broker"
			}
			r := e.reason(codeRejected, fmt.Sprintf("%s %s has rejected %d of %s", who, e.peer, e.rejected, problem.Messages(e.rejected+e.accepted)))
			if e.rejected < minLosses {
				r.severity = severityNormal
			}
			d.add(r)
		}
	}
}
