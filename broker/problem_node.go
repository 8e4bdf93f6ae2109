package broker

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/broker/internal/traffic"
	"qdrouter/broker/queue"
	"qdrouter/internal/base/safetext"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
)

const (
	noticeable = 2 * time.Second // a wait is reported only from this duration on
	patience   = time.Minute     // a condition that may be normal is listed as a problem once it has lasted this long
	minLosses  = 5               // the fewest lost or refused messages that count as a systematic problem
)

// Findings returns the problems of the list's first node, including the normal states that explain
// why messages wait.
func (l List) Findings() []problem.Finding {
	k := l.broker.lock()
	defer k.unlock()
	return l.nodes[0].judge(k, problem.Normal)
}

// A judgement is one diagnosis of a queue or topic. It collects findings, such as a full queue or a
// stalled consumer, for the operator.
type judgement struct {
	k      *core
	n      *node
	d      *queue.Definition
	info   QueueInfo
	recent traffic.Recent
	least  problem.Severity
	found  []problem.Finding
	kept   bool // the latest finding was severe enough to be included in the result
}

// judge diagnoses a queue or topic, and returns its problems, such as a full queue or a stalled
// consumer, whose severity is least or higher.
func (n *node) judge(k *core, least problem.Severity) []problem.Finding {
	if n.role != queue.Live || n.isAnchor || n.q.Gone() || n.storeFailed(k) {
		return nil
	}
	j := judgement{k: k, n: n, d: n.q.Definition, info: n.info(k), recent: n.recentTraffic(k), least: least}
	if n.holdsRetained() { // retained values have no consumer, and may be old or expire, so only a reached limit is a problem
		j.limit()
		return j.found
	}
	j.settings()
	j.delays()
	full := j.limit()
	if n.past != nil {
		j.refusals(full)
		j.transactions()
		j.losses()
		j.deadLetters()
		j.failingMessage()
		j.unsubscribes()
	}
	switch {
	case n.topic != nil:
		j.topic()
	case n.forwards:
		j.forwarding()
	case j.info.Count > 0:
		j.consumers()
	}
	if n.subscription != nil {
		j.selector()
	}
	return j.found
}

func (j *judgement) add(kind problem.Kind, code string, severity problem.Severity, format string, args ...any) {
	j.blame(nil, kind, code, severity, format, args...)
}

// blame adds a problem to the diagnosis, and attributes it to the client c, unless that is nil. It
// omits a problem below the requested severity.
func (j *judgement) blame(c *ConsumerInfo, kind problem.Kind, code string, severity problem.Severity, format string, args ...any) {
	j.kept = severity >= j.least
	if !j.kept {
		return
	}
	f := problem.Finding{Problem: j.n.newProblem(j.k, kind, severity, format, args...).Advising(kind.Describe().Remedy), Code: code}
	f.Text = safetext.Valid(f.Text)
	if c != nil {
		f.Client = c.client()
	}
	j.found = append(j.found, f)
}

// advise replaces the default remedy, the advice to the operator, of the problem that was added
// last.
func (j *judgement) advise(remedy string) {
	if j.kept {
		j.found[len(j.found)-1].Remedy = remedy
	}
}

// onlyIf returns a severity if the condition holds, and otherwise Normal.
func onlyIf(condition bool, severity problem.Severity) problem.Severity {
	if condition {
		return severity
	}
	return problem.Normal
}

// warningUnless returns Info for a condition that may be intended, and otherwise Warning.
func warningUnless(meant bool) problem.Severity {
	return max(problem.Info, onlyIf(!meant, problem.Warning))
}

func messages[T int | int32 | int64 | uint64](n T) string { return problem.Messages(int64(n)) }

func ageText(d time.Duration) string { return problem.Age(int64(d / time.Second)) }

// ageOf returns the age of a time in Unix milliseconds.
func (j *judgement) ageOf(at int64) time.Duration {
	return time.Duration(j.k.now-at) * time.Millisecond
}

