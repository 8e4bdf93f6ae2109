package router

import (
	"bytes"
	"cmp"
	"math"
	"sync/atomic"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
)

// A routed link is two links on two connections, paired for life. The "near half" is the link that
// a peer has attached, and the "far half" is the link that this router attaches towards the
// destination. Transfers that arrive on one half leave on the other, and dispositions and credit
// travel back (RT 3.7). The router issues no credit of its own on such a link, and reads no further
// into a message than its header.
//
// The core asks package linkroute about each attach, attaches the far half, and replies when the
// far end has replied (routed_attach.go). From then on the two readers relay everything but
// detaches. A peer's frames on the routed links of one session are forwarded in order
// (routed_order.go), so a commit follows the acknowledgements that belong to it.

// routedLinks attaches and detaches routed links. The core owns it.
type routedLinks struct {
	core    *core
	routing LinkRouting // decides which links are routed, and where to; nil without link routes
	query   LinkQuery
	strays  strayScan
}

// linkRouteStatus summarizes the link routes for goroutines other than the core.
type linkRouteStatus struct {
	configured     atomic.Int64 // the number of link routes configured at this router
	hadDestination atomic.Bool  // a link route has had a destination at some time
	hadCoordinator atomic.Bool  // the network has had a link route to an external coordinator
}

func (s *linkRouteStatus) noteDestination() { s.hadDestination.Store(true) }

// routedConn is the part of a connection that concerns routed links. The core owns it, except for
// the atomic fields.
type routedConn struct {
	openTargets    int                   // routedTargets of this connection's senders that have not ended
	closingTargets int                   // closing routedTargets that lead to this connection
	subscribers    map[string]*linkChain // the routed durable subscribers that lead to this connection, by name
	trials         addressTrials
	coordinators   []*linkPair // a client's links to external coordinators; may include ended ones

	coordinates       atomic.Bool  // the router has attached a link to the peer's coordinator
	routesCoordinator atomic.Bool  // the peer has attached a routed link to a coordinator, whose transactions the router does not know
	laneDue           atomic.Int64 // when frames behind a blocked transfer are next checked for a timeout; 0 = never
}

// routedOutput is a connection's data-plane state for routed links. The connection's lock guards
// it.
type routedOutput struct {
	lanes   []*session                  // sessions with frames that wait behind a blocked transfer
	targets map[targetKey]*routedTarget // the onward links that carry the peer's anonymous messages to link routes
}

// linkPair is the data-plane state that the two halves of a link route share: the link that a peer
// has attached, and the link that the router has attached for it towards the destination.
type linkPair struct {
	in            *inLink
	out           *outLink
	owningAddr    string // the address key that management shows for the link (RT 6.1)
	toCoordinator bool   // the link leads to a transaction coordinator
	// broker identifies the connection to the coordinator's broker, if known. The core sets it with
	// the in-link's connection locked.
	broker     queuelink.Host
	toConsumer bool // a receiver attached the link, so out is the link to that receiver
	// anonymous is set for the pair of a routedTarget. in is then a client's anonymous link, whose
	// own pair field is nil and whose credit comes from the router.
	anonymous bool

	heldCommands []*heldCommand // commits that wait for outcomes, and later commands; guarded by the in-link's connection

	// The out-link's side sets these and signals the in-link's side with a routedLinkEvent. One
	// event may overtake another, so the handler reads the current value here.
	drain  atomic.Bool // the receiver has set the drain flag
	choked atomic.Bool // the sender's credit is suspended, because the backlog has passed routedHighWater
	// acquisition has the properties of the receiver's latest flow if that names a transaction, and
	// is nil otherwise.
	acquisition atomic.Pointer[amqp.Raw]

	// Guarded by the out-link's connection.
	creditLimit      amqp.Serial  // the delivery-count up to which the sender has been given credit
	drainedCredit    uint32       // credit that the sender has drained; it is reported to the receiver once the queue is empty
	backlog          int          // bytes in the out-link's queue
	excess           int          // the part of the backlog above routedHighWater, which counts against the sender's session
	unsent           uint64       // unsettled anonymous messages that were still unsent when the link ended
	pendingDetach    *amqp.Detach // the detach to send once the queue is empty
	awaited          *enlistment  // the queued work that the latest message to a coordinator had to wait for
	lostWork         *lostWork    // transactions that must not commit; set at a coordinator link's first message
	waitingTransfers []*laneEntry // the link's transfers that wait behind a blocked transfer of the session

	// excessCredit is the receiver's credit beyond the 2^31-1 that a sender can have. The lock of
	// the sender's connection guards it.
	excessCredit uint32
}

