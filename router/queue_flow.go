package router

import (
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/outbox"
)

// On a path to an embedded queue the router adds no credit of its own (QUEUE 3.3). The sender gets exactly what the
// receiver offers, and loses it when the receiver revokes it, unless it is a client. The two ends are on different
// connections, so the out-link publishes an absolute limit for each broker link, and the in-link derives its credit from the latest limits.
// Unlike an increment, a limit can be lowered, and can be given to a new broker link.

// A queueEnd is the state of a link on such a path: a client's link, or a broker link. Its connection's lock guards it.
type queueEnd struct {
	links     []*brokerLink // a broker link has itself here
	attaching bool          // more broker links are about to join
	next      int           // rotates among shards of equal load
	entry     *addressEntry // of a client's link

	consumer bool // the link delivers from a queue towards a client
	browses  bool // its consumer would not get a released message again
	relay    bool // the client is at another router
	external bool // the queue is an external broker's
	polling  shardPolling

	browser *browser // nil for any other link
	shards  shardState

	renew  bool // the next offer follows a new request from the receiver
	choked bool // too many bytes are queued in the link
	paused bool // the router is about to close the connection, or to give up the queue

	cause   clientrule.Cause // why the binding has ended the consumer, or is about to
	overdue *deliveryCopy    // its oldest one at a time-out, or nil

	reportedAt    int64  // see reportProgress
	heldAtRelease uint64 // 1 plus the id of the latest unsettled delivery, at the last release; see mayReturnBatch

	defaultOutcome amqp.Raw       // of a consumer's source
	control        *brokerCall    // set if the router sends its own messages on the link
	kept           *outbox.Buffer // of a client's sender

	rationed bool // an incoming link has less credit than is on offer, so no new offer may follow when it has used that
}

// A brokerFlow is the part of a brokerLink that readers use. Messages pass from in to out; one of the two is the client's link.
type brokerFlow struct {
	queueHost queuelink.Host
	queue     string
	cost      int32         // of the route to the host
	entry     *addressEntry // counts the deliveries; nil for a relayed control link
	in        *inLink
	out       *outLink

	private    bool // the host is external
	revocation revocation

	// Both ends count deliveries from zero. offer holds the count up to which out has credit, and the offerDrain flag.
	offer   atomic.Uint64
	paused  atomic.Bool // a consumer is offered no credit; see PauseQueues
	arrived uint32      // deliveries that have reached out; guarded by out's connection
	routed  uint32      // deliveries that in has routed here; guarded by in's connection

	// For chooseLink, guarded by in's connection.
	inBatch    int32 // deliveries that the current read or resend has routed here, which out.credit does not show yet
	hadAmple   bool  // out has had more than scarceCredit
	creditWait creditWait

	carriesClaims bool // its attach has announced claims, of this router or of one whose link it relays

	// Guarded by out's connection.
	mostOffered uint32 // the highest count in offer so far
	askedWindow uint32 // see askForWindow
	share       creditShare

	// The flow property qd.full, as the readers have last seen it.
	full       atomic.Bool // from the broker
	othersFull atomic.Bool // from the client's router, at a relay

	rejectedAt atomic.Int64 // when an external shard was last found to be full; only the invariants read it

	// At the client's router, guarded by the client's connection.
	feedsClient bool   // it leads to a consumer; set before any credit
	numbered    uint64 // the number of a sender's latest message
	consumerRecord

	outClosed   atomic.Bool // of a client's sender: out has ended, which the core may not know yet
	canResume   atomic.Bool // store has an id
	hasReported atomic.Bool // a flow has had the property
	hasSiblings atomic.Bool // the binding has or had other broker links, so the core needs each change of full
}

const (
	offerDrain = 1 << 32
	maxOffer   = 1 << 30
	// brokerWindow is the most credit that an embedded broker gives a sender, unless it is asked for more.
	brokerWindow = 250
	// scarceCredit marks a shard that is near its limit: one whose link has never had more.
	scarceCredit = brokerWindow / 4
)

