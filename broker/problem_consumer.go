package broker

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"qdrouter/internal/clientrule"
	"qdrouter/internal/problem"
)

const (
	hung        = 10 * time.Second // a consumer that holds messages is stalled after this long without progress
	oldBacklog  = 5 * time.Minute
	maxBlamed   = 5  // the most stalled consumers that are reported for one queue
	minAttempts = 3  // failed deliveries of a message, or unsubscribes of a client, before they are reported
	minLoopRate = 10 // returned messages per second from which a release loop is reported
)

// lacksConsumer reports whether the queue needs a consumer and has none. Consumers that use the
// queue's waypoint are not counted individually, and are detected only by their unsettled
// deliveries.
func (j *judgement) lacksConsumer() bool {
	return !j.n.forwards && !j.n.holdsRetained() && j.info.Consumers == 0 && j.info.Acquired == 0
}

// holds returns how many messages the consumer has neither settled nor committed, at least.
func (l *outLink) holds() int { return max(l.unsettled, int(l.acks.enlisted)) }

func (l *outLink) wantsMore() bool { return l.e.Credit() > 0 && !l.outputBlocked && !l.mustSettle() }

// consumers adds findings that explain why the messages of a queue are not consumed.
func (j *judgement) consumers() {
	k, q := j.k, j.n.q
	ready, waited := q.Available(), time.Duration(0)
	if arrived, ok := q.OldestAvailable(); ok {
		waited = j.ageOf(arrived)
	}
	if j.lacksConsumer() {
		j.backlog(ready, waited)
		return
	}
	var stalled []*outLink
	var willing *outLink
	working := false
	for l := range j.n.receivers {
		k.work++
		switch idle := k.since(l.progressAt); {
		case l.waypoint:
			working = working || l.unsettled > 0
		case l.holds() > 0 && idle >= hung && !l.consumer.Browse:
			stalled = append(stalled, l)
		case l.wantsMore():
			if willing == nil || l.selectivity() < willing.selectivity() {
				willing = l
			}
		case l.consumer.Browse:
		case min(idle, waited) >= time.Second:
			stalled = append(stalled, l)
		default:
			working = true
		}
	}
	slices.SortFunc(stalled, func(a, b *outLink) int {
		return cmp.Or(cmp.Compare(min(b.holds(), 1), min(a.holds(), 1)), cmp.Compare(a.progressAt, b.progressAt))
	})
	served, blamed := working || (willing != nil && willing.selectivity() == 0), 0
	for _, l := range stalled {
		if blamed < maxBlamed && j.stalledConsumer(l, served, ready, waited) {
			blamed++
		}
	}
	if willing != nil && !working && blamed == 0 && waited >= noticeable {
		j.withheld(willing, ready, waited)
	}
	if waited >= patience && j.recent.SinceDelivery < patience/2 && q.Overtaken() {
		j.add(problem.Overtaken, "", problem.Info, "The oldest message of the %s has waited for %s, while those of a higher priority go first (priorities %d)",
			j.label(), ageText(waited), j.d.Priorities)
	}
}

// selectivity is 0 for a consumer that takes any message, 1 with a selector, and 2 for a browser.
func (l *outLink) selectivity() int {
	switch {
	case l.consumer.Browse:
		return 2
	case l.filter != nil:
		return 1
	}
	return 0
}

func (j *judgement) backlog(ready int64, waited time.Duration) {
	d, t := j.d, j.recent
	meant := j.n.history().sent == 0 || d.Ring || d.LastValueKey != "" || d.ExpiryAddress != "" // sent is 0 in dead-letter queues and subscriptions, where a backlog is expected
	severity := onlyIf(min(waited, t.SinceDelivery) >= oldBacklog && t.SinceOffer < problem.Window, warningUnless(meant))
	if ready > 0 && severity >= j.least {
		j.add(problem.NoConsumer, "no-consumer", severity, "The %s has no consumer; it holds %s", j.label(), messages(ready))
		j.explainCopies()
	}
}

// stalledConsumer adds a finding for a consumer that makes no progress, if it delays messages, and
// reports whether it does. served means that other consumers can take the messages. ready is the
// number of available messages, and waited the age of the oldest.
func (j *judgement) stalledConsumer(l *outLink, served bool, ready int64, waited time.Duration) bool {
	idle, kind, limit, role := j.k.since(l.progressAt), problem.ConsumerBlocks, patience, ""
	switch {
	case ready > 0 && l.consumer.IsActive():
		limit, role = hung, fmt.Sprintf("is the active consumer of the %s (singleActiveConsumer), and ", j.label())
	case ready > 0 && !l.wantsMore() && l.consumer.WithholdsGroup():
		role = fmt.Sprintf("owns a message group that the other consumers of the %s cannot take, and ", j.label())
	case (served || l.consumer.Standby()) && (l.holds() == 0 || idle < hung):
		return false
	default:
		kind = problem.ConsumerIdle
	}
	code, fault := "unsettled", "has not settled "+messages(l.holds())
	if l.acks.enlisted > 0 {
		fault = "has not committed its transaction with " + messages(l.acks.enlisted)
	} else if l.holds() == 0 {
		code, fault, idle = "no-credit", "has granted no credit", min(idle, waited)
	}
	if l.consumer.IsActive() && l.e.Credit() == 0 {
		code = "no-credit"
	}
	who := l.describe(j.k)
	j.blame(&who, kind, code, onlyIf(idle >= limit, warningUnless(idle < l.allowance(served))),
		"Consumer %s %s%s for %s; the backlog is %s", who.label(), role, fault, ageText(idle), messages(ready))
	if kind == problem.ConsumerBlocks && l.holds() == 0 { // an ackTimeout would not apply
		j.advise("make that client grant credit or detach, or close its connection, so that another consumer takes over")
	}
	return true
}

