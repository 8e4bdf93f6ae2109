package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// minWaitSeconds is how long messages must have waited in a queue before its consumers are suspected.
const minWaitSeconds = 2

// explainQueues adds the reasons that lie in the address's queues or subscriptions. Their messages wait in a broker, so no
// blockedReason reports them.
func (d *diagnosis) explainQueues() {
	served := slices.ContainsFunc(d.topics, hostedRow.live)
	for _, q := range d.queues {
		if !q.live() {
			continue
		}
		served = true
		d.explainDisk(q)
		d.explainLimit(q)
		d.explainLosses(q)
		d.reasons = append(d.reasons, q.forwardReasons()...)
	}
	for _, h := range d.hosted() {
		if h.live() && h.rows.has("waypoint") && !h.isTrue("waypoint") {
			d.explainUnrouted(h)
		}
	}
	d.explainVolatileShard()
	d.explainReplication(served)
	d.explainClusters()
	if !served {
		d.explainDamagedStores()
	}
	if served {
		d.dropQueueSymptoms()
		d.explainBacklog()
	}
}

// dropQueueSymptoms revises the reasons that routers report for a queue that is being served. A router sees only its own links, and
// its own cluster member.
func (d *diagnosis) dropQueueSymptoms() {
	explained := d.has("queue-full", "disk-full", "disk-failed", "other-site", "not-stored")
	d.reasons = slices.DeleteFunc(d.reasons, func(r reason) bool {
		paused := (r.code == "no-credit" || r.code == "unsettled") && (r.connection == "" || r.keepOpen)
		if r.code == "no-consumer" && r.severity == severityNormal { // a waypoint has none, because consumers have their own links
			return slices.ContainsFunc(d.queues, func(q *queueState) bool { return q.live() && (q.consumers() > 0 || q.forwards()) })
		}
		return (explained && paused) || (r.code == "broker-down" && d.net.isIdleMember(r.router, d.addressState))
	})
	for i, r := range d.reasons {
		if r.connection != "" && r.code != "refused" && !r.keepOpen {
			d.reasons[i].severity = max(r.severity, severityWarning) // a queue is there to let consumers be slow
		}
	}
}

// broker returns the broker that hosts the queue. The row is empty if the user may not see it.
func (q *queueState) broker() row { return q.at.brokers.find("name", q.text("broker")) }

// explainDamagedStores adds a reason if the address belongs to a broker that could not open its store.
func (d *diagnosis) explainDamagedStores() {
	for _, s := range d.net.routers {
		for b := range s.brokers.all() {
			_, configured := d.nounAt(s, b.text("name"))
			awaited := slices.ContainsFunc(d.reasons, func(r reason) bool { return r.awaited == s.router+":"+b.text("name") })
			if (configured || awaited) && needsSalvage(b) {
				d.add(reason{code: "disk-failed", router: s.router, option: s.targetOption(), severity: severityNormal, next: s.repairStep(b),
					text: fmt.Sprintf("Broker %s of router %s has failed: %s", b.text("name"), s.router, b.text("lastError"))})
			}
		}
	}
}

func needsSalvage(broker row) bool {
	return broker.text("state") == "failed" && strings.Contains(broker.text("lastError"), "--salvage")
}

// repairStep returns the suggestion for a failed broker of this router.
func (s *routerState) repairStep(broker row) step {
	if needsSalvage(broker) {
		return s.targetOption().qdstat("--log").advising("salvage the store with the command in that error, then restart the router on the new directory")
	}
	return s.targetOption().qdstat("--log").advising("fix the disk, then restart the router")
}

func (d *diagnosis) explainDisk(q *queueState) {
	if !q.isTrue("durable") {
		return
	}
	switch b := q.broker(); b.text("state") {
	case "full":
		d.add(q.reason("disk-full", severityNormal, "The disk of broker %s is full, so it takes no durable messages for %s; its dataDir is %s",
			b.text("name"), d.address, b.text("dataDir"))) // --doctor reports the broker instead of each queue
	case "failed":
		d.add(q.reason("disk-failed", severityNormal, "The disk of broker %s has failed: %s", b.text("name"), b.text("lastError")))
	}
}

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
		state = "the senders to " + d.address + " have been paused for " + formatAge(q.number("flowStoppedSeconds"))
		if q.number("flowStopCount") > 0 && depth >= resumeCount {
			state += fmt.Sprintf(", until it holds fewer than %d (%s)", resumeCount, limitText("maxCount", maxCount, "flowStopCount", q.number("flowStopCount")))
		} else if q.number("flowStopSize") > 0 && size >= resumeSize {
			state += fmt.Sprintf(", until it holds less than %s (%s)", sizeText(resumeSize), limitText("maxSize", maxSize, "flowStopSize", q.number("flowStopSize")))
		} else if b := q.broker(); b.number("memoryUsed") > b.number("memoryLimit")/10*7 {
			state += fmt.Sprintf(", while its broker uses %s of %s (maxMemory)", sizeText(b.number("memoryUsed")), sizeText(b.number("memoryLimit")))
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
		state, level = fmt.Sprintf("has missed %s (slowSubscriberPolicy drop)", messages(q.total.refused)), severityWarning
	} else if q.total.refused > 0 {
		state += "; it has refused " + messages(q.total.refused)
	}
	if d.lacksConsumer(q) {
		state += "; it has no consumer"
	}
	r := q.reason("queue-full", level, "The %s is full: it holds %s (%s) and %s", q.label(), messages(depth), sizeText(size), state)
	if delayed := q.number("scheduledCount"); delayed > 0 {
		r.text += fmt.Sprintf("; the delivery of %s is scheduled for later, by a delivery time or a redelivery delay", messages(delayed))
		if delayed > depth/2 {
			r.next = r.option.qdstat("--queues").advising("consumers cannot take delayed messages: correct the delays, purge the queue, or raise the limit")
		}
	}
	d.add(r)
}

