package router

import (
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/outbox"
)

// This file passes messages and credit between a client's link and its broker links, which lead to
// the shards of a queue.
//
// On a path to an embedded queue the router adds no credit of its own (QUEUE 3.3). The sending peer
// gets exactly the credit that the receiving peer grants. Revoked credit is also revoked from the
// sending peer, unless that peer is a client.
//
// The two peers are on different connections. The out-link therefore publishes an "offer" for each
// broker link: the delivery count up to which it has credit. The in-link derives its credit from
// the latest offers. Unlike an increment, such an absolute limit can be lowered, and can be given
// to a new broker link.

// A queueEnd lets a link exchange messages and credit with a queue without the address table. A
// client's link to a queue has one, and so does each link that the router attaches for it towards
// the queue's brokers. The lock of the link's connection guards it.
type queueEnd struct {
	links     []*brokerLink // a client's links towards the queue's brokers; each of these lists only itself
	attaching bool          // more links towards the queue's brokers are about to join
	next      int           // where chooseLink starts, so that shards of equal load are used in rotation
	entry     *addressEntry // the queue's address; set for a client's link

	consumer bool // the link delivers from a queue towards a client
	browses  bool // the consumer only browses, and would not get a released message again
	relay    bool // the client is at another router
	external bool // the queue is an external broker's
	polling  shardPolling

	browser *browser // the position reached in the queue; nil unless the link browses the queue
	shards  shardState

	renew  bool // the receiver has made a new request, so its credit limit may rise during a drain
	choked bool // too many bytes are queued in the link, so no credit is offered
	paused bool // the router is about to close the connection, or to hand over the queue

	cause   clientrule.Cause // why the router has ended the consumer, or is about to
	overdue *deliveryCopy    // the consumer's oldest unsettled delivery when it timed out, or nil

	reportedAt int64 // when brokers were last notified of the consumer's progress; see reportProgress
	unread     int64 // the latest value of the flow property qd.unread; see reportUnread
	// heldAtRelease is 1 plus the id of the newest delivery that was unsettled at the consumer's
	// previous release. mayReturnBatch recognizes the last release of a batch by it.
	heldAtRelease uint64

	defaultOutcome amqp.Raw       // the default-outcome in a consumer's source
	control        *brokerCall    // receives the outcomes of the router's own requests to a broker, such as commits; or nil
	kept           *outbox.Buffer // retains a client sender's messages until they have an outcome

	// rationed is set while an incoming link has less credit than the receiving side allows. The
	// link cannot then rely on a new credit limit to replenish its credit.
	rationed bool
}