// publishOffer sets the limit and the drain flag, and notifies the incoming link if they changed.
func (bl *brokerLink) publishOffer(limit uint32, drain bool, b *batch) {
	if amqp.Serial(bl.mostOffered).Before(amqp.Serial(limit)) {
		bl.mostOffered = limit
	}
	offer := uint64(limit)
	if drain {
		offer |= offerDrain
	}
	if bl.offer.Swap(offer) != offer {
		b.addLinkEvent(bl.in.conn, routedLinkEvent{kind: linkEventOffer, in: bl.in, via: bl})
	}
}

// availableCredit returns the offered credit that the incoming link has not used yet.
func (x *brokerFlow) availableCredit() uint32 {
	return uint32(max(int32(uint32(x.offer.Load())-x.routed), 0))
}

// refreshQueueEnd passes credit on after a link, or the set of its broker links, has changed.
func (lc *lockedConn) refreshQueueEnd(l *link, b *batch) {
	switch {
	case !l.usesQueue() || l.closed || !l.up:
	case l.in != nil:
		lc.updateCredit(l.in)
	default:
		l.queueEnd.renew = true
		lc.sendQueued(l.out, b)
	}
}

// offerCredit offers the credit that an outgoing link's queue does not need to the links that feed it. Each embedded shard gets all of it,
// so that a consumer never waits at an empty shard; returnUnsent gives the surplus back.
func (lc *lockedConn) offerCredit(out *outLink, b *batch) {
	qe := out.queueEnd
	if qe.consumer || qe.relay { // a client's own window is small enough, and some clients mishandle revoked credit
		choked := out.queuedBytes > routedHighWater || (qe.choked && out.queuedBytes > routedLowWater)
		qe.renew = qe.renew || (qe.choked && !choked)
		qe.choked = choked
	}
	waiting := int64(out.queue.len())
	if waiting > 0 && out.queue.at(0).started {
		waiting--
	}
	credit := int64(out.amqp.Credit())
	room := uint32(min(max(credit-waiting, 0), maxOffer))
	if qe.drainsForPause() && !qe.choked && !out.closed {
		bl := qe.links[0]
		bl.publishOffer(bl.arrived+min(room, bl.unusedOffer()), true, b)
		return
	}
	if qe.choked || (qe.paused && qe.consumer) || out.closed {
		room = 0
	}
	var backlog uint32 // a sender's messages that wait for the broker's credit; see limitByGroups
	if !qe.consumer && !qe.relay {
		backlog = uint32(max(waiting-credit, 0))
	}
	drain := out.amqp.Drain && qe.consumer && !out.drainsHere()
	if qe.dividesCredit() {
		out.divideCredit(room, drain, b)
		return
	}
	if out.takesShardTurns() {
		out.offerInShardTurn(room, drain, b)
		return
	}
	for _, bl := range qe.links {
		limit := bl.arrived + room - backlog
		if bl.paused.Load() {
			limit = bl.arrived
		} else if amqp.Serial(limit).Before(amqp.Serial(bl.mostOffered)) && qe.consumer && !out.closed && bl.in.leadsToDispatch() {
			limit = bl.mostOffered
		} else if was := uint32(bl.offer.Load()); drain && !qe.renew && amqp.Serial(was).Before(amqp.Serial(limit)) {
			limit = was // a shard that has drained its share gets no more
		}
		bl.publishOffer(limit, drain || out.pausesProducer(), b)
	}
	qe.renew = false
}

// exhausted reports whether every shard has used or drained the credit that it was offered.
func (qe *queueEnd) exhausted() bool {
	for _, bl := range qe.links {
		if bl.share.Yielding && qe.dividesCredit() && !bl.paused.Load() { // the next path has had no credit yet
			return false
		}
		if (bl.unusedOffer() > 0 && !(bl.share.Overdue && qe.dividesCredit())) || (qe.browser != nil && (qe.paused || bl.paused.Load())) {
			return false
		}
	}
	return !qe.attaching && !qe.choked && !qe.shards.turn.isChanging()
}