// label returns the node's name for the text of a problem, such as "queue orders".
func (j *judgement) label() string {
	switch s := &j.d.Subscription; {
	case j.n.topic != nil:
		return "topic " + j.d.Name
	case s.Retained:
		return "store of retained values of topic " + s.Topic
	case s.Topic == "":
		return "queue " + j.d.Name
	default:
		return problem.SubscriptionLabel(j.d.Name, s.Name, s.Client, s.Declared)
	}
}

// label describes the client for the text of a problem, from its host, container id and user.
func (c ConsumerInfo) label() string {
	return problem.Peer{Host: c.Host, Container: c.Container, User: unquoted(queuelink.PersonOf(c.User))}.String()
}

func (c ConsumerInfo) client() *problem.Client {
	return &problem.Client{Router: c.Router, Connection: c.Connection, User: c.User}
}

// settings adds findings for configuration that will cause failures later, such as a dead-letter
// address that does not exist or a queue that no client can reach.
func (j *judgement) settings() {
	k, n := j.k, j.n
	for _, target := range [...][2]string{{"deadLetterAddress", j.d.NamedDeadLetterAddress()}, {"expiryAddress", j.d.ExpiryAddress}} {
		if target[1] != "" && n.subscription == nil && j.info.DeadLettersWaiting == 0 && k.definitionAt(target[1]) == nil && !n.isStarting(k) {
			j.add(problem.MissingTarget, "", problem.Warning, "The %s at router %s cannot discard messages: its %s %s is not a queue on broker %s",
				j.label(), k.opts.Router, target[0], target[1], k.opts.Name)
		}
	}
	if len(k.aliases) > 0 && n.subscription == nil && k.lookup(address.NameOf(j.d.Name)) != n {
		j.add(problem.NameConflict, "", problem.Warning, "No client can reach the %s, because another spelling of its name is stored too", j.label())
	}
	if j.least == problem.Normal && len(k.replication.logs) > 0 && j.d.Durable && j.d.Events == queue.NoEvents && n.subscription == nil && !j.getsCopies() {
		j.add(problem.Configuration, "", problem.Normal, "The %s at router %s is not replicated (generateQueueEvents 0), although its broker has a replicationSource",
			j.label(), k.opts.Router)
	}
	if k.topics.bypassed[n] {
		j.add(problem.Bypassed, "", problem.Warning, "The %s misses messages, because they are published at a broker that lacks it", j.label())
	}
}

// delays adds a finding with the next due time if all messages of the queue are delayed.
func (j *judgement) delays() {
	if n := j.info.Scheduled; n > 0 && n == j.info.Count {
		wait := max(j.n.q.NextWake()-j.k.now, 0) / 1000 // in seconds, because it may exceed a Duration
		j.add(problem.Delayed, "", onlyIf(wait > 24*3600, problem.Info), "The %s holds %s with a delivery time or delay, and none is due for %s",
			j.label(), messages(n), problem.Age(wait))
	}
}