// A brokerFlow is the state with which connection readers pass messages and credit between a
// client's link and the link that the router has attached for it to one broker of its queue. It is
// the data-plane part of a brokerLink. Messages pass from in to out; one of these is the client's
// link.
type brokerFlow struct {
	queueHost queuelink.Host
	queue     string
	cost      int32         // the cost of the route to queueHost
	begunAt   int64         // when the router attached the link, on its clock
	entry     *addressEntry // counts the deliveries; nil for a relayed control link
	in        *inLink
	out       *outLink

	private    bool // the link leads to an external broker
	revocation revocation

	takesStamps atomic.Bool // a copy of store.TakesStamps for the sender's reader, which uses the link while it attaches

	forwarder string // on the last hop from a queue with forwardTo to its target, the id of that queue's router; otherwise ""

	// Both ends count deliveries from zero. offer holds the count up to which out has credit, and
	// the offerDrain flag.
	offer   atomic.Uint64
	paused  atomic.Bool // a consumer is offered no credit; see PauseQueues
	arrived uint32      // deliveries that have reached out; guarded by out's connection
	routed  uint32      // deliveries that in has routed here; guarded by in's connection

	// For chooseLink, guarded by in's connection.
	inBatch    int32 // deliveries that the current read or resend has routed here, which out.credit does not show yet
	hadAmple   bool  // out's credit has exceeded scarceCredit at some time
	creditWait creditWait

	// carriesClaims is set if the link's attach has announced claims, a consumer's requests to keep
	// the messages of a lost link. They are made by this router or by a router whose link it
	// relays.
	carriesClaims bool

	// Guarded by out's connection.
	mostOffered uint32 // the highest credit limit published so far, as a delivery count
	askedWindow uint32 // the largest credit window that askForWindow has requested from the broker
	share       creditShare

	// The flow property qd.full, as the readers have last seen it.
	full       atomic.Bool // the broker reports that this shard is full
	othersFull atomic.Bool // at a relay: the client's router reports that the other shards are full

	rejectedAt atomic.Int64 // when an external shard was last found to be full; only the invariants read it

	// At the client's router, guarded by the client's connection.
	feedsClient bool                       // the link delivers to a client's consumer; set before any credit
	numbered    uint64                     // the sequence number of the latest message sent on a sender's link
	doubts      map[uint64]queuelink.Stamp // the stamps of the messages that had no outcome when the link ended, by number
	consumerRecord

	outClosed   atomic.Bool // on a client sender's link: out has ended, which the core may not know yet
	canResume   atomic.Bool // the broker has identified its store, so the link can be resumed after a loss
	hasReported atomic.Bool // a flow frame has changed full or othersFull at least once
	hasSiblings atomic.Bool // the binding has or had other broker links, so the core needs each change of full
}

const (
	offerDrain = 1 << 32
	maxOffer   = 1 << 30
	// brokerWindow is the most credit that an embedded broker gives a sender, unless it is asked
	// for more.
	brokerWindow = 250
	// scarceCredit identifies a shard that is near its size limit: the shard's link has never had
	// more than this credit.
	scarceCredit = brokerWindow / 4
)

// publishOffer offers the incoming link credit up to the delivery count limit, with the drain flag.
// It notifies the incoming link if the offer has changed.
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

// noteArrival counts a delivery that has reached the outgoing link. That link's connection must be locked.
func (bl *brokerLink) noteArrival() {
	bl.arrived++
	bl.share.Empty = false
	bl.askForWindow()
}

// availableCredit returns the offered credit that the incoming link has not used yet.
func (x *brokerFlow) availableCredit() uint32 {
	return uint32(max(int32(uint32(x.offer.Load())-x.routed), 0))
}

// refreshQueueEnd recomputes the credit that is passed between a client and its queue, after the
// link l or the set of its links to brokers has changed.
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

// noteQueueFlow handles the parts of a receiver's flow that concern the link's queue.
func (out *outLink) noteQueueFlow(f *amqp.Flow, b *batch) {
	out.queueEnd.renew = true
	out.noteFull(f, b)
	if out.queueEnd.relay && f.Properties != nil {
		out.reportUnread(queuelink.UnreadOf(f))
	}
}

