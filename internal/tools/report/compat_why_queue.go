package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

// This file and compat_why_losses.go judge the queues of releases up to 0.3, whose brokers list no problems.

// minWaitSeconds is how long messages must have waited in a queue before its consumers are suspected.
const minWaitSeconds = 2

// explainLimit adds a reason if the queue has paused its senders, or refuses messages at its limit.
func (d *diagnosis) explainLimit(q *queueState) {
	depth, size := q.number("msgDepth"), q.number("byteDepth")
	maxCount, maxSize := q.number("maxCount"), q.number("maxSize")
	resumeCount := cmp.Or(q.number("flowResumeCount"), q.number("flowStopCount"))
	resumeSize := cmp.Or(q.number("flowResumeSize"), q.number("flowStopSize"))
	policy, level := q.text("limitPolicy"), severityFault
	var state string
	switch {
	case q.isTrue("flowStopped"):
		state = "the senders to " + d.address + " have been paused for " + problem.Age(q.number("flowStoppedSeconds"))
		if q.number("flowStopCount") > 0 && depth >= resumeCount {
			state += fmt.Sprintf(", until it holds fewer than %d (%s)", resumeCount, problem.LimitText("maxCount", maxCount, "flowStopCount", q.number("flowStopCount")))
		} else if q.number("flowStopSize") > 0 && size >= resumeSize {
			state += fmt.Sprintf(", until it holds less than %s (%s)", problem.Size(resumeSize), problem.LimitText("maxSize", maxSize, "flowStopSize", q.number("flowStopSize")))
		} else if b := q.broker(); b.number("memoryUsed") > b.number("memoryLimit")/10*7 {
			state += fmt.Sprintf(", while its broker uses %s of %s (maxMemory)", problem.Size(b.number("memoryUsed")), problem.Size(b.number("memoryLimit")))
		}
		if q.number("flowStoppedSeconds") < 1 {
			level = severityNormal // short pauses are how flow control works
		}
	case policy == "ring" || depth == 0:
		return
	case maxCount > 0 && depth >= maxCount:
		state = fmt.Sprintf("it takes no more (maxCount %d, limitPolicy %s)", maxCount, policy)
	case maxSize > 0 && q.total.refused > 0 && size+size/depth > maxSize:
		state = fmt.Sprintf("it takes no more (maxSize %d, limitPolicy %s)", maxSize, policy)
	default:
		return
	}
	if q.isSubscription() && slices.ContainsFunc(d.topics, func(t hostedRow) bool { return t.sharesBroker(q.hostedRow) && t.text("slowSubscriberPolicy") == "drop" }) {
		state, level = fmt.Sprintf("has missed %s (slowSubscriberPolicy drop)", problem.Messages(q.total.refused)), severityWarning
	} else if q.total.refused > 0 {
		state += "; it has refused " + problem.Messages(q.total.refused)
	}
	if d.lacksConsumer(q) {
		state += "; it has no consumer"
	}
	r := q.reason(codeQueueFull, level, "The %s is full: it holds %s (%s) and %s", q.label(), problem.Messages(depth), problem.Size(size), state)
	if delayed := q.number("scheduledCount"); delayed > 0 {
		r.text += fmt.Sprintf("; the delivery of %s is scheduled for later, by a delivery time or a redelivery delay", problem.Messages(delayed))
		if delayed > depth/2 {
			r.next = r.option.qdstat("--queues").advising("consumers cannot take delayed messages: correct the delays, purge the queue, or raise the limit")
		}
	}
	d.add(r)
}

// explainBacklog adds the reasons why messages that are ready in a queue are not delivered.
func (d *diagnosis) explainBacklog() {
	consumers := d.receivers()
	var backlogs []*queueState
	var unconsumed []reason
	for _, q := range d.queues {
		if !q.live() || q.ready() == 0 || q.isJudged() {
			continue
		}
		idle := q.sample != nil && q.sample.acquired == 0 && q.number("oldestAgeSeconds") >= minWaitSeconds
		switch {
		case d.lacksConsumer(q):
			unconsumed = append(unconsumed, q.reason(codeNoConsumer, severityNormal, "The %s has no consumer; it holds %s", q.label(), problem.Messages(q.ready())))
			continue
		case idle && q.isTrue("singleActiveConsumer") && d.explainActiveConsumer(q, consumers):
			continue
		case idle && !q.isSubscription() && slices.ContainsFunc(consumers, func(e clientLink) bool { return e.credit > 0 }):
			d.add(q.reason(codeUnmatched, severityNormal, "The %s holds %s that its consumers do not get although they have credit: %s",
				q.label(), problem.Messages(q.ready()), q.withholding()))
		}
		backlogs = append(backlogs, q)
	}
	if len(unconsumed) > 0 { // they replace the vaguer reason that a router gives for the waypoint
		d.reasons = slices.DeleteFunc(d.reasons, reason.awaitsConsumer)
		d.reasons = append(d.reasons, unconsumed...)
	}
	if len(backlogs) == 0 || (len(d.topics) == 0 && slices.ContainsFunc(consumers, func(e clientLink) bool { return !e.starved() })) {
		return
	}
	for _, e := range consumers {
		if !e.starved() {
			continue
		}
		backlog := e.backlog(backlogs)
		if backlog == 0 {
			continue
		}
		r := e.reason(codeNoCredit, fmt.Sprintf("Consumer %s has granted no credit for %s; the backlog is %s", e.peer, problem.Age(e.zeroCreditSeconds), problem.Messages(backlog)))
		r.severity, r.keepOpen = severityNormal, e.unsettled == 0
		if e.unsettled > 0 {
			r.code, r.text = codeUnsettled, fmt.Sprintf("Consumer %s has not settled %s, and has granted no credit for %s; the backlog is %s",
				e.peer, problem.Messages(e.unsettled), problem.Age(e.zeroCreditSeconds), problem.Messages(backlog))
		}
		d.add(r)
	}
}