// limit adds a finding, and returns true, if the queue has paused its senders or refuses messages
// at its limit.
func (j *judgement) limit() (full bool) {
	i, d, severity := &j.info, j.d, problem.Warning
	var state string
	switch {
	case j.n.topic != nil:
		return false
	case i.FlowStopped:
		paused := j.ageOf(cmp.Or(i.StoppedSince, j.k.startMillis))
		state = fmt.Sprintf("the senders to %s have been paused for %s%s", cmp.Or(d.Subscription.Topic, d.Name), ageText(paused), j.endOfPause())
		if i.Producers == 0 && j.getsCopies() {
			state = "any sender at this site would be paused" + j.endOfPause()
		}
		severity = max(onlyIf(paused >= time.Second, problem.Warning), // short pauses are how flow control works
			onlyIf(min(paused, j.recent.SinceDelivery) >= max(patience, j.n.ackTimeout()), problem.Critical))
	case d.Ring || i.Count == 0:
		return false
	case d.MaxCount > 0 && i.Count >= d.MaxCount:
		state = fmt.Sprintf("it takes no more (maxCount %d, limitPolicy %s)", d.MaxCount, limitPolicies[d.Refusal])
	case d.MaxSize > 0 && i.Refused > 0 && i.Size+i.Size/i.Count > d.MaxSize:
		state = fmt.Sprintf("it takes no more (maxSize %d, limitPolicy %s)", d.MaxSize, limitPolicies[d.Refusal])
	default:
		return false
	}
	if j.n.subscription.isSkippedWhenFull() {
		state, severity = fmt.Sprintf("has missed %s (slowSubscriberPolicy drop)", messages(i.Refused)), problem.Info
	} else if i.Refused > 0 {
		state += "; it has refused " + messages(i.Refused)
	}
	if j.lacksConsumer() {
		state += "; it has no consumer"
	}
	if i.Scheduled > 0 {
		state += fmt.Sprintf("; the delivery of %s is scheduled for later, by a delivery time or a redelivery delay", messages(i.Scheduled))
	}
	j.add(problem.QueueFull, "queue-full", severity, "The %s is full: it holds %s (%s) and %s", j.label(), messages(i.Count), problem.Size(i.Size), state)
	switch {
	case j.n.holdsRetained():
		j.advise("raise the topic's maxCount or maxSize, or purge values")
	case i.Scheduled > i.Count/2:
		j.advise("consumers cannot take delayed messages: correct the delays, purge the queue, or raise the limit")
	case j.n.subscription != nil && j.lacksConsumer():
		j.advise("start its subscriber, or delete the subscription if it is abandoned")
	}
	j.explainCopies()
	return true
}

// getsCopies reports whether a bridge fills the queue from a queue at another site that replicates
// only its enqueues (generateQueueEvents 1).
func (j *judgement) getsCopies() bool {
	return slices.ContainsFunc(j.k.replication.bridges, func(b *bridge) bool { return b.follower.FeedsEnqueues(j.d.Name) })
}

// explainCopies adds to the latest finding, which is about a backlog, that the messages come from
// another site.
func (j *judgement) explainCopies() {
	if j.kept && j.getsCopies() {
		j.found[len(j.found)-1].Text += "; a bridge fills it with copies that stay when the other site consumes its own (generateQueueEvents 1)"
		j.advise("consume the copies at this site; a standby needs generateQueueEvents 2 at the other site")
	}
}

var limitPolicies = [...]string{queue.Reject: "reject", queue.Release: "release", queue.Modify: "modify"}

// endOfPause returns a clause for a finding's text that names the limit which has paused the
// senders, or "".
func (j *judgement) endOfPause() string {
	d := j.d
	switch count, size := cmp.Or(d.FlowResumeCount, d.FlowStopCount), cmp.Or(d.FlowResumeSize, d.FlowStopSize); {
	case d.FlowStopCount > 0 && j.info.Count >= count:
		return fmt.Sprintf(", until it holds fewer than %d (%s)", count, problem.LimitText("maxCount", d.MaxCount, "flowStopCount", d.FlowStopCount))
	case d.FlowStopSize > 0 && j.info.Size >= size:
		return fmt.Sprintf(", until it holds less than %s (%s)", problem.Size(size), problem.LimitText("maxSize", d.MaxSize, "flowStopSize", d.FlowStopSize))
	case j.n.subscription.pausesForValue():
		return fmt.Sprintf(", until it has space for the next value (maxCount %d, maxSize %d)", d.MaxCount, d.MaxSize)
	case j.n.atCommonLimit:
		return ", while its broker is short of memory (maxMemory)"
	case j.n.subscription.pausesForMemory():
		return ", while it is near " + j.k.quotas.NearestLimit(&j.n.onDemand.QueueAccount)
	}
	return ""
}

func (j *judgement) refusals(full bool) {
	h, t := j.n.past, j.recent
	if r := h.recentRefusal(j.k); r != nil && !full {
		code, refused, sent := "", r.count, h.sent-r.sentBefore
		if traffic.MostOf(t.Refused, t.Offered) {
			code, refused, sent = "messages-refused", int64(t.Refused), int64(t.Offered)
		}
		over := code == "" && j.k.since(r.last) >= patience
		j.blame(&r.sender, problem.MessagesRefused, code, onlyIf(max(refused, r.count) >= minLosses && j.k.since(r.first) >= patience, warningUnless(over)),
			"The %s has refused %d of its last %s, most recently from %s: %s", j.label(), refused, messages(max(sent, refused)), r.sender.label(), r.why)
	}
}

