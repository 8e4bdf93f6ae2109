package router

import (
	"math"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/outbox"
)

// This file contains the operations with which a binding changes its links. They run in the core,
// and lock the link's connection. The operations on a sender's outbox are in outbox_host.go.

// A clientEnd provides a binding's operations on the client's link. For a relay, that is the link
// from the previous router.
type clientEnd struct {
	core *core
	*link
}

func (qb *queueBinding) near() clientEnd { return clientEnd{qb.core, qb.client} }

// prepare sets up a client's link to the queue name, while its attach a waits for a broker.
func (ce clientEnd) prepare(a *amqp.Attach, name string) {
	ce.conn.lock()
	ce.amqp.KeepCopies(routedCopies) // account for the memory of the broker link and the stored attach
	ce.conn.unlock()
	switch {
	case ce.in == nil:
	case ce.conn.remote.Load().tenant != "" || name == "": // the name includes the tenant prefix (RT E43)
		ce.in.targetAddress = append([]byte(nil), name...)
	default:
		ce.in.targetAddress = []byte(a.Target.Address.V)
	}
}

// prepareRelay sets up an incoming link from another router that this router extends towards a
// broker. It turns off the per-message policy checks, which the client's router has made.
func (ce clientEnd) prepareRelay(a *amqp.Attach, to queuelink.Address) {
	ce.in.depth, ce.in.rights, ce.in.checksUserID = amqp.DepthHeader, nil, false // the client's router has checked the message
	if to.Claimant != "" {                                                       // the clients' size limit does not apply to claims; the broker's memory limits them
		ce.conn.lock()
		ce.in.sizeLimit = math.MaxInt
		ce.conn.unlock()
	}
	ce.in.keepsTags = a.DesiredCapabilities.HasSymbol(queuelink.Resume)
}

func (ce clientEnd) takesAnswer(reply *amqp.Attach) bool {
	defer ce.conn.lock().unlock()
	return ce.amqp.TakesAnswer(reply)
}

// answer sends the reply to the attach a, unless the reply exceeds the peer's frame size or the
// link has ended. For an ended link fits is true, and a later event reports the end to the core.
func (ce clientEnd) answer(a, reply *amqp.Attach) (sent, fits bool) {
	ce.core.withConnLocked(ce.conn, func(lc *lockedConn, work *batch) {
		ended := lc.dead || ce.amqp.Session.Ended() || ce.closed
		fits = ended || ce.amqp.TakesAnswer(reply)
		sent = fits && !ended
		if sent {
			ce.amqp.Attach(reply)
			lc.recordTermini(ce.link, a)
			ce.up = true
			lc.interceptors.commits.Attached(ce.amqp)
			lc.refreshQueueEnd(ce.link, work)
		}
	})
	return sent, fits
}

// fail refuses the pending attach a with err. If a is nil, it detaches the link instead.
func (ce clientEnd) fail(a *amqp.Attach, err *amqp.Error) {
	co, l := ce.core, ce.link
	co.withConnLocked(l.conn, func(lc *lockedConn, work *batch) {
		switch {
		case lc.dead || l.amqp.Session.Ended():
		case a != nil:
			co.sendRefusal(lc, l, a, err)
		case l.in != nil:
			l.amqp.TellAnswer = true // the reader then ends a message that is in progress
			l.amqp.Detach(true, err)
		default:
			if qe := l.queueEnd; qe != nil {
				qe.cause = clientrule.CutOff
				if err.Condition == queuelink.AckTimeout {
					qe.cause = clientrule.TimedOut
					qe.overdue = l.out.first
				}
			}
			lc.closeOut(l.out, work)
			l.amqp.Detach(true, err)
		}
	})
}

// release separates a link that has ended from its binding. pending is its unanswered attach, or
// nil.
func (ce clientEnd) release(pending *amqp.Attach) {
	co, l := ce.core, ce.link
	co.withConnLocked(l.conn, func(lc *lockedConn, _ *batch) {
		lc.clearQueueEnd(l)
		if pending != nil && !lc.dead && !l.amqp.Session.Ended() { // our detach must follow an attach
			co.sendRefusal(lc, l, pending, nil)
		}
	})
}

func (ce clientEnd) answerDetach(err *amqp.Error) {
	ce.core.withConnLocked(ce.conn, func(lc *lockedConn, _ *batch) {
		if !lc.dead && !ce.amqp.Session.Ended() {
			ce.amqp.Detach(true, err)
		}
	})
}

// setCause records why a consumer's link is about to end. clientrule.Failed means that the cause is
// unknown.
func (ce clientEnd) setCause(cause clientrule.Cause) {
	defer ce.conn.lock().unlock()
	if ce.usesQueue() {
		ce.queueEnd.cause = cause
	}
}

