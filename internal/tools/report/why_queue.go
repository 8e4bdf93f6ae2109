package report

import (
	"fmt"
	"slices"
)

// embeddedHost is the host of a router's connection to its embedded broker.
const embeddedHost = "in-process"

// addQueueBacklog counts the messages that wait for a consumer in a router's queues for the address.
func (q *diagnosis) addQueueBacklog(p *routerView) {
	queues, err := p.queryIfAllowed("queue", "name", "msgDepth", "unsettled", "site")
	if err != nil {
		return // an older router has no queues
	}
	for row := range queues.all() {
		if row.text("name") == q.address && row.text("site") == "live" {
			depth, _ := number(row.get("msgDepth"))
			held, _ := number(row.get("unsettled"))
			q.backlog += depth - held
		}
	}
}

// explainBacklog adds reasons for a backlog in a queue. Its messages wait in the broker, so no blockedReason reports them.
func (q *diagnosis) explainBacklog() {
	if q.backlog == 0 {
		return
	}
	consumers := slices.DeleteFunc(slices.Clone(q.links), func(e clientLink) bool { return e.dir != "out" || e.broker })
	if len(consumers) == 0 {
		q.reasons = append(q.reasons, reason{code: "no-consumer", text: fmt.Sprintf("The queue %s has no consumer; %d messages are waiting in it", q.address, q.backlog)})
	}
	if slices.ContainsFunc(consumers, func(e clientLink) bool { return e.credit > 0 || e.zeroCreditSeconds == 0 }) {
		return
	}
	for _, e := range consumers {
		q.reasons = append(q.reasons, reason{
			code: "no-credit", router: e.router, connection: e.connection, option: e.option,
			text: fmt.Sprintf("Consumer %s has granted no credit for %s; %d messages are waiting in the queue", e.peer, formatAge(e.zeroCreditSeconds), q.backlog),
		})
	}
}