// passesCredit reports whether the link is routed, and its sender has the receiver's credit.
func (out *outLink) passesCredit() bool { return out.isRouted() && !out.pair.anonymous }

// Limits on the backlog of a routed link, in bytes. The receiver's credit limits the number of
// messages but not their size. Above routedHighWater the sender's credit is suspended, and at
// routedLowWater it is restored. Bytes beyond the high-water mark were in flight or are the rest of
// a message, and count against the incoming session. Other routed links may share that session, so
// its window is closed only at routedSessionLimit, far above what can be in flight.
const (
	routedHighWater    = 1 << 19
	routedLowWater     = 1 << 18
	routedSessionLimit = 16 << 20
)

var rejectTag = amqp.Raw(amqp.AppendRejected(nil, &amqp.Error{
	Condition: amqp.ErrCondInvalidField, Description: "delivery tag length exceeded"}))

// A routedLinkEvent notifies one half of a routed link or broker link of a change at the other
// half, which is on another connection and under another lock.
type routedLinkEvent struct {
	kind linkEventKind
	in   *inLink  // the link to update, for linkEventFlow, linkEventRefund, linkEventChoke, linkEventOffer
	out  *outLink // the link whose sender has drained credit, for linkEventDrained; the streaming link, for linkEventFirstInOrder
	n    uint32
	ev   *event      // the event to pass to the core, for linkEventCore
	via  *brokerLink // the broker link whose credit has changed, for linkEventOffer and linkEventOfferDrained
}

type linkEventKind uint8

const (
	linkEventFlow    linkEventKind = iota // the receiver has given n credit or changed the drain flag
	linkEventRefund                       // n deliveries did not use their credit
	linkEventChoke                        // the backlog has suspended or restored the sender's credit (linkPair.choked)
	linkEventDrained                      // the sender has drained n credit (RT L27)
	linkEventCore                         // pass an event to the core, now that the sender has received the outcomes

	linkEventOffer        // a broker link has a new credit limit
	linkEventOfferDrained // the broker has drained n credit

	linkEventFirstInOrder // a streaming link no longer waits for its sender's earlier messages
)

// addLinkEvent adds to the batch an event for the link half that is on c.
func (b *batch) addLinkEvent(c *Conn, w routedLinkEvent) {
	k := b.workFor(c)
	k.recordOrder(workLinkEvents)
	k.linkEvents = append(k.linkEvents, w)
}

// postOutLinkEnd adds the core event for an out-link that has ended. For a routed link or a link to
// a queue, the event is posted only after the outcomes of the link's deliveries have been returned.
func (b *batch) postOutLinkEnd(ev event) {
	if p := ev.link.pair; p != nil {
		b.addLinkEvent(p.in.conn, routedLinkEvent{kind: linkEventCore, ev: new(ev)})
		return
	}
	if ev.link.usesQueue() {
		b.addLinkEvent(ev.link.conn, routedLinkEvent{kind: linkEventCore, ev: new(ev)})
		return
	}
	b.post(ev)
}

// refundRoutedCredit returns one credit to the sender of a routed link, for a delivery that the
// receiver will never see.
func (b *batch) refundRoutedCredit(in *inLink) {
	b.addLinkEvent(in.conn, routedLinkEvent{kind: linkEventRefund, in: in, n: 1})
}

// refundAborted returns the credit of a delivery that the sender aborted before any of it was
// forwarded, and counts it in in.skipped.
func (b *batch) refundAborted(in *inLink) {
	in.skipped.Add(1)
	if in.isRouted() {
		b.refundRoutedCredit(in)
	} else {
		b.returnCredit(in, false)
	}
}

// addRoutedBacklog adds n bytes, which may be negative, to the backlog of a routed link, and
// applies or releases backpressure.
func (lc *lockedConn) addRoutedBacklog(out *outLink, n int, b *batch) {
	if n == 0 {
		return
	}
	out.pair.backlog += n
	in := out.pair.in
	limit := routedHighWater
	if out.pair.choked.Load() {
		limit = routedLowWater
	}
	if choked := out.pair.backlog > limit; choked != out.pair.choked.Load() {
		out.pair.choked.Store(choked)
		b.addLinkEvent(in.conn, routedLinkEvent{kind: linkEventChoke, in: in})
	}
	excess := max(0, out.pair.backlog-routedHighWater)
	if d := excess - out.pair.excess; d != 0 {
		out.pair.excess = excess
		in.sess.addRoutedExcess(d, b)
	}
}

