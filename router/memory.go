package router

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"qdrouter/amqp"
	"qdrouter/router/internal/budget"
	"qdrouter/router/internal/incident"
)

// partialLimit returns how many bytes of partial messages a connection may hold if p is one of
// them. A request to the router may have its full size, up to half of the budget.
func (r *Router) partialLimit(p *partialDelivery) int64 {
	if p.sizeLimit == maxRequestSize {
		return max(r.budget.IncompleteLimit(), min(maxRequestSize, r.budget.Limit.Load()/2))
	}
	return r.budget.IncompleteLimit()
}

// defaultMessageMemory is how many bytes of messages the router may retain if messageMemory is not
// configured.
const defaultMessageMemory = 512 << 20

// minLinkMemory is the memory that clients' links may use even if messageMemory is smaller.
const minLinkMemory = 64 << 20

// SetMessageMemory sets how many bytes of messages the router may retain (0 = 512 MiB), and reports
// whether the limit changed. Clients' links may use the same amount again.
func (r *Router) SetMessageMemory(bytes int64) bool {
	if bytes <= 0 {
		bytes = defaultMessageMemory
	}
	r.linkBudget.Limit.Store(max(bytes, minLinkMemory))
	return r.budget.Limit.Swap(bytes) != bytes
}

// SetUserQuota tells the router the maxMemoryPerUser of one of its brokers, or 0 if that is not
// set. The lowest of these also limits the messages that a user's closed senders leave in the
// router.
func (r *Router) SetUserQuota(broker string, bytes int64) {
	m := &r.memory
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.userQuotas == nil {
		m.userQuotas = map[string]int64{}
	}
	m.userQuotas[broker] = cmp.Or(bytes, math.MaxInt64)
	r.budget.SetUserQuota(slices.Min(slices.Collect(maps.Values(m.userQuotas))))
}

var rejectNoMemory = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondResourceLimitExceeded, Description: noMemory}))

const noMemory = budget.Exhausted

// memoryRefusal returns the outcome of a message for which there is no memory. A client's message
// is rejected with the reason. A broker's message is released, because the broker may hold the only
// copy and would dead-letter a rejected message. Another router's message is released too, because
// it may have come from a broker. A commit is never released, because Proton treats that as
// success.
func memoryRefusal(in *inLink) amqp.Raw {
	if in.isFromBroker() && (!in.isRouted() || !in.pair.toCoordinator) {
		return amqp.StateReleased
	}
	return rejectNoMemory
}

// isFromBroker reports whether the link's messages may come from a broker.
func (in *inLink) isFromBroker() bool {
	return in.fromRouter || in.hasOwner() || in.conn.opts.Role == RoleRouteContainer
}

// memoryRefusal returns the outcome of one copy for which there is no memory. A copy of a multicast
// gets the weakest outcome, because other consumers may receive theirs (RT F36).
func (o *outTransfer) memoryRefusal() amqp.Raw {
	if dc := o.copy; dc != nil && dc.isUnicast() && dc.d.in != nil {
		return memoryRefusal(dc.d.in)
	}
	return amqp.StateReleased
}

// sender returns the link on which the message has arrived, or nil if that is unknown.
func (o *outTransfer) sender() *inLink {
	switch {
	case o.stream != nil:
		return o.stream.from
	case o.copy != nil:
		return o.copy.d.in
	}
	return o.creditTo.in
}

// isMulticast reports whether o is one of the copies for all consumers of an address.
func (o *outTransfer) isMulticast() bool {
	return (o.stream != nil && o.stream.multicast) || (o.address != nil && !o.address.hasOneConsumerPerMessage())
}

// needsMemory reports whether o must find space in messageMemory before it waits on its link. It need
// not if credit bounds that link's queue, or if its outbox has paid for it. Control messages are always
// queued: they are few, and routing depends on them.
func (o *outTransfer) needsMemory() bool {
	if o.out.passesCredit() { // the receiver's credit bounds the number of messages, but not their size
		return o.stream != nil && o.stream.from.sess.streams.backlog.Load() > outputHighWater
	}
	qe := o.out.queueEnd
	isBounded := o.stream == nil && qe != nil && (qe.consumer || qe.relay || qe.control != nil) // by offerCredit
	return !isBounded && o.out.linkType != linkControl && !o.fromOutbox
}

// canQueue reports whether there is memory to queue a whole message for the peer, and counts a
// refusal if not. While memory is tight, it also records the link's backlog in the sender's
// lastQueuedOn.
func (lc *lockedConn) canQueue(o *outTransfer, b *batch) bool {
	if !lc.r.budget.Tight() || !o.needsMemory() {
		return true
	}
	in := o.sender()
	account := lc.backlogOf(o.out)
	if in != nil {
		in.lastQueuedOn.Store(account)
	}
	drains := in != nil && !o.isMulticast() && !lc.hasStopped(o.out, b.now)
	if !account.Admits(o.size(), drains) && !(drains && o.isCleared && account.FitsPart(0, o.size())) {
		lc.r.countMemoryRefusal()
		return false
	}
	if drains {
		lc.noteBacklog(o.out)
	}
	return true
}