// explainActiveConsumer adds a reason for each consumer that may be the active one of a queue that delivers nothing: it is one that has
// no credit. It reports whether there is such a consumer.
func (d *diagnosis) explainActiveConsumer(q *queueState, consumers []clientLink) bool {
	starved := slices.DeleteFunc(slices.Clone(consumers), func(e clientLink) bool { return !e.starved() || !e.mayConsume(q) })
	if served := slices.DeleteFunc(slices.Clone(starved), func(e clientLink) bool { return e.count == 0 }); len(served) > 0 {
		starved = served // a consumer on standby has had no message
	}
	role := "is"
	if len(starved) > 1 {
		role = "may be"
	}
	for _, e := range starved {
		r := e.reason(codeNoCredit, fmt.Sprintf("Consumer %s %s the active consumer of the %s (singleActiveConsumer), and has granted no credit for %s; "+
			"it has %s unsettled, and the backlog is %s", e.peer, role, q.label(), problem.Age(e.zeroCreditSeconds), problem.Messages(e.unsettled), problem.Messages(q.ready())))
		if r.severity = severityNormal; e.zeroCreditSeconds >= hungSeconds {
			r.severity = severityWarning
		}
		d.add(r)
	}
	return len(starved) > 0
}

// hungSeconds is how long an active consumer must have granted no credit for --doctor to report it.
const hungSeconds = 10

// backlog returns the number of ready messages in those of the queues that the link's client may receive from.
func (e clientLink) backlog(queues []*queueState) (n int64) {
	for _, q := range queues {
		if e.mayConsume(q) {
			n += q.ready()
		}
	}
	return n
}

// withholding lists the possible causes for a queue to keep messages from a consumer that has credit.
func (q *queueState) withholding() string {
	var causes []string
	if q.isTrue("singleActiveConsumer") {
		causes = append(causes, "only its active consumer receives (singleActiveConsumer)")
	}
	if q.number("groupCount") > 0 {
		causes = append(causes, "their message groups belong to a busy consumer")
	}
	return strings.Join(append(causes, "no selector matches them, or the consumers only browse"), ", or ")
}

// explainWildcard adds a reason if a topic without publishes has subscribers, and a name that they probably mean as a pattern although
// it is none.
func (d *diagnosis) explainWildcard(topic hostedRow) {
	isLiteral := func(q *queueState) bool { return !q.subscription.isTrue("wildcard") }
	if !topic.isJudged() && problem.LooksLikeWildcard(d.address) && slices.ContainsFunc(d.queues, isLiteral) && topic.number("msgTotalPublished") == 0 {
		d.add(topic.reason(codeWildcard, severityWarning, "%s", problem.WildcardText(d.address)))
	}
}

// mayConsume reports whether the link's client may be a consumer of a queue or subscription of its address. Links do not name
// their subscription, so this goes by the client id, which ordinary queues and global subscriptions lack.
func (e clientLink) mayConsume(q *queueState) bool {
	id := q.subscription.text("clientId")
	return id == "" || id == queuelink.Identifier(e.peer.container)
}

// checkQueueTargets warns about queues whose dead letters or expired messages have no destination.
func (x *healthCheck) checkQueueTargets(names []string, reported map[string]bool) {
	found := x.limitedList("queues name a queue that does not exist", connectedRouter.qdmanage("query", "--type", "queue", "name", "deadLetterAddress", "expiryAddress"))
	defer found.close()
	for _, name := range names {
		for _, q := range x.net.addresses[name].queues {
			for _, attribute := range []string{"deadLetterAddress", "expiryAddress"} {
				if !q.live() || q.isJudged() || q.text(attribute) == "" || reported[name] {
					continue
				}
				x.applies = true
				if x.net.lacksTarget(q, attribute) {
					found.add(severityWarning, func() finding {
						return finding{router: q.at.router, next: q.at.targetOption().qdstat("--queues"), text: fmt.Sprintf(
							"The %s at router %s cannot discard messages: its %s %s is not a queue on broker %s", q.label(), q.at.router, attribute, q.text(attribute), q.text("broker"))}
					})
				}
			}
		}
	}
}