// allowance returns for how long a healthy consumer in this state may make no progress, or 0 if
// that is not known. A shorter stall is not reported as a warning.
func (l *outLink) allowance(othersWait bool) time.Duration {
	timeout := l.n.ackTimeout()
	switch {
	case l.holds() == 0 && othersWait && l.consumer.IsActive():
		return 0
	case l.holds() == 0: // the client may poll, and grant credit only when it does
		return oldBacklog
	case l.acks.enlisted > 0: // the client may commit in batches
		return max(oldBacklog, timeout)
	}
	return timeout
}

// withheld adds a finding that explains why messages wait although the consumer l has credit: it
// only browses, its selector matches none, it has returned them as undeliverable-here, or their
// groups are delayed. l is the least selective of the consumers with credit.
func (j *judgement) withheld(l *outLink, ready int64, waited time.Duration) {
	const format = "The %s holds %s that its consumers do not get although they have credit: %s"
	switch {
	case l.consumer.Browse:
		j.add(problem.Unmatched, "unmatched", problem.Normal, format, j.label(), messages(ready), "they only browse")
		j.advise("start a consumer that does not ask for the distribution mode copy")
	case j.k.since(l.progressAt) < noticeable:
	case l.filter != nil:
		who, lasted := l.describe(j.k), min(waited, j.k.since(l.progressAt), j.recent.SinceDelivery) >= patience
		orphans := ready < minLosses || j.recent.SinceDelivery+patience < waited // unmatched messages may be harmless, such as replies whose requester has gone
		j.blame(&who, problem.Unmatched, "unmatched", onlyIf(lasted, warningUnless(orphans)), format, j.label(), messages(ready),
			fmt.Sprintf("no selector matches them, such as %.200q of consumer %s", l.filter.text, who.label()))
	case l.consumer.HasExclusions():
		j.add(problem.Unmatched, "unmatched", problem.Normal, format, j.label(), messages(ready), "they have returned them as undeliverable-here")
		j.advise("start another consumer, or make these reject what they cannot process")
	case j.n.q.HasGroups() && j.info.Scheduled > 0:
		j.add(problem.Unmatched, "unmatched", problem.Normal, format, j.label(), messages(ready), "their message groups wait for a delayed message")
		j.advise("unless that is intended, shorten the delay")
	}
}

func (j *judgement) failingMessage() {
	k, f := j.k, j.n.recentFailure(j.k)
	if f == nil {
		return
	}
	m, _ := j.n.q.Get(f.seq)
	switch attempts, looped := max(f.returns, m.DeliveryCount), k.since(f.loop.first); {
	case attempts < minAttempts:
	case looped >= time.Second && k.since(f.loop.last) <= time.Second && float64(f.loop.returns) >= minLoopRate*looped.Seconds():
		j.blame(&f.consumer, problem.ReleaseLoop, "redelivered", problem.Warning,
			"Consumers of the %s release its messages and accept none: the message at position %d has had %d attempts, the latest at consumer %s",
			j.label(), f.seq, attempts, f.consumer.label())
	default:
		planned, lasted := attempts < j.d.MaxDeliveryAttempts, attempts >= minLosses && k.since(f.first) >= patience
		severity := onlyIf(lasted, warningUnless(planned))
		if f.cause == clientrule.TimedOut && j.d.AckTimeout > 0 {
			j.blame(&f.consumer, problem.MessageFails, "redelivered", severity,
				"Consumer %s exceeds the ackTimeout of %d ms of the %s: the message at position %d has returned from %d delivery attempts",
				f.consumer.label(), j.d.AckTimeout, j.label(), f.seq, attempts)
			j.advise("repair that client, or raise the ackTimeout, which is in milliseconds unless it has a unit")
			return
		}
		how, remedy := "", problem.MessageFails.Describe().Remedy
		if f.ended && f.cause == clientrule.Failed {
			how, remedy = ", which lost its connection or ended its link with an error", "see the consumer's log; if it does not crash, look for a proxy that cuts idle connections"
		}
		j.blame(&f.consumer, problem.MessageFails, "redelivered", severity,
			"The message at position %d of the %s keeps failing: it has returned from %d delivery attempts, the latest at consumer %s%s",
			f.seq, j.label(), attempts, f.consumer.label(), how)
		j.advise(remedy)
	}
}