// offerCredit offers an outgoing link's credit, less what its queued deliveries need, to the links
// that feed it. Each embedded shard is offered the whole amount, so that a consumer never waits at
// an empty shard. If the shards together send too many messages, returnUnsent releases the surplus.
func (lc *lockedConn) offerCredit(out *outLink, b *batch) {
	qe := out.queueEnd
	// A local client's sender is never choked: its window is small enough, and some clients
	// mishandle revoked credit.
	if qe.consumer || qe.relay {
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

// exhausted reports whether every broker of a consumer's queue has used or drained the credit that
// it was given, so that no more messages can arrive and a drain can be answered.
func (qe *queueEnd) exhausted() bool {
	for _, bl := range qe.links {
		if bl.share.Yielding && qe.dividesCredit() && !bl.paused.Load() { // the next path has had no credit yet
			return false
		}
		holdsCredit := bl.unusedOffer() > 0 && !(bl.share.Overdue && qe.dividesCredit())
		if holdsCredit || qe.browsesPausedShard(bl) {
			return false
		}
	}
	return !qe.attaching && !qe.choked && !qe.shards.turn.isChanging()
}

// browsesPausedShard reports whether the link browses a queue, and gets no messages from the broker
// behind bl because delivery is paused.
func (qe *queueEnd) browsesPausedShard(bl *brokerLink) bool {
	return qe.browser != nil && (qe.paused || bl.paused.Load())
}

// updateCredit sets the credit of an incoming link on a path to or from a queue to what the
// receiving side has granted, reduced by a producer pause or the listener's linkCapacity. It also
// passes on the drain flag and records since when the link has had no credit. It skips a link that
// is closed or whose credit is withheld.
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

// unrouted returns how many deliveries have used the sender's credit, but have not been routed yet.
// They are incomplete, or wait in the connection's reader or in the commit gate.
func (in *inLink) unrouted() int {
	used := in.usedCredit() // read first, so that a concurrent reader cannot make the result negative
	return int(in.amqp.Received().Diff(used))
}

// isPaused reports whether a router on the path of a sender's link has paused its producer.
func (x *brokerFlow) isPaused() bool { return x.offer.Load()&offerDrain != 0 }

// senderDrained reports to the outgoing link that a broker has drained n credit, and updates the
// credit of in.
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

// flushDrained reports drained credit to the outgoing links. The messages of the same read must
// have been routed: a report that overtook them could complete a consumer's drain too early, if
// another shard's deliveries have lowered the offer.
func (b *batch) flushDrained() {
	for _, e := range b.drained {
		b.addLinkEvent(e.via.out.conn, e)
	}
	clear(b.drained)
	b.drained = b.drained[:0]
}

// applyOfferEvent applies a credit change from the other end of a broker link. A new credit limit
// updates the incoming link's credit. Drained credit counts as used, which may complete the
// consumer's drain.
func (lc *lockedConn) applyOfferEvent(w *routedLinkEvent, b *batch) {
	if w.kind == linkEventOffer {
		w.via.binding.kept.NoteCredit()
		before := w.in.amqp.Limit()
		if w.in.usesQueue() {
			lc.updateCredit(w.in)
		}
		// Encode the flow that revokes credit at once. Otherwise a later outcome would overtake the
		// flow, and the external broker would deliver that message here again.
		if w.via.private && w.in.amqp.Limit().Before(before) {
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

// afterQueueTransmit calls sendQueued to update the shards' credit limits after a delivery has come
// through a broker link. That is needed only with several shards or a pending drain.
func (lc *lockedConn) afterQueueTransmit(out *outLink, b *batch) {
	qe := out.queueEnd
	if qe == nil || !out.up || out.closed {
		return
	}
	isSharded := len(qe.links) > 1 || qe.shards.turn != nil
	if isSharded || (out.amqp.Drain && !out.drainAnswered) {
		lc.sendQueued(out, b)
	}
}

// queueEnd returns the state that connects the message's sender to a queue: that for its address on
// an anonymous link, or else that of its incoming link. It is nil unless the message is on a path
// to or from a queue.
func (m *message) queueEnd() *queueEnd {
	if m.route != nil {
		return &m.route.queueEnd
	}
	return m.in.queueEnd
}

// leadsToEmbedded reports whether the link's queue is in an embedded broker. It is false if qe is
// nil.
func (qe *queueEnd) leadsToEmbedded() bool { return qe != nil && !qe.external }

// assignBrokerLink enlists a message in its transaction, if any. On a path to a queue it also
// disables normal forwarding, sets m.via to the link of the broker that carries the message (nil if
// m is refused or must wait), and uses one credit of that link. It returns the buffer that must
// retain the message until the queue has settled it, or nil.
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
		case t != nil && t.Failure() != nil: // the transaction has failed; enlistTransfer answers the message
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

// chooseLink returns the broker link for the next message, or nil if there is none. bound is the
// broker of the message's transaction, if any, and is preferred.
//
// Other messages are balanced over the shards by load and cost, as on a balanced address (RT F22).
// The messages of one read may exceed a shard's remaining credit, unless the shard is near its size
// limit (scarceCredit). A shard with credit is about to renew it, whereas a shard without credit
// may be paused or unreachable.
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
		if bl.entry.distribution() == Closest {
			load <<= 20
		}
		load += int64(bl.out.load.Load())
		credit := bl.out.credit.Load()
		if bl.hadAmple = bl.hadAmple || credit > scarceCredit; !bl.hadAmple {
			credit -= bl.inBatch
		}
		if bl.full.Load() {
			load += 1 << 61
		} else if !bl.takes(nil, false, false) {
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

// composeForQueue fills in o, the copy of a message that passes through a broker link, and counts
// it for the address. It strips the router's annotations, which a queue does not store.
func (r *Router) composeForQueue(m *message, o *outTransfer, b *batch) {
	o.via = m.via
	o.tag = m.tag
	m.via.countDelivery(m.in.isOfExchange(), b)
	if m.enlisted != nil && o.copy != nil {
		o.copy.state = m.enlisted.Accepted() // reportLoss needs this state if the broker link ends
	}
	if m.notes.HasRouterEntries {
		o.parts = m.strippedParts(b)
	} else {
		o.parts[0], o.owned = m.payload, m.owned
	}
}

// strippedParts returns the message without the router's annotations. The middle part is in
// b.arena.
func (m *message) strippedParts(b *batch) [3][]byte {
	start := len(b.arena)
	b.arena = m.notes.AppendStripped(b.arena)
	return [3][]byte{m.payload[:m.sections.Start], b.arena[start:len(b.arena):len(b.arena)], m.payload[m.sections.End:]}
}

// countDelivery counts a message for the queue's address: as ingress at the sender's router, and as
// egress at the consumer's router. A client's own link to an external broker increments the same
// counters as an autolink would. An exchange's copy is not a client's message: the exchange's
// address has counted that.
func (x *brokerFlow) countDelivery(isCopy bool, b *batch) {
	if x.entry == nil {
		return
	}
	counts := b.countsFor(x.entry)
	from, to := x.in.conn, x.out.conn
	if x.private && from.opts.Role == RoleRouteContainer {
		x.entry.IngressRouteContainer.Add(1)
	} else if from.servesClients() && !isCopy {
		counts.queued++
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

// returnUnsent releases a consumer's unsent messages back to their queue once the consumer has had
// no credit for stallAfter. Such messages were in flight when the consumer revoked its credit, or
// another shard has used that credit. An external broker's messages wait longer, because the broker
// would count the release as a delivery attempt.
//
// It returns the time of the next check, in nanoseconds on the router's clock, or 0 for none.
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

// mayBeOvertaken reports whether releasing a message to its queue could break the order of its
// message group. That is the case while the broker has not used all the credit that it was ever
// offered: the group's next message may be in flight, and would be delivered first.
func (it *queuedDelivery) mayBeOvertaken() bool {
	if mark, _ := queuelink.ParseTag(it.tag); mark.Group == 0 {
		return false
	}
	bl := it.copy.d.in.brokerLink
	return bl == nil || amqp.Serial(bl.arrived).Before(amqp.Serial(bl.mostOffered))
}

// fromQueue reports whether a copy comes straight from an embedded queue: through a broker link or
// a link route.
func (dc *deliveryCopy) fromQueue() bool {
	return dc.out.queueHost != "" || (dc.d.in != nil && dc.d.in.leadsToBroker())
}

// noteFull records the property qd.full, which reports shards at their size limit, of a flow frame
// on a link that uses a queue. If the value has changed and another link needs it, the core is
// asked to pass it on.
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
		// hasSiblings is read after the store, and passFull uses the opposite order, so a
		// concurrent change is never missed by both.
		if !first && !l.queueEnd.relay && !bl.hasSiblings.Load() {
			return
		}
		b.post(event{kind: eventCall, call: func(*core) { bl.binding.passFull() }})
	}
}
