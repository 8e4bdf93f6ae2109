package report

import (
	"fmt"

	"qdrouter/internal/problem"
)

// minLosses is the number of lost messages below which --doctor does not conclude that all are lost.
const minLosses = 5

// mostOf reports whether part is at least nine tenths of whole.
func mostOf(part, whole int64) bool { return part > 0 && 10*part >= 9*whole }

// lossSeverity returns level for enough losses, and severityNormal for a few.
func lossSeverity(lost int64, level severity) severity {
	if lost < minLosses {
		return severityNormal
	}
	return level
}

// rejectsMost reports whether nearly all outcomes on the link are rejections.
func (e clientLink) rejectsMost() bool { return mostOf(e.rejected, e.rejected+e.accepted) }

// explainReceivers adds reasons for receivers that reject nearly everything.
func (d *diagnosis) explainReceivers() {
	for _, e := range d.links {
		if e.dir != "out" || e.peer.router || e.peer.host == problem.EmbeddedHost {
			continue
		}
		if e.rejectsMost() && len(d.queues) == 0 { // a queue reports this with the fate of the messages
			who := "Consumer"
			if e.peer.broker {
				who = "Broker"
			}
			r := e.reason(codeRejected, fmt.Sprintf("%s %s has rejected %d of %s", who, e.peer, e.rejected, problem.Messages(e.rejected+e.accepted)))
			r.severity = lossSeverity(e.rejected, severityFault)
			d.add(r)
		}
	}
}
