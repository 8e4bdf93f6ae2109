package router

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"qdrouter/address"
	"qdrouter/internal/directory"
	"qdrouter/internal/problem"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/incident"
)

// The reason why messages are blocked is worked out on request, from state that links and addresses
// keep anyway. Diagnosis therefore costs forwarding nothing.

// Codes of [Blocked].
const (
	codeNoConsumer    = "no-consumer" // the address has no consumer at any router
	codePathLost      = "path-lost"   // the consumer is at a router that is unreachable
	codeNoCredit      = "no-credit"   // the receiver gives no credit
	codeDraining      = "draining"    // the receiver has drained its link and given no credit since
	codeNotReading    = "not-reading" // the receiver has given credit but does not read its connection, or keeps its session window closed
	codeUnsettled     = "unsettled"   // the receiver does not settle its messages
	codeMemory        = "memory"      // buffered messages have nearly used up messageMemory
	BlockedRefused    = "refused"     // a link to the address was refused recently
	BlockedBrokerDown = "broker-down" // the address's broker is not connected; reported through Options.Outages

	blockedRateLimit     = "rate-limit"     // the sender's user is at a rate limit of its group
	blockedSaturated     = "saturated"      // a connection between routers is the limit
	blockedMerging       = "merging"        // publishers wait while a topic's subscriptions are copied to one broker
	blockedMergeFailed   = "merge-failed"   // a broker has refused a subscription that was being copied to it
	blockedSecondaryDown = "secondary-down" // a topic takes publishes, but one of its brokers is offline
)

// Blocked explains why messages wait on a link or at an address, and names the peer that is
// responsible.
type Blocked struct {
	Code       string
	Text       string // a sentence, without a full stop, that names the responsible peer
	Connection uint64 // the responsible peer's connection; 0 = no single peer, or it is at another router
	Router     string // the id of the router that the peer is connected to; "" = no single peer
	// User is the peer that Text names, in the form of queuelink.User; "" = none. Only the peer's own
	// tenant and the operators may read such a text.
	User string
	// Slow says that the link does not count as stuck, because it has recently made progress or begun to wait; see link_progress.go.
	Slow bool
}

// Anonymous returns b without the identity of the peer, for a tenant to whom that is foreign.
func (b *Blocked) Anonymous() *Blocked {
	text := "A consumer, broker or router outside your address space is not taking or settling the messages"
	if b.Code == BlockedRefused {
		text = "A client outside your address space was refused"
	}
	return &Blocked{Code: b.Code, Text: text, Router: b.Router, Slow: b.Slow}
}

// minBlockedTime is how long a link must be without credit to count as blocked rather than busy.
const minBlockedTime = time.Second

// refusalWindow is how long a refused link is reported. Clients retry more often than that.
const refusalWindow = time.Minute

// A diagnosis explains the rows of one management request, and caches its results for each address.
// Any goroutine may use it, through the Blocked methods of those rows, with no connection locked.
type diagnosis struct {
	r   *Router
	now int64

	mu        sync.Mutex // guards the fields below; taken by the two Blocked methods
	senders   map[*addressEntry]*inLink
	byAddress map[*addressEntry]*Blocked // caches why each address's local consumers block messages
	names     map[string]nameStatus      // caches what the queue directory says about each name
	limits    map[string]*Conn           // caches the saturated router connection that slows each address

	streamsAwaitRateLimit func() bool // caches Router.findLimitedStream

	refusals    map[addressEnd]*Blocked
	inUse       map[addressEnd]bool // the address ends to which a client of this router is attached
	outages     map[string]*Blocked
	haveOutages bool // Options.Outages has been called
}

// An addressEnd stands for the senders or the receivers of an address, in any phase.
type addressEnd struct {
	address string
	sender  bool
}

func (r *Router) newDiagnosis(now int64) *diagnosis {
	return &diagnosis{r: r, now: now, byAddress: map[*addressEntry]*Blocked{}, names: map[string]nameStatus{},
		streamsAwaitRateLimit: sync.OnceValue(r.findLimitedStream)}
}