// updateCredit sets the credit of an incoming link to the credit on offer, reduced by a producer pause or the listener's
// linkCapacity. It also passes on the drain flag and records since when the link has had no credit. It skips a link that is closed
// or whose credit is withheld.
func (lc *lockedConn) updateCredit(in *inLink) {
	if in.closed || in.credit.IsWithheld() {
		return
	}
	var offered uint32
	for _, bl := range in.queueEnd.links {
		offered = min(offered+bl.availableCredit(), maxOffer)
	}
	credit := in.queueEnd.limitByGroups(in.applyProducerPause(offered))
	if in.queueEnd.kept != nil {
		credit = lc.promisedCredit(in, credit)
	}
	if !in.up {
		credit = 0
	}
	in.queueEnd.rationed = credit < offered
	in.amqp.SetLimit(in.usedCredit() + amqp.Serial(credit))
	if bl := in.brokerLink; bl != nil {
		if drain := bl.offer.Load()&offerDrain != 0 && in.up; drain != in.amqp.Draining {
			in.amqp.Draining = drain
			in.amqp.FlowDue()
		}
	}
	if credit > 0 {
		in.noCreditSince = 0
		in.blocked = false
	} else if in.noCreditSince == 0 {
		in.noCreditSince = lc.r.now()
	}
}

// usedCredit returns the link's delivery-count, without the messages that have not been routed yet.
func (in *inLink) usedCredit() amqp.Serial {
	return amqp.Serial(in.skipped.Load() + uint32(in.counts.Deliveries))
}

// isPaused reports whether a router on the path of a sender's link has paused its producer.
func (x *brokerFlow) isPaused() bool { return x.offer.Load()&offerDrain != 0 }

// senderDrained reports to the outgoing link that a broker has drained n credit, and updates the credit of in.
func (lc *lockedConn) senderDrained(in *inLink, n uint32, b *batch) {
	if bl := in.brokerLink; bl != nil {
		bl.routed += n
		b.drained = append(b.drained, routedLinkEvent{kind: linkEventOfferDrained, via: bl, n: n})
	}
	if len(b.messages) == 0 {
		b.flushDrained()
	}
	lc.updateCredit(in)
}

// flushDrained reports drained credit once the messages of the same read are routed. Ahead of them, it could complete the drain of a consumer
// whose offer another shard has lowered.
func (b *batch) flushDrained() {
	for _, e := range b.drained {
		b.addLinkEvent(e.via.out.conn, e)
	}
	clear(b.drained)
	b.drained = b.drained[:0]
}

// applyOfferEvent handles an event from the other end of a broker link: a new offer, or drained credit.
func (lc *lockedConn) applyOfferEvent(w *routedLinkEvent, b *batch) {
	if w.kind == linkEventOffer {
		w.via.binding.kept.NoteCredit()
		before := w.in.amqp.Limit()
		if w.in.usesQueue() {
			lc.updateCredit(w.in)
		}
		if w.via.private && w.in.amqp.Limit().Before(before) { // a later outcome would overtake the flow, and its message would come again
			lc.eng.Prepare()
			w.via.revocation.unconfirmed = w.in.external && w.in.amqp.CreditOut() == 0 && lc.product().RevokesLate
		} else if w.via.revocation.unconfirmed && w.in.amqp.CreditOut() > 0 {
			w.via.endRevocation(lc, b)
		}
		return
	}
	w.via.arrived += w.n
	w.via.share.Empty = w.n > 0
	if out := w.via.out; out.usesQueue() && out.up && !out.closed {
		lc.sendQueued(out, b)
	}
}

// afterQueueTransmit calls sendQueued to update the offers after a delivery has come through a broker link. That is needed only
// with several shards or a pending drain.
func (lc *lockedConn) afterQueueTransmit(out *outLink, b *batch) {
	if qe := out.queueEnd; qe != nil && out.up && !out.closed && (len(qe.links) > 1 || qe.shards.turn != nil || (out.amqp.Drain && !out.drainAnswered)) {
		lc.sendQueued(out, b)
	}
}