// memoryPressure is the state of the timer goroutine's work while memory is scarce.
type memoryPressure struct {
	due      atomic.Bool             // the timer goroutine has work to do
	refused  atomic.Uint64           // messages refused for lack of memory
	fullLink atomic.Pointer[outLink] // the latest link whose backlog was freeing needed memory, or nil; see awaitBuffer

	mu         sync.Mutex       // guards the next three fields; taken after a connection's mutex
	paused     []memoryWait     // the readers that wait for memory, in order
	starved    []*inLink        // incoming links whose credit is withheld until memory is free
	userQuotas map[string]int64 // the maxMemoryPerUser of each broker

	// Owned by the timer goroutine.
	nextGrant, nextCheck int64
	seen                 uint64 // value of refused at the last check
	// lastLogged is the time of the last log line.
	lastLogged int64
	unlogged   uint64 // messages refused since the last log line
}

const (
	grantInterval       = int64(50 * time.Millisecond)
	memoryCheckInterval = int64(time.Second)
	checksBeforeReclaim = 5 // checks without progress before a connection's memory is reclaimed
	refusalLogInterval  = int64(time.Minute)
)

// requestMemoryCheck wakes the timer goroutine to handle memory pressure.
func (r *Router) requestMemoryCheck() {
	if !r.memory.due.Swap(true) {
		r.timers.wakeLoop()
	}
}

// countMemoryRefusal records that a message was refused for lack of memory, and requests a memory
// check.
func (r *Router) countMemoryRefusal() {
	r.memory.refused.Add(1)
	r.requestMemoryCheck()
}

// handleMemoryPressure wakes paused readers, grants withheld credit and reclaims memory. It runs on
// the timer goroutine, and returns the time of its next call, or 0 if it waits for
// requestMemoryCheck. Times are nanoseconds on the router's clock.
func (r *Router) handleMemoryPressure(now int64) (next int64) {
	m := &r.memory
	if !m.due.Load() {
		return 0
	}
	m.due.Store(false)
	if now >= m.nextGrant {
		r.wakeReaders(now)
		r.grantMemoryWaiters()
		m.nextGrant = now + grantInterval
	}
	if now >= m.nextCheck {
		r.checkMemoryHolders(now)
		if r.budget.FlightsTight() {
			r.reviewFlights()
		}
		m.nextCheck = now + memoryCheckInterval
		if r.opts.TestHooks {
			m.nextCheck = now + memoryCheckInterval/20
		}
	}
	m.mu.Lock()
	poor := len(m.starved)+len(m.paused) > 0
	m.mu.Unlock()
	switch {
	case poor:
		next = m.nextGrant
	case m.refused.Load() != m.seen || r.budget.Full() || r.budget.FlightsTight():
		next = m.nextCheck
	default:
		return 0
	}
	m.due.Store(true)
	return next
}

// checkMemoryHolders reports refused messages, and reclaims memory from connections that hold too
// much and make no progress.
func (r *Router) checkMemoryHolders(now int64) {
	m := &r.memory
	refused := m.refused.Load()
	n := refused - m.seen
	m.seen = refused
	full := r.budget.Full()
	if n == 0 && !full {
		return
	}
	var most *Conn
	var kept int64
	conns := r.allConns()
	much := r.budget.ReclaimThreshold(len(conns))
	for _, c := range conns {
		k := c.account.Used.Load()
		if k > kept {
			most, kept = c, k
		}
		if !full || k <= much || k < c.chargedAtLastCheck {
			c.checksWithoutProgress = 0
		} else {
			c.checksWithoutProgress++
		}
		if c.checksWithoutProgress > checksBeforeReclaim {
			c.checksWithoutProgress = 0
			r.reclaimMemory(c, now)
		}
		c.chargedAtLastCheck = k
	}
	if n > 0 {
		r.reportMemoryRefusals(n, most, kept, now)
	}
}

// reportMemoryRefusals records n refusals as a failure, and logs at most one line per
// refusalLogInterval. most is the connection that holds the most memory, kept bytes, or nil.
func (r *Router) reportMemoryRefusals(n uint64, most *Conn, kept, now int64) {
	m := &r.memory
	m.unlogged += n
	f := Failure{What: incident.MessagesRefused, Count: n, Reason: string(amqp.ErrCondResourceLimitExceeded) + ": " + noMemory}
	whose := ""
	if most != nil {
		f.Where, f.ConnectionID, f.Host, f.Container, f.User = most.configuredHostPort(), most.opts.ID, most.opts.Host, most.ContainerID(), most.opts.User
		whose = fmt.Sprintf("; the largest user is [C%d] from %s, container %s, with %d MiB", f.ConnectionID, f.Host, f.Container, kept>>20)
	}
	r.NoteFailure(f)
	if m.lastLogged != 0 && now-m.lastLogged < refusalLogInterval {
		return
	}
	r.logf("ROUTER_CORE", Warning, "%d messages refused: %s, %d MiB%s", m.unlogged, noMemory, r.budget.Limit.Load()>>20, whose)
	m.lastLogged = now
	m.unlogged = 0
}