// passCredit forwards a receiver's flow frame to the sender: the credit that the sender does not
// have yet, and the drain flag (RT L26, L27). A decrease of credit is not forwarded (RT E53).
func (lc *lockedConn) passCredit(out *outLink, b *batch) {
	in := out.pair.in
	passed := uint32(out.pair.creditLimit - out.amqp.DeliveryCount()) // credit that was passed on and is still unused
	credit := out.amqp.Credit()
	n := credit - min(credit, passed)
	out.pair.creditLimit += amqp.Serial(n)
	drain := out.amqp.Drain && !out.drainsHere()
	if was := out.pair.drain.Swap(drain); n > 0 || drain || was {
		b.addLinkEvent(in.conn, routedLinkEvent{kind: linkEventFlow, in: in, n: n})
	}
}

// passAcquisition forwards the properties of a receiver's flow that starts, changes or ends
// transactional acquisition (RT L26).
func (lc *lockedConn) passAcquisition(out *outLink, f *amqp.Flow, b *batch) {
	var properties *amqp.Raw
	if queuelink.Acquires(f) {
		properties = new(f.Properties.Clone())
	}
	if p := out.pair; properties != p.acquisition.Load() {
		p.acquisition.Store(properties)
		if out.amqp.Credit() <= uint32(p.creditLimit-out.amqp.DeliveryCount()) { // otherwise passCredit sends the properties with the new credit
			b.addLinkEvent(p.in.conn, routedLinkEvent{kind: linkEventFlow, in: p.in})
		}
	}
}

// ordering returns the session in whose frame order the event must stay, or nil. passes reports
// whether it may overtake transfers that are blocked. Drained credit must not overtake the earlier
// deliveries of its link.
func (w *routedLinkEvent) ordering() (s *session, passes bool) {
	switch w.kind {
	case linkEventFlow:
		return w.in.sess, true
	case linkEventDrained:
		return w.out.sess, len(w.out.pair.waitingTransfers) == 0
	}
	return nil, false
}

// handleLinkEvent applies an event, such as new or drained credit, from the other half of a routed
// link or from a broker link. An event that must not overtake blocked transfers is queued behind
// them instead.
func (lc *lockedConn) handleLinkEvent(w *routedLinkEvent, b *batch) {
	if s, passes := w.ordering(); s != nil && lc.mustWaitInLane(s, passes) {
		w := *w
		lc.appendToLane(s, b, &laneEntry{canBypass: passes, do: func(b *batch) { lc.handleLinkEvent(&w, b) }})
		return
	}
	switch w.kind {
	case linkEventOffer, linkEventOfferDrained:
		lc.applyOfferEvent(w, b)
		return
	case linkEventDrained:
		w.out.pair.drainedCredit += w.n
		lc.sendQueued(w.out, b)
		return
	case linkEventFirstInOrder:
		if !w.out.closed {
			lc.sendQueued(w.out, b)
		}
		return
	case linkEventCore:
		b.post(*w.ev) // after the link's earlier events
		b.detachPending = true
		return
	}
	in := w.in
	if in.closed || !in.isRouted() { // takeOverCoordinator may have unpaired the link
		return
	}
	switch w.kind {
	case linkEventChoke:
		in.amqp.Choked = in.pair.choked.Load() && !in.leadsToDispatch()
		in.amqp.FlowDue()
	case linkEventFlow:
		in.amqp.Draining, in.amqp.FlowProperties = in.pair.drain.Load(), in.pair.acquisition.Load()
		lc.grantRoutedCredit(in, w.n)
	case linkEventRefund:
		lc.grantRoutedCredit(in, w.n)
	}
}

// grantRoutedCredit gives the sender n credit from its receiver, and schedules a flow frame even if
// n is 0. Outstanding credit is kept below 2^31, so that serial number comparison stays valid; the
// rest is held in linkPair.excessCredit.
func (lc *lockedConn) grantRoutedCredit(in *inLink, n uint32) {
	all := uint64(in.pair.excessCredit) + uint64(n)
	now := min(all, math.MaxInt32-uint64(in.amqp.CreditOut()))
	in.pair.excessCredit = uint32(min(all-now, math.MaxUint32))
	if now > 0 {
		lc.grantCredit(in, uint32(now))
	} else {
		in.amqp.FlowDue()
	}
}