// since returns the age of a time on the router's clock.
func (q *diagnosis) since(at int64) time.Duration { return time.Duration(q.now - at) }

// Blocked returns why messages wait on the link, or nil if none do.
func (i *LinkInfo) Blocked() *Blocked {
	q := i.diagnosis
	if q == nil {
		return i.slowed
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	var b *Blocked
	if i.link.in != nil {
		b = q.diagnoseSender(i.link.in)
	} else {
		b, _ = q.diagnoseReceiver(i.link.out)
	}
	if b == nil {
		return nil
	}
	return q.blameNetwork(i.OwningAddr, b)
}

// Blocked returns why messages for the address wait at this router, or nil if none do.
func (i *AddressInfo) Blocked() *Blocked {
	q, a := i.diagnosis, i.entry
	if q == nil || a.key.Class() != address.Mobile || a.endpoint != nil {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.blameNetwork(i.Key, q.diagnoseAddress(a))
}

func (q *diagnosis) diagnoseAddress(a *addressEntry) *Blocked {
	if b := q.diagnoseConsumers(a); b != nil {
		return b
	}
	if in := q.longestBlockedSender(a); in != nil {
		if b := q.diagnoseSender(in); b != nil && b.Code != blockedRateLimit { // a rate limit concerns a user, not the address
			return b
		}
	}
	return cmp.Or(q.brokerOutage(a), q.describe(a).blocked, q.recentRefusal(a))
}

// brokerOutage returns the outage of the address's broker, or nil.
func (q *diagnosis) brokerOutage(a *addressEntry) *Blocked {
	if ask := q.r.opts.Outages; ask != nil && !q.haveOutages {
		q.outages = ask()
		q.haveOutages = true
	}
	return q.outages[string(a.key)]
}

// longestBlockedSender returns the sender to a that has been without credit for longest, or nil if
// a has no sender.
func (q *diagnosis) longestBlockedSender(a *addressEntry) *inLink {
	if q.senders != nil {
		return q.senders[a]
	}
	q.senders = map[*addressEntry]*inLink{}
	since := map[*addressEntry]int64{}
	links, _ := q.r.links.all()
	for _, l := range links {
		if l.in == nil || l.isInterRouter() {
			continue
		}
		l.conn.lock()
		zeroAt, up := l.noCreditSince, l.up
		l.conn.unlock()
		if zeroAt == 0 {
			zeroAt = q.now
		}
		to := l.in.addr.Load()
		if last, ok := since[to]; up && to != nil && (!ok || zeroAt < last) {
			q.senders[to], since[to] = l.in, zeroAt
		}
	}
	return q.senders[a]
}

// diagnoseSender returns why the peer of an in-link cannot send, or why its messages are not
// settled, or nil.
func (q *diagnosis) diagnoseSender(in *inLink) *Blocked {
	b := q.senderObstacle(in)
	if b == nil || b.Connection != 0 { // a reason that names a consumer has that consumer's progress
		return b
	}
	return in.withProgress(b)
}

// withProgress returns a copy of the reason b whose Slow reflects the sender's progress. It returns b
// itself if that is not about a wait for credit or settlement.
func (in *inLink) withProgress(b *Blocked) *Blocked {
	if b.Code != codeNoCredit && b.Code != codeUnsettled {
		return b
	}
	defer in.conn.lock().unlock()
	judged, waitingSince := *b, in.noCreditSince
	if in.first != nil {
		waitingSince = int64(in.first.arrivedAt) * 1e9
	}
	judged.Slow = in.counts.progress.isSlow(waitingSince, in.conn.r.now())
	return &judged
}

// senderObstacle is diagnoseSender without the sender's progress.
func (q *diagnosis) senderObstacle(in *inLink) *Blocked {
	if in.isInterRouter() || in.linkType != linkEndpoint {
		return nil // a link from another router always has credit
	}
	lc := in.conn.lock()
	up, credit, zeroAt, poor, unsettled, stuck := in.up, in.amqp.CreditOut(), in.noCreditSince, in.credit.WaitsForMemory(), in.counts.Unsettled, in.oldCount > 0
	usesQueue, unavailable := in.usesQueue(), in.usesQueue() && len(in.queueEnd.links) == 0
	toExternal := usesQueue && in.queueEnd.external
	var host string     // the router of the queue
	var onward *outLink // the link whose credit the sender gets
	if usesQueue && !unavailable {
		host, _ = in.queueEnd.links[0].queueHost.Names()
		onward = in.queueEnd.links[0].out
	} else if in.isRouted() {
		onward = in.pair.out
	}
	limit := lc.interceptors.limiter.LinkSlowedBy(in.amqp)
	lc.unlock()
	if up && credit > 0 && !stuck && limit != "" {
		return q.r.blockedByRate(&in.conn.opts, limit)
	}
	a := in.addr.Load()
	if !up || (a != nil && a.endpoint != nil) || (usesQueue && (a == nil || in.hasOwner())) { // a broker link is diagnosed through its client's link
		return nil
	}
	awaitsCredit := credit == 0 && zeroAt != 0 && q.since(zeroAt) >= minBlockedTime
	switch {
	case poor && awaitsCredit && in.toQueues && in.standing() != budget.WithinQuota:
		return &Blocked{Code: codeMemory, Text: "Closed senders of this user have left more messages for full queues than its quota allows (maxMemoryPerUser)"}
	case unavailable:
		return q.queueUnavailable(a)
	case onward != nil && (awaitsCredit || stuck) && onward.awaitsRateLimit():
		return onward.blockedByUplinkRate()
	case toExternal && awaitsCredit && !stuck:
		return &Blocked{Code: codeNoCredit, Router: host, Text: fmt.Sprintf(
			"The external broker of %s has given its sender no credit for %s", a.key.Text(), problem.LongAge(q.since(zeroAt)))}
	case usesQueue && !toExternal && awaitsCredit:
		return &Blocked{Code: codeNoCredit, Router: host, Text: fmt.Sprintf(
			"The %s %s has given its sender no credit for %s: it is above its flow control threshold, or its disk is full", q.noun(a), a.key.Text(), problem.LongAge(q.since(zeroAt)))}
	case usesQueue && stuck:
		return &Blocked{Code: codeUnsettled, Router: host, Text: fmt.Sprintf(
			"%s sent to the %s %s and not accepted yet", countMessages(unsettled, "was", "were"), q.noun(a), a.key.Text())}
	case usesQueue:
		return nil
	}
	if !in.isRouted() && a != nil && a.exchange == nil && !a.deliverable() {
		if in.waypoint { // the queue's consumers have links of their own
			return nil
		}
		return cmp.Or(q.brokerOutage(a), blockedNoConsumer(a))
	}
	if !awaitsCredit && !stuck {
		return nil
	}
	switch {
	case in.isRouted():
		if b, _ := q.diagnoseReceiver(in.pair.out); b != nil || credit > 0 {
			return b
		}
		return in.withProgress(blockedByPeer(in.pair.out, codeNoCredit, "%s has given the sender no credit for %s", problem.LongAge(q.since(zeroAt))))
	case poor:
		return &Blocked{Code: codeMemory, Text: "Undelivered messages have nearly used up the router's memory for messages (messageMemory)"}
	case a == nil:
		if b := q.pausedByOutage(in); b != nil && awaitsCredit {
			return b
		}
		return &Blocked{Code: codeUnsettled, Text: fmt.Sprintf("%s sent on an anonymous link and not settled", countMessages(unsettled, "was", "were"))}
	}
	if b := q.diagnoseConsumers(a); b != nil {
		return b
	}
	if stuck {
		return cmp.Or(blockedRemotely(a, unsettled), q.diagnoseStreams(a, unsettled))
	}
	return blockedRemotely(a, unsettled)
}

// pausedByOutage explains an anonymous sender whose credit is held by presettled messages for an
// unavailable queue, or returns nil (QUEUE 12.5).
func (q *diagnosis) pausedByOutage(in *inLink) *Blocked {
	var name string
	most := 0
	q.r.callCore(func(*core) {
		defer in.conn.lock().unlock()
		for _, qb := range in.conn.anonymous.byLink[&in.link] {
			if qb.kept != nil && qb.kept.Owned() > most && !slices.ContainsFunc(qb.links, func(bl *brokerLink) bool { return bl.up }) {
				name, most = qb.name, qb.kept.Owned()
			}
		}
	})
	if most == 0 {
		return nil
	}
	return &Blocked{Code: BlockedBrokerDown, Connection: in.conn.opts.ID, Router: q.r.opts.ID, User: in.conn.quotaUser(), Text: fmt.Sprintf(
		"The anonymous sender of %v is paused for all its addresses: %d presettled messages wait for the broker of %s, which is unavailable",
		in.conn.problemPeer(), most, name)}
}

// queueUnavailable returns the diagnosis for a client whose queue or topic is unavailable, so that
// the router has no link to any of its brokers.
func (q *diagnosis) queueUnavailable(a *addressEntry) *Blocked {
	if name := a.key.Text(); q.describe(a).noun == "" && q.r.core.catalog.IsExternal(name) {
		return cmp.Or(q.brokerOutage(a), &Blocked{Code: codePathLost, Text: "No router with a working autolink for " + name + " can be reached"})
	}
	return cmp.Or(q.brokerOutage(a), q.describe(a).blocked, &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf(
		"The %[1]s %[2]s is unavailable: its broker is stopped or unreachable, or the %[1]s is draining or a replica", q.noun(a), a.key.Text())})
}

// noun returns "topic" or "queue" for an address that an embedded broker serves.
func (q *diagnosis) noun(a *addressEntry) string { return cmp.Or(q.describe(a).noun, "queue") }

// describe returns whether an address is a queue or a topic, and why its clients wait, according to
// the network's record of brokers. The result is cached.
func (q *diagnosis) describe(a *addressEntry) nameStatus {
	name := a.key.Text()
	status, ok := q.names[name]
	if d := q.r.core.catalog; !ok && d.InUse() && d.MayServe(name) {
		q.r.callCore(func(co *core) { status = co.statusOf(name) })
		q.names[name] = status
	}
	return status
}

// blockedNoConsumer explains an address that has no consumer, or none that is reachable.
func blockedNoConsumer(a *addressEntry) *Blocked {
	if away := a.fwd.Load().unreachable; len(away) > 0 {
		return &Blocked{
			Code: codePathLost, Router: away[0].id,
			Text: fmt.Sprintf("The consumer of %s is at router %s, which is unreachable", a.key.Text(), away[0].id),
		}
	}
	return &Blocked{Code: codeNoConsumer, Text: "No receiver is attached to " + a.key.Text()}
}

// blockedRemotely explains unsettled messages that were forwarded to other routers, which know the
// details. It returns nil if none is unsettled or a has no remote consumer.
func blockedRemotely(a *addressEntry, unsettled uint64) *Blocked {
	f := a.fwd.Load()
	if unsettled == 0 || len(f.remotes) == 0 {
		return nil
	}
	ids := make([]string, len(f.remotes))
	for i, n := range f.remotes {
		ids[i] = n.id
	}
	return blockedTowards(ids, unsettled)
}

// diagnoseStreams explains the stuck messages of an edge router's sender that none of the links of
// its address a holds, or returns nil. Streamed messages cross the uplink on links without an address.
func (q *diagnosis) diagnoseStreams(a *addressEntry, unsettled uint64) *Blocked {
	if q.r.opts.Mode != Edge {
		return nil
	}
	for _, out := range a.fwd.Load().outs.appendTo(nil) {
		switch {
		case !out.conn.isUplink():
		case q.streamsAwaitRateLimit():
			return out.blockedByUplinkRate()
		default:
			return blockedTowards([]string{out.conn.ContainerID()}, unsettled)
		}
	}
	return nil
}

// findLimitedStream reports whether a streamed message of this router waits for a rate limit.
func (r *Router) findLimitedStream() bool {
	links, _ := r.links.all()
	return slices.ContainsFunc(links, func(l *link) bool {
		if l.out == nil || !l.out.isRateLimited() {
			return false
		}
		lc := l.conn.lock()
		defer lc.unlock()
		return l.out.queue.n > 0 && l.out.queue.at(0).stream != nil && lc.limitExplainsWait(l.out)
	})
}

// blockedTowards explains unsettled messages that are at or beyond one of the routers with those ids.
func blockedTowards(ids []string, unsettled uint64) *Blocked {
	return &Blocked{
		Code: codeUnsettled, Router: ids[0],
		Text: fmt.Sprintf("%s sent towards router %s and not settled yet", countMessages(unsettled, "was", "were"), strings.Join(ids, " or ")),
	}
}

// diagnoseConsumers returns the diagnosis of the local consumer of a that blocks the most messages,
// or nil.
func (q *diagnosis) diagnoseConsumers(a *addressEntry) *Blocked {
	worst, ok := q.byAddress[a]
	if ok {
		return worst
	}
	f := a.fwd.Load()
	var most uint64
	for _, out := range f.outs.appendTo(q.privateConsumers(a)) {
		if out.load.Load() > 0 {
			if b, n := q.diagnoseReceiver(out); b != nil && n > most {
				worst, most = b, n
			}
		}
	}
	if worst == nil && f.fallback != nil && f.paths() == 0 {
		worst = q.diagnoseConsumers(f.fallback.addr)
	}
	q.byAddress[a] = worst
	return worst
}

// privateConsumers returns this router's consumers of the address a that have their own links to an
// external broker. No broker reports on them.
func (q *diagnosis) privateConsumers(a *addressEntry) (all []*outLink) {
	if a.queueConsumers.Load() > 0 && q.r.core.catalog.IsExternal(a.key.Text()) {
		q.r.callCore(func(co *core) {
			for qb := range co.queueBindings.byName[a.key.Text()] {
				if qb.External && qb.Kind == bindstate.Receiver && qb.usesBrokerLinks() {
					all = append(all, qb.client.out)
				}
			}
		})
	}
	return all
}

// diagnoseReceiver returns why messages wait on an out-link, and how many do. It returns nil if the
// link is not blocked, or only briefly (see minBlockedTime). For a consumer whose queue is
// unavailable, it returns that reason and 0.
func (q *diagnosis) diagnoseReceiver(out *outLink) (*Blocked, uint64) {
	if out.linkType == linkControl {
		return nil, 0
	}
	lc := out.conn.lock()
	queued, unsettled, credit, draining, zeroAt := out.counts.Undelivered, out.counts.Unsettled, out.amqp.Credit(), out.drainAnswered, out.noCreditSince
	var queuedAt, sentAt uint32 // seconds
	if out.queue.n > 0 {
		head := out.queue.at(0)
		queuedAt = head.arrivedAt
		if head.stream != nil && head.stream.awaitsChunks() { // the receiver waits for the rest of a message
			queued = 0
			if out.first == head.copy {
				unsettled = 0
			}
		}
	}
	oldestAt := queuedAt
	if out.first != nil {
		sentAt = out.sess.out.Get(out.first.id).d.arrivedAt
		oldestAt = sentAt
	}
	isSlow := out.counts.progress.isSlow(int64(oldestAt)*1e9, lc.r.now())
	windowClosed := queued > 0 && out.sess.s.OutWindow() == 0
	isRateLimited := queued > 0 && lc.limitExplainsWait(out)
	a, qe := out.addr, out.queueEnd
	unavailable := qe != nil && a != nil && len(qe.links) == 0 && !qe.attaching
	lc.unlock()
	if unavailable {
		return q.queueUnavailable(a), 0
	}
	if qe != nil && a == nil { // a broker link is diagnosed through its client's link
		return nil, 0
	}

	since := func(second uint32) time.Duration { return q.since(int64(second) * 1e9) }
	full := (queued > 0 && credit == 0) || int64(unsettled) >= int64(out.capacity)
	old := time.Duration(out.conn.r.stuckAfter()) * time.Second
	isLate := unsettled > 0 && (since(sentAt) >= old || (full && since(sentAt) >= minBlockedTime))
	var b *Blocked
	waiting := queued
	switch {
	case !isLate && (queued == 0 || since(queuedAt) < minBlockedTime):
		return nil, 0
	case isRateLimited: // the messages have aged in the link's queue, whatever its credit is now
		return out.blockedByUplinkRate(), queued + unsettled
	case isLate:
		text := "%s has not settled %s, the oldest for %s"
		if queued > 0 {
			text += "; " + countMessages(queued, "waits", "wait") + " behind them"
		}
		b = blockedByPeer(out, codeUnsettled, text, countMessages(unsettled, "", ""), problem.LongAge(since(sentAt)))
		waiting += unsettled
	case credit > 0 && windowClosed:
		b = blockedByPeer(out, codeNotReading, "%s has given credit, but its session window (incoming-window) is closed; %s for it, the oldest for %s",
			countMessages(queued, "waits", "wait"), problem.LongAge(since(queuedAt)))
	case credit > 0:
		b = blockedByPeer(out, codeNotReading, "%s does not read its connection; %s for it, the oldest for %s",
			countMessages(queued, "waits", "wait"), problem.LongAge(since(queuedAt)))
	case draining:
		b = blockedByPeer(out, codeDraining, "%s drained its link and has given no credit since; %s for it, the oldest for %s",
			countMessages(queued, "waits", "wait"), problem.LongAge(since(queuedAt)))
	default:
		b = blockedByPeer(out, codeNoCredit, "%s has given no credit for %s; %s for it", problem.LongAge(q.since(zeroAt)), countMessages(queued, "waits", "wait"))
	}
	b.Slow = isSlow
	return b, waiting
}

// recentRefusal explains a link to the address that was refused within refusalWindow, or returns
// nil. A refusal counts only if the address has no other link in the same direction.
func (q *diagnosis) recentRefusal(a *addressEntry) *Blocked {
	if q.refusals == nil {
		q.refusals = map[addressEnd]*Blocked{}
		for _, f := range q.r.Failures().Recent {
			if f.What == LinkRefused && time.Since(f.Time) < refusalWindow {
				who := "receiver"
				if f.Direction == "in" {
					who = "sender"
				}
				q.refusals[addressEnd{f.Address, f.Direction == "in"}] = &Blocked{
					Code: BlockedRefused, Connection: f.ConnectionID, Router: q.r.opts.ID,
					// The client is foreign to the address's tenant, whose own clients omit its space.
					User: queuelink.User(f.User, "", incident.HostOnly(f.Host)),
					Text: fmt.Sprintf("The %s %s was refused: %s", who, describePeer(f.Container, f.Host), f.Reason),
				}
			}
		}
	}
	receivers, senders := addressEnd{a.key.Text(), false}, addressEnd{a.key.Text(), true}
	if b := q.refusals[receivers]; b != nil && !a.deliverable() && !q.hasClient(receivers) {
		return b
	}
	if b := q.refusals[senders]; b != nil && !q.hasClient(senders) {
		return b
	}
	return nil
}

// hasClient reports whether a client of this router has a link to that end of an address. It scans
// the links, because the address table has neither senders nor the receivers of embedded queues.
func (q *diagnosis) hasClient(end addressEnd) bool {
	if q.inUse == nil {
		q.inUse = map[addressEnd]bool{}
		links, _ := q.r.links.all()
		for _, l := range links {
			if l.conn.opts.Role != RoleNormal {
				continue
			}
			var a *addressEntry
			l.conn.lock()
			if l.up && l.in != nil {
				a = l.in.addr.Load()
			} else if l.up {
				a = l.out.addr
			}
			l.conn.unlock()
			if a != nil {
				q.inUse[addressEnd{a.key.Text(), l.in != nil}] = true
			}
		}
	}
	return q.inUse[end]
}

// blockedByPeer returns a diagnosis that names the peer of out. The first verb of the format text
// receives the peer's description.
func blockedByPeer(out *outLink, code, text string, args ...any) *Blocked {
	c := out.conn
	args = append([]any{c.peerNoun() + " " + describePeer(c.ContainerID(), c.opts.Host)}, args...)
	return &Blocked{Code: code, Text: fmt.Sprintf(text, args...), Connection: c.opts.ID, Router: c.r.opts.ID, User: c.quotaUser()}
}

// peerNoun returns the word for the peer of an outgoing link in a diagnosis.
func (c *Conn) peerNoun() string {
	switch {
	case c.opts.Role == RoleRouteContainer:
		return "Broker"
	case c.opts.Role.OfRouters():
		return "Router"
	}
	return "Consumer"
}

// describePeer names a peer by its container id, if it has one, and its network address.
func describePeer(container, host string) string {
	if container == "" {
		return "at " + host
	}
	if host == problem.EmbeddedHost {
		return container + " (embedded)"
	}
	return container + " at " + host
}

// countMessages returns "n messages" followed by the singular or plural form of a verb.
func countMessages(n uint64, one, many string) string {
	verb := many
	if n == 1 {
		verb = one
	}
	return strings.TrimSpace(problem.Messages(int64(n)) + " " + verb)
}

// The following functions explain to an operator why the clients of a queue or topic wait.

// describeTwoKinds explains a name that is a queue at one broker and a topic at another.
func describeTwoKinds(name string, first, second *directory.Holder) string {
	if first.Topic {
		first, second = second, first
	}
	return fmt.Sprintf("%q is a queue at %v and a topic at %v, so it takes no new links: delete one of the two", name, first.Host, second.Host)
}

const forgetAdvice = ". If that broker is gone permanently, run: "

// A nameStatus says, for a diagnosis, whether an address is a queue or a topic, and why its clients
// wait or are refused.
type nameStatus struct {
	noun    string   // "queue" or "topic"; "" = neither
	blocked *Blocked // why the address's clients wait or are refused; nil = no reason in the directory
}

func (co *core) statusOf(name string) (s nameStatus) {
	q := co.catalog.Lookup(name)
	if q == nil {
		if co.join.isHolding(name) {
			return nameStatus{"topic", &Blocked{Code: BlockedBrokerDown, Text: co.join.describeHold(name)}}
		}
		return s
	}
	s.noun = "queue"
	if q.IsTopic() {
		s.noun = "topic"
	}
	if co.join.withholdsTopic(q) {
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: co.join.describeWithheld(name)}
		return s
	}
	away, rivals := q.Offline(false), q.Rivals()
	if len(rivals) > 0 { // only these brokers keep the publishers waiting
		away = q.OfflineClaimant()
	}
	if q.Hidden != nil && len(q.Hidden.Online) == 0 {
		away = q.Hidden
	} else if q.Stray != nil && len(q.Stray.At.Online) == 0 {
		away = q.Stray.At
	}
	switch other := q.OtherKind(); {
	case len(q.Holders) == 0:
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf(
			"No broker has reported a queue or topic %s, and its address section has brokered: yes", name)}
	case other != nil:
		s.blocked = &Blocked{Code: BlockedRefused, Text: "The name " + describeTwoKinds(name, &q.Holders[0], other)}
	case queuelink.IsTemporary(name), away != nil && co.catalog.Lists().IsUnwatched(away):
	case away != nil && co.catalog.Lists().IsStarting(away):
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf(
			"Clients of the %s %s wait for up to %v: %v has just started, and has not reached a site whose replicas may have been promoted",
			s.noun, name, timing.ReplicaPatience, away.Host)}
	case away != nil && co.catalog.Lists().IsFollower(away):
		s.blocked = &Blocked{Code: BlockedBrokerDown, Text: fmt.Sprintf("The %s %s is unavailable: %v has it, but follows a cluster whose leader does not. "+
			"Give every member the same queues, topics and templates", s.noun, name, away.Host)}
	case away != nil:
		code, who := BlockedBrokerDown, "is unavailable: its broker is stopped or unreachable. Clients"
		if !q.IsTopic() && len(q.Hosts(false)) > 0 {
			who = "has a shard whose broker is stopped or unreachable. Its stored messages, and new messages of any groups that it has,"
		} else if len(q.Hosts(true)) > 0 {
			code, who = blockedSecondaryDown, "takes publishes, but one of its other brokers is stopped or unreachable. New durable subscriptions"
		}
		if away == q.Hidden {
			who = "may have subscriptions under the template of a broker that is stopped or unreachable. Publishers"
		} else if q.Stray != nil && away == q.Stray.At {
			who = fmt.Sprintf("may have subscriptions to the wildcard %s at a broker that is stopped or unreachable. Publishers", q.Stray.Wildcard)
		}
		router, _ := away.Host.Names()
		s.blocked = &Blocked{Code: code, Router: router, Text: fmt.Sprintf(
			"The %s %s %s wait for %v, which router %s has not reached for %s"+forgetAdvice+"%s", s.noun, name, who, away.Host, co.opts.ID,
			problem.LongAge(co.catalog.UnreachedFor(away)), ForgetCommand(away.Host))}
	case q.Hidden != nil:
		router, _ := q.Hidden.Host.Names()
		s.blocked = &Blocked{Code: blockedMerging, Router: router, Text: fmt.Sprintf(
			"Publishers of the topic %s wait until %v has said whether it has subscriptions under its template", name, q.Hidden.Host)}
	case len(rivals) > 0:
		s.blocked = co.describeMerge(name, q, rivals[0])
	case q.Stray != nil:
		s.blocked = co.describeMerge(name, &directory.Name{Key: directory.Key{Name: q.Stray.Wildcard}, Holders: q.Holders}, q.Stray.At)
	case len(q.Used(false)) == 0:
		router, _ := q.Holders[0].Host.Names()
		s.blocked = &Blocked{Code: BlockedBrokerDown, Router: router, Text: fmt.Sprintf(
			"The %[1]s %[2]s is unavailable: it is a replica or a former %[1]s at %[3]v, and live at no broker. To make it live there, "+
				"run qdreplicate --promote with --force at router %[4]s", s.noun, name, q.Holders[0].Host, router)}
	}
	return s
}

// describeMerge explains why the publishers of a topic wait for rival, another broker that must
// first copy its subscriptions to the broker that is to receive the topic's messages. Only the
// rival's router knows why the copying fails.
func (co *core) describeMerge(name string, q *directory.Name, rival *directory.Holder) *Blocked {
	if why := co.merges.Failure(q.Key); why != "" {
		return &Blocked{Code: blockedMergeFailed, Text: fmt.Sprintf("Publishers of the topic %s wait, because %s", name, why)}
	}
	router, _ := rival.Host.Names()
	return &Blocked{Code: blockedMerging, Router: router, Text: fmt.Sprintf(
		"Publishers of the topic %s wait until %v has copied its subscriptions to %v", name, rival.Host, q.Holders[0].Host)}
}
