package report

import (
	"fmt"
	"slices"
)

// embeddedHost is the host of a router's connection to its embedded broker.
const embeddedHost = "in-process"

// backlog adds up the messages that wait in a router's queues for the address.
func (q *inquest) backlog(p *printer) {
	queues, err := p.all("queue", "name", "msgDepth", "unsettled", "site")
	if err != nil {
		return // an older router has no queues
	}
	for row := range queues.all() {
		if row.text("name") == q.address && row.text("site") == "live" {
			depth, _ := number(row.get("msgDepth"))
			held, _ := number(row.get("unsettled"))
			q.waiting += depth - held
		}
	}
}

// blameConsumers explains a backlog in a queue. Its messages wait there and not in a router, so no router reports them.
func (q *inquest) blameConsumers() {
	if q.waiting == 0 {
		return
	}
	consumers := slices.DeleteFunc(slices.Clone(q.ends), func(e end) bool { return e.dir != "out" || e.broker })
	if len(consumers) == 0 {
		q.reasons = append(q.reasons, reason{code: "no-consumer", text: fmt.Sprintf("The queue %s has no consumer; %d messages wait in it", q.address, q.waiting)})
	}
	if slices.ContainsFunc(consumers, func(e end) bool { return e.credit > 0 || e.blocked == 0 }) {
		return
	}
	for _, e := range consumers {
		q.reasons = append(q.reasons, reason{
			code: "no-credit", router: e.router, connection: e.connection, option: e.option,
			text: fmt.Sprintf("Consumer %s has given no credit for %s; %d messages wait in the queue", e.who, age(e.blocked), q.waiting),
		})
	}
}