// reclaimMemory releases a connection's unsent messages to their publishers and drops the
// presettled messages. It spares routed links, control links, links that are sending and links
// whose [backlog] is small. If the connection then still holds more than its share, its stopped
// streams to another router are ended. If that is not enough, for example because of partial messages,
// the connection is closed, unless its peer is an embedded broker. The partial messages of an
// unrestricted router do not count for that.
func (r *Router) reclaimMemory(c *Conn, now int64) {
	b := r.newBatch()
	kept, n := c.account.Used.Load(), 0
	lc := c.lock()
	spared := lc.outboxes.DropCopies()
	much := r.budget.ReclaimThreshold(len(lc.backlogs))
	var large []*outLink // chosen first, because reclaiming one link shrinks a backlog that others share
	lc.eng.Sessions(func(s *amqp.Session) {
		s.Links(func(l *amqp.Link) {
			switch out, ok := l.Owner.(*outLink); {
			case !ok || out.isRouted() || out.linkType == linkControl:
			case !lc.hasStopped(out, now), out.backlog != nil && out.backlog.Used.Load() <= much:
				spared += int64(out.queuedBytes)
			default:
				large = append(large, out)
			}
		})
	})
	for _, out := range large {
		dropped := 0
		n += lc.removeQueuedIf(out, b, func(it *queuedDelivery) bool {
			// Spare a message from an outbox, whose sender may be unable to resend it.
			// brokerLink.takes bounds such messages.
			if it.tag != nil && out.onLoss == returnOnLoss {
				spared += int64(it.size())
				return false
			}
			if !it.started && out.isUnrecoverable(it) {
				dropped++
			}
			return !it.started
		})
		lc.noteDropped(out, dropped, noMemory)
		lc.refreshQueueEnd(&out.link, b)
	}
	for _, out := range large {
		if out.linkType == linkStream && out.queue.n > 0 && c.account.Used.Load()-spared > r.budget.Share() {
			n += out.queue.n
			lc.closeStreamLink(out, b)
		}
	}
	lc.unlock()
	b.finish()
	if n > 0 {
		r.logf("ROUTER_CORE", Warning, "[C%d] Returned %d unsent messages (%d MiB) to their senders: %s", c.opts.ID, n, kept>>20, noMemory)
	}
	if c.interleavesClients() { // on a slow link, these messages arrive for longer than the checks wait
		spared += c.inPartials.Load()
	}
	kept = c.account.Used.Load() - spared
	if kept > r.budget.Share() && c.opts.Broker == "" {
		r.timers.set(c, c.closeTimedOut(fmt.Sprintf("this connection holds %d MiB of unsent or incomplete messages, and %s", kept>>20, noMemory), now))
	}
}

// chargeLinks charges the connection for its sessions and links. When the budget for links is
// exhausted, it returns an error that closes a client above its share. Refusing the link would not
// help, because it stays in memory until the client detaches it. A restricted edge router has many
// clients, so it is closed only if it holds most of the budget, and leaves none for the others.
func (lc *lockedConn) chargeLinks() *amqp.Error {
	more := lc.eng.Kept + int(lc.succession.heldBytes.Load()) - int(lc.linkAccount.Used.Load())
	lc.linkAccount.Charge(more)
	switch all := lc.linkAccount.Budget; {
	case more <= 0 || lc.linkAccount.Fits(0):
	case lc.opts.Role == RoleNormal:
		return errLinkMemory
	case lc.sponsor() != "" && all.Used.Load() > all.Limit.Load() && lc.linkAccount.Used.Load() > all.Limit.Load()/2:
		return errEdgeLinkMemory
	}
	return nil
}

var errEdgeLinkMemory = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: "the router's memory limit for links is reached, and this restricted edge router holds more than half of it"}

var errLinkMemory = &amqp.Error{Condition: amqp.ErrCondResourceLimitExceeded,
	Description: "the router's memory limit for links is reached, and this client has too many links"}

// Charge adds bytes to the memory account of the requester's connection, for decoding or answering
// the request. It charges nothing and returns false if messageMemory has no space for them. A
// negative number refunds an earlier charge. A request without a connection is not charged, and
// always succeeds.
func (q *Request) Charge(bytes int64) bool {
	if q.conn == nil {
		return true
	}
	if bytes > 0 && !q.conn.account.Fits(int(bytes)) {
		return false
	}
	q.conn.account.Charge(int(bytes))
	return true
}
