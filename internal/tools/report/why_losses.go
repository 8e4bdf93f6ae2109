package report

import (
	"fmt"
	"slices"

	routing "qdrouter/address"
)

// minLosses is the number of lost messages below which --doctor does not conclude that all are lost.
const minLosses = 5

// minRedeliveries is the number of redeliveries within sampleTime that show a loop.
const minRedeliveries = 10

// mostOf reports whether part is at least nine tenths of whole.
func mostOf(part, whole int64) bool { return part > 0 && 10*part >= 9*whole }

// lossSeverity returns level for enough losses, and severityNormal for a few.
func lossSeverity(lost int64, level severity) severity {
	if lost < minLosses {
		return severityNormal
	}
	return level
}

// explainLosses adds a reason if nearly all messages leave the queue without being consumed, and a note if only some do. It judges
// by the sample if that has enough traffic, and otherwise by the totals.
func (d *diagnosis) explainLosses(q *queueState) {
	c, period := q.total, ""
	if s := q.sample; s != nil && (s.dequeued+s.duplicates >= minLosses || s.dequeued > s.rejected+s.expired+s.displaced) {
		c, period = *s, " in the last second"
	}
	left := c.dequeued - c.purged
	allLost := mostOf(c.rejected+c.expired+c.displaced, left)
	report := func(code string, level severity, now, total int64, what, fate string) {
		switch {
		case allLost && now > 0:
			d.add(q.reason(code, lossSeverity(now, level), "%d of the %s that left the %s%s %s; %s", now, messages(left), q.label(), period, what, fate))
		case total > 0:
			d.notes = append(d.notes, fmt.Sprintf("%d of the %s that left the %s at router %s %s; %s", total, messages(q.total.dequeued), q.label(), q.at.router, what, fate))
		}
	}

	rejected := "were rejected"
	if q.forwards() {
		rejected += " by " + q.forwardTarget() + " (forwardTo)"
	} else if consumer, ok := d.rejectingConsumer(q); ok {
		rejected += " by consumer " + consumer.String()
	} else if attempts := q.number("maxDeliveryAttempts"); attempts > 0 {
		rejected += fmt.Sprintf(" or failed too often (maxDeliveryAttempts %d)", attempts)
	}
	report("rejected", severityFault, c.rejected, q.total.rejected, rejected, q.fate("deadLetterAddress"))

	expiry := severityFault
	if q.text("expiryAddress") != "" || q.number("defaultTtl")+q.number("maxTtl") > 0 {
		expiry = severityWarning // the operator has planned for expiry, as for a delay queue or a dead-letter queue
	}
	report("expired", expiry, c.expired, q.total.expired, "expired before a consumer received them", q.fate("expiryAddress"))
	report("dropped", severityWarning, c.displaced, q.total.displaced, "were dropped to make space for newer ones", "it is at its limit, where it drops the oldest")

	if why := q.text("deadLetterWait"); why != "" {
		d.add(q.reason("dead-letters-wait", severityFault, "Dead letters or expired messages wait in the %s, and count towards its limits: %s", q.label(), why))
	}
	if q.total.lostInMove > 0 {
		d.explainLostInMove(q, allLost && c.lostInMove > 0)
	}
	if mostOf(c.duplicates, c.duplicates+c.enqueued) {
		d.add(q.reason("duplicates", lossSeverity(c.duplicates, severityFault),
			"The %s discarded %d of %s%s as duplicates (duplicateWindow); each message needs its own message-id",
			q.label(), c.duplicates, messages(c.duplicates+c.enqueued), period))
	}
	if s := q.sample; s != nil && s.dequeued == 0 && min(s.released, s.acquired) >= minRedeliveries {
		d.add(q.reason("redelivered", severityFault, "Consumers of the %s release its messages and accept none: it redelivered them %d times in the last second", q.label(), s.released))
	}
}

// rejectingConsumer returns a consumer of the queue that rejects nearly all its messages.
func (d *diagnosis) rejectingConsumer(q *queueState) (peer, bool) {
	if q.total.rejected == 0 {
		return peer{}, false
	}
	for _, e := range d.links {
		if e.dir == "out" && e.isClient() && e.rejectsMost() && e.mayConsume(q) {
			return e.peer, true
		}
	}
	return peer{}, false
}

// fate says what became of the messages for which the attribute names a queue.
func (q *queueState) fate(attribute string) string {
	switch to := q.text(attribute); {
	case to == "":
		return "they were dropped, because no " + attribute + " is set"
	case q.total.lostInMove > 0:
		return "its " + attribute + " is " + to
	default:
		return "they were moved to " + to
	}
}

// explainLostInMove reports messages that the dead-letter or expiry queue did not take. It is a reason while that queue is missing
// or the losses continue, and otherwise a note.
func (d *diagnosis) explainLostInMove(q *queueState, continuing bool) {
	lost := fmt.Sprintf("The %s has lost %s because its", q.label(), messages(q.total.lostInMove))
	for _, attribute := range []string{"deadLetterAddress", "expiryAddress"} {
		if d.net.lacksTarget(q, attribute) {
			d.add(q.reason("undeliverable", severityFault, "%s %s %s is not a queue on broker %s", lost, attribute, q.text(attribute), q.text("broker")))
			return
		}
	}
	if r := q.reason("undeliverable", severityFault, "%s dead-letter or expiry queue was full or missing, or is a topic without a matching subscription", lost); continuing {
		d.add(r)
	} else {
		d.notes = append(d.notes, r.text)
	}
}

// lacksTarget reports whether the attribute names a queue or topic that the broker of q does not have and cannot create.
func (n *snapshot) lacksTarget(q *queueState, attribute string) bool {
	name := routing.Plain(q.text(attribute))
	if name == "" || q.at.templates.match(name, q.text("broker")) || q.at.topicTemplates.match(name, q.text("broker")) {
		return false
	}
	a := n.addresses[name]
	isTarget := func(t *queueState) bool { return t.sharesBroker(q.hostedRow) && routing.Plain(t.text("name")) == name }
	return a == nil || !(slices.ContainsFunc(a.queues, isTarget) || slices.ContainsFunc(a.topics, q.sharesBroker))
}

// rejectsMost reports whether nearly all outcomes on the link are rejections.
func (e clientLink) rejectsMost() bool { return mostOf(e.rejected, e.rejected+e.accepted) }

// explainReceivers adds reasons for receivers that reject nearly everything, or that asked for something that has no effect.
func (d *diagnosis) explainReceivers() {
	for _, e := range d.links {
		if e.dir != "out" || e.peer.router || e.peer.host == embeddedHost {
			continue
		}
		if e.rejectsMost() && len(d.queues) == 0 { // a queue reports this with the fate of the messages
			who := "Consumer"
			if e.peer.broker {
				who = "Broker"
			}
			r := e.reason("rejected", fmt.Sprintf("%s %s has rejected %d of %s", who, e.peer, e.rejected, messages(e.rejected+e.accepted)))
			r.severity = lossSeverity(e.rejected, severityFault)
			d.add(r)
		}
		if e.ignored != "" {
			d.add(e.reason("ignored", fmt.Sprintf("Consumer %s has made a request (%s) that has no effect, because %s is not a queue or topic", e.peer, e.ignored, d.address)))
		}
	}
}