// useQueue switches a client's link from ordinary routing to its own links to the queue's brokers.
// It takes the link out of the address table, so that its credit comes from the brokers.
func (ce clientEnd) useQueue(end *queueEnd) {
	co, l, a := ce.core, ce.link, end.entry
	var was *addressEntry
	co.withConnLocked(l.conn, func(lc *lockedConn, work *batch) {
		l.queueEnd = end
		if in := l.in; in != nil {
			was = in.addr.Swap(a)
			if !lc.creditStopped {
				in.endWithholding()
			}
			in.amqp.Revocable = true
			in.resetWindow()
			lc.updateCredit(in)
		} else {
			was = l.out.addr
			l.out.addr = a
		}
	})
	if a != nil && l.out != nil {
		a.queueConsumers.Add(1)
	}
	if !l.bound {
		return
	}
	l.bound = false
	if l.in != nil {
		co.removeProducer(was, l.in)
	} else {
		co.removeConsumer(was, l.out)
	}
}

// useTable returns a client's link to ordinary routing at the address entry a, so that it no longer
// has its own links to brokers. It is the reverse of useQueue.
func (ce clientEnd) useTable(a *addressEntry) {
	co, l := ce.core, ce.link
	lc := l.conn.lock()
	owned := 0
	if qe := l.queueEnd; qe != nil && qe.kept != nil {
		owned = qe.kept.Owned()
	}
	lc.clearQueueEnd(l)
	switch in := l.in; {
	case l.closed || lc.creditStopped:
		lc.unlock()
	case in != nil:
		inFlight := in.unrouted() + in.pending() + owned // counted first, so that no message is charged twice
		in.amqp.Allow(0, false)
		in.amqp.SetFloor(amqp.Opt[amqp.Serial]{})
		in.resetWindow()
		co.bindProducer(lc, in, a)
		in.credit.Remove(uint32(inFlight)) // the messages in flight count towards the new window
		lc.unlock()
		co.updateEdgeProxies(a)
	default:
		co.bindConsumer(lc, l.out, a)
	}
	co.scheduleFlush(l.conn)
}

// clearQueueEnd removes the state that a client's link has while it uses broker links.
func (lc *lockedConn) clearQueueEnd(l *link) {
	if qe := l.queueEnd; qe != nil && qe.consumer && qe.entry != nil {
		qe.entry.queueConsumers.Add(-1)
	}
	if l.out != nil {
		l.out.leaveShardTurn()
	}
	l.queueEnd = nil
}

// useLinks tells the forwarding path which links to brokers may carry the client's messages. It
// stores them in route for an anonymous sender, and otherwise in the link's queueEnd. attaching
// says that more links are expected. kept and route may be nil.
func (ce clientEnd) useLinks(kept *outbox.Buffer, route *anonymousRoute, usable []*brokerLink, attaching bool) {
	ce.core.withConnLocked(ce.conn, func(lc *lockedConn, work *batch) {
		if kept != nil {
			kept.HoldForRetired()
		}
		if route != nil {
			route.links = usable
		} else if qe := ce.queueEnd; qe != nil {
			qe.links = usable
			qe.attaching = attaching
			lc.refreshQueueEnd(ce.link, work)
		}
	})
}

// revokeCredit revokes a sender's credit if the sender is idle, which means that its delivery-count
// still equals count.
func (ce clientEnd) revokeCredit(count amqp.Serial) (idle bool) {
	ce.core.withConnLocked(ce.conn, func(lc *lockedConn, _ *batch) {
		idle = ce.amqp.Received() == count
		if idle && ce.usesQueue() && !ce.closed {
			ce.amqp.SetLimit(count)
			lc.updateCredit(ce.in)
		}
	})
	return idle
}

func (ce clientEnd) cutOff(bl *brokerLink) {
	ce.core.withConnLocked(ce.conn, func(lc *lockedConn, work *batch) { lc.cutOff(bl, work) })
}

// collectClaims copies the claims (requests to let the consumer keep a message) of the lost links
// in from to their successor bl, and gives bl one credit for each answer. It returns the encoded
// claims and the number of claimed messages.
func (ce clientEnd) collectClaims(bl *brokerLink, from []*brokerLink) (claims queuelink.Claims, messages int) {
	ce.core.withConnLocked(ce.conn, func(_ *lockedConn, work *batch) {
		for _, lost := range from {
			for group, arrived := range lost.groups {
				bl.noteGroup(group, arrived)
			}
			bl.claimed = append(bl.claimed, lost.claims...)
		}
		for group, arrived := range bl.groups {
			mark := queuelink.NewMark(0, arrived, 0)
			mark.Group = group
			claims = claims.Add(mark)
		}
		for _, c := range bl.claimed {
			mark := c.mark
			if consumes(c.state) {
				mark.Stamp |= queuelink.Consumed
			} else if c.txn != nil {
				mark.Stamp |= queuelink.Enlisted
			}
			claims = claims.Add(mark)
		}
		messages = len(bl.claimed)
		bl.publishOffer(uint32(len(bl.claimed)), false, work)
	})
	return claims, messages
}

// resumeClaims resumes the deliveries of lost links that the broker has reassigned to the consumer
// on bl, and abandons the others. missing is the number of messages that may now be processed
// twice.
func (ce clientEnd) resumeClaims(bl *brokerLink) (missing int) {
	ce.core.withConnLocked(ce.conn, func(lc *lockedConn, work *batch) {
		for _, c := range bl.claimed {
			if c.answer == nil {
				missing += lc.dropClaim(bl.out, c, work)
			} else {
				lc.resumeClaim(bl, c, work)
			}
		}
		bl.claimed = nil
		bl.answered = 0
	})
	return missing
}