func (j *judgement) transactions() {
	var oldest *txnQueue
	for t := range j.n.past.open {
		if oldest == nil || t.since < oldest.since {
			oldest = t
		}
	}
	if oldest != nil && j.k.since(oldest.since) >= noticeable {
		who, age := oldest.sender.describe(j.k), j.k.since(oldest.since)
		j.blame(&who, problem.OpenTransaction, "uncommitted", onlyIf(age >= patience, problem.Warning),
			"Sender %s has sent %s to the %s in a transaction, and has not committed it for %s", who.label(), messages(oldest.sent), j.label(), ageText(age))
	}
}

// losses adds findings if nearly all recent messages have left the queue without being consumed. A
// loss is listed as a problem for problem.Window. After that it remains as an explanation, with the
// severity Normal, until messages are delivered again.
func (j *judgement) losses() {
	t, d := j.recent, j.d
	report := func(c *ConsumerInfo, kind problem.Kind, code string, severity problem.Severity, count, current int32, what, fate string) {
		when := "recently"
		if current == 0 {
			when = "last"
		}
		j.blame(c, kind, code, onlyIf(current >= minLosses, severity), "%d of the %s that %s left the %s %s; %s",
			count, messages(t.Left()), when, j.label(), what, fate)
	}
	if t.Rejected > 0 {
		who, cause := j.rejecter()
		to := j.n.deadLetterAddress(j.k)
		severity := max(problem.Warning, onlyIf(to == "", problem.Critical))
		fate := j.fate(queue.DeadLettered, "deadLetterAddress", to, t.Rejected, t.RejectedDropped)
		report(who, problem.MessagesRejected, "rejected", severity, t.Rejected, t.Current.Rejected, "were rejected"+cause, fate)
	}
	if t.Expired > 0 {
		planned := d.ExpiryAddress != "" || d.SetsTTL() // expiry is intended in a delay queue or a dead-letter queue
		what, stale := "expired before a consumer received them", min(t.Stale, t.Expired)
		if stale > 0 {
			what += fmt.Sprintf(", and %d had already expired on arrival (absolute-expiry-time)", stale)
		}
		fate := j.fate(queue.Expired, "expiryAddress", d.ExpiryAddress, t.Expired, t.ExpiredDropped)
		report(nil, problem.MessagesExpired, "expired", warningUnless(planned), t.Expired, t.Current.Expired, what, fate)
		if stale > t.Expired/2 {
			j.advise("compare the sender's clock with the router's, and check the expiry time that it sets")
		}
	}
	if t.Displaced > 0 {
		report(nil, problem.MessagesDisplaced, "dropped", problem.Info, t.Displaced, t.Current.Displaced, "were dropped to make space for newer ones", "it is at its limit, where it drops the oldest")
	}
	if t.Lost > 0 {
		j.add(problem.MessagesLost, "undeliverable", onlyIf(t.Current.Lost > 0, problem.Critical),
			"The %s has lost %s because its dead-letter or expiry queue could not take them, or is a topic without a matching subscription", j.label(), messages(t.Lost))
	}
	if traffic.MostOf(t.Duplicates, t.Offered) {
		j.add(problem.Duplicates, "duplicates", onlyIf(t.Current.Duplicates >= minLosses, problem.Warning),
			"The %s discarded %d of %s as duplicates (duplicateWindow); each message needs its own message-id", j.label(), t.Duplicates, messages(t.Offered))
	}
}

func (j *judgement) deadLetters() {
	if why := j.info.DeadLetterWait; why != "" {
		j.add(problem.DeadLettersWait, "dead-letters-wait", problem.Warning,
			"Dead letters or expired messages wait in the %s, and count towards its limits: %s", j.label(), why)
	}
}