// queueEnd returns that of the message's route or link, or nil.
func (m *message) queueEnd() *queueEnd {
	if m.route != nil {
		return &m.route.queueEnd
	}
	return m.in.queueEnd
}

// leadsToEmbedded is false if qe is nil.
func (qe *queueEnd) leadsToEmbedded() bool { return qe != nil && !qe.external }

// assignBrokerLink enlists a message in its transaction, if any. On a path to a queue it also disables normal forwarding, sets
// m.via to the chosen broker link (nil if m is refused or held), and uses one credit of that link. It returns the buffer that must keep
// the message, or nil.
func (lc *lockedConn) assignBrokerLink(m *message, b *batch) *outbox.Buffer {
	qe := m.queueEnd()
	var t *transaction
	if m.state != nil && lc.servesClients() {
		t = lc.transactionOf(m, qe.leadsToEmbedded())
	}
	isExternalWork := qe != nil && qe.external && qe.kept != nil && isTransactional(m.state)
	if isExternalWork {
		m.fwd = noForwarding
		m.rationed = qe.rationed
		if t == nil && m.refusal == nil {
			m.via, m.refusal = lc.linkForWork(qe, m.state)
		}
	} else if qe != nil {
		m.fwd = noForwarding
		m.rationed = qe.rationed
		if m.refusal == nil {
			m.via = qe.linkFor(m, t.decider())
		}
		switch {
		case m.refusal != nil, m.via != nil, qe.kept == nil:
		case qe.kept.Refusal() != nil:
			m.refusal = qe.kept.RefusalOutcome()
		case t != nil && t.Failure() != nil: // enlistTransfer answers it
		default:
			m.held = true
			m.enlisted = t
			return qe.kept
		}
	}
	if t != nil {
		lc.enlistTransfer(t, m, qe.leadsToEmbedded(), b)
	}
	if m.via == nil {
		return nil
	}
	m.via.routed++
	if t != nil || isExternalWork || (m.settled && m.state != nil) {
		return nil
	}
	return qe.kept
}

// chooseLink returns the broker link for the next message, or nil. A transaction stays with its bound broker. Other messages are balanced
// over the shards by load and cost, as on a balanced address (RT F22). Those of one read stay with a shard that has credit, also beyond
// that credit unless it is scarce: the shard is about to renew it, whereas another may be paused or cut off.
func (qe *queueEnd) chooseLink(bound queuelink.Host) (best *brokerLink) {
	if len(qe.links) == 1 {
		return qe.links[0]
	}
	qe.next++
	var least int64
	for i := range qe.links {
		bl := qe.links[(qe.next+i)%len(qe.links)]
		if bound == bl.queueHost {
			return bl
		}
		load := int64(bl.cost)
		if bl.entry.dist == Closest {
			load <<= 20
		}
		load += int64(bl.out.load.Load())
		credit := bl.out.credit.Load()
		if bl.hadAmple = bl.hadAmple || credit > scarceCredit; !bl.hadAmple {
			credit -= bl.inBatch
		}
		if bl.full.Load() {
			load += 1 << 61
		} else if !bl.takes(nil, false) {
			load += 3<<59 + int64(bl.inBatch)
		} else if credit <= 0 {
			load += 1<<60 + int64(bl.inBatch)
		}
		if best == nil || load < least {
			best, least = bl, load
		}
	}
	return best
}

// composeForQueue fills in o, the copy of a message that passes through a broker link, and counts it for the address. It strips the
// router's annotations, which a queue does not store.
func (r *Router) composeForQueue(m *message, o *outTransfer, b *batch) {
	o.via = m.via
	o.tag = m.tag
	m.via.countDelivery(b)
	if m.enlisted != nil && o.copy != nil {
		o.copy.state = m.enlisted.Accepted() // see reportLoss
	}
	if m.notes.HasRouterEntries {
		o.parts = m.strippedParts(b)
	} else {
		o.parts[0], o.owned = m.payload, m.owned
	}
}