func (ce clientEnd) dropClaims(bl *brokerLink) (missing int) {
	ce.core.withConnLocked(ce.conn, func(lc *lockedConn, work *batch) {
		for _, c := range bl.claims {
			missing += lc.dropClaim(bl.out, c, work)
		}
		bl.claims = nil
	})
	return missing
}

// A linkEnd says how a link has ended.
type linkEnd struct {
	detached bool        // the peer has sent a detach
	err      *amqp.Error // the error in the peer's detach
	leaving  bool        // this router is closing the connection
	peerGone bool        // the peer has stopped or the connection is lost, and leaving is false
}

func (ce clientEnd) describeEnd() linkEnd {
	lc := ce.conn.lock()
	defer lc.unlock()
	return linkEnd{ce.peerDetached, ce.peerError, lc.leaving, (lc.dead || lc.peerStopped) && !lc.leaving}
}

// A brokerEnd provides the operations that the core performs, under the connection's lock, on a
// link that the router has attached to a broker for one client.
type brokerEnd struct {
	core *core
	*brokerLink
}

func (bl *brokerLink) far() brokerEnd { return brokerEnd{bl.binding.core, bl} }

// start connects a link, whose attach a has been sent, to the forwarding path.
func (be brokerEnd) start(a *amqp.Attach) {
	bl, link, qb := be.brokerLink, be.link, be.binding
	be.core.withConnLocked(link.conn, func(lc *lockedConn, _ *batch) {
		link.brokerLink = bl
		link.queueEnd = &queueEnd{links: []*brokerLink{bl}, relay: qb.Kind == bindstate.Relay, external: bl.private}
		if bl.lastHop != nil { // for the address's statistics
			link.showAt(bl.entry)
		}
		if link.in != nil {
			link.in.depth = amqp.DepthHeader
			link.in.rights, link.in.checksUserID = nil, false
			link.in.fromQueue = true
			link.amqp.Revocable = true
			link.in.keepsTags, link.in.prefersWhole = a.DesiredCapabilities.HasSymbol(queuelink.Resume), bl.feedsClient
			return
		}
		if qb.kept != nil {
			link.out.onLoss = returnOnLoss
		}
		if !link.out.closed {
			lc.joinBacklog(link.out, backlogOwner(a))
		}
	})
}

func (l *link) showAt(a *addressEntry) {
	if l.in != nil {
		l.in.addr.Store(a)
	} else {
		l.out.addr = a
	}
}

// leaveLossToEnds keeps an intermediate router from settling the unsettled deliveries when its
// outgoing link ends. If the path leads to an external broker or can be resumed, the client's
// router and the broker resolve them.
func (be brokerEnd) leaveLossToEnds() {
	be.core.withConnLocked(be.out.conn, func(*lockedConn, *batch) {
		if !be.out.closed {
			be.out.onLoss = ignoreOnLoss
		}
	})
}

// open lets the link carry deliveries, after the broker's attach a.
func (be brokerEnd) open(a *amqp.Attach) {
	be.core.withConnLocked(be.link.conn, func(lc *lockedConn, work *batch) {
		be.link.up = !be.link.closed
		lc.recordTermini(be.link.link, a)
		lc.refreshQueueEnd(be.link.link, work)
	})
}

func (be brokerEnd) withdrawCredit() {
	be.core.withConnLocked(be.out.conn, func(_ *lockedConn, work *batch) { be.publishOffer(be.arrived, false, work) })
}

// idle reports whether the link can be detached without losing a delivery or an outcome.
func (be brokerEnd) idle() bool {
	clientGone := be.binding.client.removed
	if clientGone && !be.binding.isSender() {
		return !be.holdsReturns()
	}
	be.in.conn.lock()
	routed, unsettled := be.routed, be.in.counts.Unsettled
	awaited := !clientGone || be.private || (be.binding.kept != nil && be.binding.kept.Len() > 0)
	be.in.conn.unlock()
	be.out.conn.lock()
	defer be.out.conn.unlock()
	if !be.binding.isSender() {
		return unsettled == 0
	}
	return be.arrived == routed && be.out.queue.n == 0 && (!awaited || be.out.first == nil)
}

func (be brokerEnd) sendDetach(err *amqp.Error) {
	if be.holdsReturns() { // an abandoned link cannot wait for the broker to confirm revoked credit
		be.core.withConnLocked(be.in.conn, be.endRevocation)
	}
	be.link.conn.lock()
	if be.link.peerDetached { // the reply to a detach needs no error
		err = nil
	}
	be.link.conn.unlock()
	be.link.Detach(true, err)
}

func (co *core) setFull(l *link, full bool) {
	co.withConnLocked(l.conn, func(lc *lockedConn, _ *batch) {
		if !lc.dead && !l.closed {
			queuelink.SetFull(l.amqp, full)
		}
	})
}