// rejecter returns the consumer that has rejected most messages, or nil, and the words that follow
// "were rejected" in the finding's text.
func (j *judgement) rejecter() (*ConsumerInfo, string) {
	if j.n.forwards {
		return nil, " by " + j.d.Forward.To + " (forwardTo)"
	}
	for l := range j.n.receivers {
		if c := &l.counts; !l.waypoint && traffic.MostOf(c.Rejected, min(c.Rejected+c.Accepted, uint64(j.recent.Rejected))) {
			who := l.describe(j.k)
			return &who, " by consumer " + who.label()
		}
	}
	if attempts := j.d.MaxDeliveryAttempts; attempts > 0 {
		return nil, fmt.Sprintf(" or failed too often (maxDeliveryAttempts %d)", attempts)
	}
	return nil, ""
}

func (j *judgement) forwarding() {
	i, to := &j.info, address.Plain(j.d.Forward.To)
	if i.ForwardWait != "" {
		j.add(problem.ForwardWaits, "forward-wait", problem.Warning, "The %s holds %s that it cannot forward to %s: %s",
			j.label(), messages(j.n.q.Available()+i.Acquired-int64(i.ForwardRejected)), to, i.ForwardWait)
	} else if j.k.forwarders[j.n].unknownTarget && to != "" && i.Count == 0 {
		j.add(problem.MissingTarget, "", problem.Warning, "The %s cannot forward messages: its router knows no queue or topic %s (forwardTo)", j.label(), to)
	}
	if i.ForwardRejected > 0 {
		j.add(problem.ForwardRejected, "forward-rejected", problem.Warning, "The %s keeps %s that %s has rejected, because no deadLetterAddress takes them: %s",
			j.label(), messages(i.ForwardRejected), to, i.ForwardRejection)
	}
}

func (j *judgement) topic() {
	t := j.n.topic
	if t.published == 0 && len(t.own.subscriptions) > 0 && strings.ContainsAny(j.d.Name, "*#>+") && problem.LooksLikeWildcard(j.d.Name) {
		j.add(problem.NotAWildcard, "wildcard", problem.Warning, "%s", problem.WildcardText(j.d.Name))
	}
	if t.separated && len(t.wildcards) > 0 {
		j.add(problem.Configuration, "", problem.Warning,
			"The wildcard %s is not replicated as its template is (generateQueueEvents), so a promotion may lose it", j.d.Name)
	}
	if r := j.recent; r.Unmatched > 0 && r.Unmatched >= r.Offered {
		j.add(problem.Unmatched, "", onlyIf(r.Unmatched >= minLosses && r.SinceOffer < problem.Window, problem.Info),
			"The topic %s has discarded its last %s, which no subscription matched", j.d.Name, messages(r.Unmatched))
	}
}

// unsubscribes adds a finding for a durable subscription that misses messages because its client
// keeps deleting it.
func (j *judgement) unsubscribes() {
	if u := j.n.past.recentUnsubscribes(j.k); u != nil && u.count >= minAttempts && u.missed > 0 {
		code := ""
		if j.k.since(u.last) < patience {
			code = "unmatched"
		}
		j.add(problem.Unmatched, code, onlyIf(u.missed >= minLosses, problem.Info),
			"The durable %s was deleted %d times by unsubscribing, and has missed %s of the %s in between",
			problem.SubscriptionLabel("", u.key.name, u.key.client, false), u.count, messages(u.missed), j.label())
		j.advise("closing a durable subscriber's link unsubscribes it: detach without closing, or close only the connection")
	}
}

// selector adds a finding for a subscription whose selector has never matched a message. The
// severity is low, because the subscription may be waiting for a rare event.
func (j *judgement) selector() {
	s := j.n.subscription
	published := s.topic.published - s.publishedBefore
	if s.selector == nil || j.n.past != nil || published == 0 {
		return
	}
	j.add(problem.Unmatched, "unmatched", onlyIf(published >= minLosses && j.k.since(s.createdAt) >= patience, problem.Info),
		"The selector %.200q of the %s has matched none of %s", s.selectorText, j.label(), messages(published))
}