// sizeText formats a number of bytes with its unit.
func sizeText(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d bytes", n)
	}
	return binarySize(n)
}

// limitText names the settings behind a pause.
func limitText(limitName string, limit int64, thresholdName string, threshold int64) string {
	if limit == 0 {
		return fmt.Sprintf("%s %d", thresholdName, threshold)
	}
	return fmt.Sprintf("%s %d, %s %d", limitName, limit, thresholdName, threshold)
}

// explainUnrouted adds a reason if clients use the name of a queue or topic that the network does not route to.
func (d *diagnosis) explainUnrouted(q hostedRow) {
	routed := q.number("producerCount")+q.number("consumerCount") > 0 || d.autoLinked
	if !routed && d.has("no-consumer") {
		d.add(q.reason("not-routed", severityFault, "The %s %s has waypoint: no and no autoLink, so messages sent to its name do not reach it", d.noun(), d.address))
	}
}

// receivers returns the links of the clients that receive from the address.
func (a *addressState) receivers() []clientLink {
	return slices.DeleteFunc(slices.Clone(a.links), func(e clientLink) bool { return e.dir != "out" || !e.isClient() })
}

// lacksConsumer reports whether the queue needs a consumer and has none, either directly or through its waypoint.
func (a *addressState) lacksConsumer(q *queueState) bool {
	return !q.forwards() && q.consumers() == 0 && (q.isSubscription() || len(a.receivers()) == 0)
}

// explainBacklog adds the reasons why messages that are ready in a queue are not delivered.
func (d *diagnosis) explainBacklog() {
	consumers := d.receivers()
	var backlogs []*queueState
	var unconsumed []reason
	for _, q := range d.queues {
		if !q.live() || q.ready() == 0 || q.forwards() {
			continue
		}
		idle := q.sample != nil && q.sample.acquired == 0 && q.number("oldestAgeSeconds") >= minWaitSeconds
		switch {
		case d.lacksConsumer(q):
			unconsumed = append(unconsumed, q.reason("no-consumer", severityNormal, "The %s has no consumer; it holds %s", q.label(), messages(q.ready())))
			continue
		case idle && q.isTrue("singleActiveConsumer") && d.explainActiveConsumer(q, consumers):
			continue
		case idle && !q.isSubscription() && slices.ContainsFunc(consumers, func(e clientLink) bool { return e.credit > 0 }):
			d.add(q.reason("unmatched", severityNormal, "The %s holds %s that its consumers do not get although they have credit: %s",
				q.label(), messages(q.ready()), q.withholding()))
		}
		backlogs = append(backlogs, q)
	}
	if len(unconsumed) > 0 { // they replace the vaguer reason that a router gives for the waypoint
		d.reasons = slices.DeleteFunc(d.reasons, func(r reason) bool { return r.code == "no-consumer" && r.severity == severityNormal })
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
		r := e.reason("no-credit", fmt.Sprintf("Consumer %s has granted no credit for %s; the backlog is %s", e.peer, formatAge(e.zeroCreditSeconds), messages(backlog)))
		r.severity, r.keepOpen = severityNormal, e.unsettled == 0
		if e.unsettled > 0 {
			r.code, r.text = "unsettled", fmt.Sprintf("Consumer %s has not settled %s, and has granted no credit for %s; the backlog is %s",
				e.peer, messages(e.unsettled), formatAge(e.zeroCreditSeconds), messages(backlog))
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
		r := e.reason("no-credit", fmt.Sprintf("Consumer %s %s the active consumer of the %s (singleActiveConsumer), and has granted no credit for %s; "+
			"it has %s unsettled, and the backlog is %s", e.peer, role, q.label(), formatAge(e.zeroCreditSeconds), messages(e.unsettled), messages(q.ready())))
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

// starved reports whether a receiver has gone without credit for at least a second.
func (e clientLink) starved() bool { return e.credit == 0 && e.zeroCreditSeconds > 0 }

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

// queueTable returns the table of the address's queues or subscriptions.
func (d *diagnosis) queueTable() table {
	t := table{title: "\nQueues", heads: []string{"router", "broker", "depth", "unsettled", "consumers", "oldest", "name"}}
	if len(d.topics) > 0 {
		t.title = "\nSubscriptions"
	}
	for _, q := range d.queues {
		name := q.label()
		if q.forwards() {
			name += ", forwards to " + q.forwardTarget()
		}
		if !q.live() {
			name += " (" + q.text("site") + ")"
		}
		t.add(q.at.router, q.text("broker"), q.text("msgDepth"), q.text("unsettled"), fmt.Sprint(q.consumers()), formatAge(q.number("oldestAgeSeconds")), name)
	}
	return t
}