// routedQueueEmptied sends the drain reply and the detach that were waiting for the queue of a
// routed link to empty. The detach also takes the link out of service.
func (lc *lockedConn) routedQueueEmptied(out *outLink, b *batch) {
	if out.pair.drainedCredit > 0 {
		n := min(out.pair.drainedCredit, out.amqp.Credit())
		out.pair.creditLimit -= amqp.Serial(out.pair.drainedCredit - n) // credit that the receiver had revoked (RT E53)
		out.pair.drainedCredit = 0
		out.amqp.DrainedBy(n)
		out.drainAnswered = out.amqp.Credit() == 0
		out.noteZeroCredit(out.amqp.Credit(), b.now)
	}
	if e := out.pair.pendingDetach; e != nil {
		lc.closeOut(out, b)
		out.amqp.Detach(e.Closed, e.Error)
	}
}

// The router invents no outcome for the deliveries that are unsettled when a routed link ends. As
// on a direct connection, their sender learns of the failure from the detach (RT L34). But a broker
// cannot see that a consumer's connection has ended, so the broker's router reports that consumer's
// deliveries as failed (RT L34a).

// stateLinkEnded is the internal outcome of a delivery whose routed link has ended. It fails the
// delivery's transaction, and awaitsDetach keeps it from being sent.
var stateLinkEnded = rejection(errLinkLost.Condition, "its link has ended")

// routedLoss returns the outcome of a delivery whose routed link has ended. sent is true if the
// receiver may have the whole message. The link's connection must be locked.
func (out *outLink) routedLoss(sent bool) amqp.Raw {
	p := out.pair
	switch {
	case p.toCoordinator && sent:
		return stateCommandInDoubt
	case p.toCoordinator:
		return stateCommandUnsent
	case sent && p.pendingDetach != nil && !p.toConsumer && !out.peerDetached:
		return nil // the sender closed the link after sending the message
	case !p.anonymous:
		return stateLinkEnded
	}
	// An anonymous sender sees no detach, and go-amqp takes released and modified for success.
	why := cmp.Or(out.peerError, out.sess.reasonOfLoss(false))
	if sent {
		return rejection(queuelink.SendInDoubt, "the broker may or may not have the message: "+why.Error())
	}
	p.unsent++
	return amqp.AppendRejected(nil, why)
}

// awaitsDetach reports whether the outcome state must be withheld from a routed sender, because the
// detach that follows describes the failure better.
func (lc *lockedConn) awaitsDetach(d *delivery, state amqp.Raw) bool {
	p := d.in.pair
	return p != nil && (bytes.Equal(state, stateLinkEnded) ||
		(p.toCoordinator && bytes.Equal(state, stateCommandInDoubt) && lc.remote.Load().traits.FailsByDetach))
}

const infoOrderly amqp.Symbol = "qd.orderly"

var errLeftInOrder = &amqp.Error{Condition: errLinkLost.Condition, Description: errLinkLost.Description,
	Info: amqp.AppendValue(nil, amqp.Map{{Key: infoOrderly, Value: true}})}

// errorOfLoss returns the error with which to detach the onward half of a link route, after the
// peer's link l has ended with its session or connection. It says whether a consumer left in order.
func (l *Link) errorOfLoss() *amqp.Error {
	defer l.conn.lock().unlock()
	if l.isRouted() && l.pair.toConsumer && l.cause != clientrule.Failed {
		return errLeftInOrder
	}
	return errLinkLost
}

// failUnsettled settles a broker's deliveries on a routed link as failed, if err, the error of the
// coming detach, shows that the consumer's session or connection has ended. After an orderly end it
// does so only if the broker would do the same for a direct client. It first revokes the link's
// credit, so that the broker does not redeliver on this link.
func (lc *lockedConn) failUnsettled(in *inLink, err *amqp.Error, b *batch) {
	awaitsRoutedConsumer := in.first != nil && in.isRouted() && in.pair.toConsumer
	switch {
	case !awaitsRoutedConsumer || (in.conn.opts.Role.OfRouters() && !in.leadsToDispatch()):
	case err == nil || err.Condition != errLinkLost.Condition:
	case queuelink.Lookup(err.Info, infoOrderly).IsNull() || in.conn.product().FailsAtDisconnect:
		in.amqp.Choked = true
		in.amqp.FlowDue()
		for d := in.first; d != nil && !d.arriving; d = d.next {
			if !d.concluded {
				lc.disposeReceived(in.sess, d.id, d.id, true, stateModifiedFailed, b)
			}
		}
	}
}