// strippedParts returns the message without the router's annotations. The middle part is in b.arena.
func (m *message) strippedParts(b *batch) [3][]byte {
	start := len(b.arena)
	b.arena = m.notes.AppendStripped(b.arena)
	return [3][]byte{m.payload[:m.sections.Start], b.arena[start:len(b.arena):len(b.arena)], m.payload[m.sections.End:]}
}

// countDelivery counts a message for the address of the link's queue: as ingress at its sender's router, and as egress at its consumer's.
// A private link counts as the waypoint would.
func (x *brokerFlow) countDelivery(b *batch) {
	if x.entry == nil {
		return
	}
	counts := b.countsFor(x.entry)
	from, to := x.in.conn, x.out.conn
	if x.private && from.opts.Role == RoleRouteContainer {
		x.entry.IngressRouteContainer.Add(1)
	}
	if x.private && to.opts.Role == RoleRouteContainer {
		x.entry.EgressRouteContainer.Add(1)
	}
	if from.servesClients() || (x.private && from.opts.Role == RoleEdge) {
		counts.addIngress(from.opts.Role)
	}
	if to.servesClients() || (x.private && to.opts.Role == RoleEdge) {
		counts.egress++
	} else if x.out.conn.opts.Role.OfRouters() {
		counts.transit++
	}
}

// returnUnsent releases messages to their queue that have waited stallAfter for a consumer without credit. They were in flight when
// it revoked the credit, or another shard has used it. It returns the time of the next check, in nanoseconds on the router's clock,
// or 0 for none. An external broker's messages wait longer, because it would count their return.
func (lc *lockedConn) returnUnsent(out *outLink, now int64, b *batch) (next int64) {
	if qe := out.queueEnd; !qe.consumer || qe.browses || out.noCreditSince == 0 {
		return 0
	}
	due := out.noCreditSince + stallAfter
	if out.queueEnd.external {
		due += int64(surplusPatience)
	}
	if now < due {
		return due
	}
	lc.removeQueuedIf(out, b, func(it *queuedDelivery) bool { return !it.started && !it.settled && !it.mayBeOvertaken() })
	lc.offerCredit(out, b)
	return 0
}

// mayBeOvertaken reports whether a queue's message has a group whose next message may be in flight, because its broker has not used all
// the credit that it has ever had. That one would be delivered first if this one returned to the queue.
func (it *queuedDelivery) mayBeOvertaken() bool {
	if mark, _ := queuelink.ParseTag(it.tag); mark.Group == 0 {
		return false
	}
	bl := it.copy.d.in.brokerLink
	return bl == nil || amqp.Serial(bl.arrived).Before(amqp.Serial(bl.mostOffered))
}

// fromQueue reports whether a copy comes straight from an embedded queue: through a broker link or a link route.
func (dc *deliveryCopy) fromQueue() bool {
	return dc.out.queueHost != "" || (dc.d.in != nil && dc.d.in.leadsToBroker())
}

// noteFull records the property qd.full of a flow on a link with a queueEnd, and has the core pass on a change if another link needs it.
func (l *link) noteFull(f *amqp.Flow, b *batch) {
	var bl *brokerLink
	var flag *atomic.Bool
	switch qe := l.queueEnd; {
	case qe.external:
		return
	case l.out != nil && l.leadsToBroker():
		bl = l.brokerLink
		flag = &bl.full
	case l.in != nil && qe.relay && len(qe.links) > 0:
		bl = qe.links[0]
		flag = &bl.othersFull
	default:
		return
	}
	if full := queuelink.IsFull(f); full != flag.Load() {
		flag.Store(full)
		first := !bl.hasReported.Swap(true)
		if !first && !l.queueEnd.relay && !bl.hasSiblings.Load() { // after the store: see passFull
			return
		}
		b.post(event{kind: eventCall, call: func(*core) { bl.binding.passFull() }})
	}
}
