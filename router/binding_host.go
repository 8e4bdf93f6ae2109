package router

import (
	"math"

	"qdrouter/amqp"
	"qdrouter/internal/clientrule"
	"qdrouter/internal/queuelink"
	"qdrouter/router/internal/bindstate"
	"qdrouter/router/internal/outbox"
)

// This file has the operations with which a binding changes its links. They run in the core, and lock the link's connection. Those on a
// sender's buffer are in outbox_host.go.

// A clientEnd is the client's link, as its binding uses it. For a relay, it is the link from the previous router.
type clientEnd struct {
	core *core
	*link
}

func (qb *queueBinding) near() clientEnd { return clientEnd{qb.core, qb.client} }

// prepare readies a client's link whose attach a waits for a broker.
func (ce clientEnd) prepare(a *amqp.Attach, name string) {
	ce.conn.lock()
	ce.amqp.KeepCopies(routedCopies) // for the broker link and the attach
	ce.conn.unlock()
	switch {
	case ce.in == nil:
	case ce.conn.remote.Load().tenant != "" || name == "": // RT E43
		ce.in.targetAddress = append([]byte(nil), name...)
	default:
		ce.in.targetAddress = []byte(a.Target.Address.V)
	}
}

// prepareRelay readies the incoming link of a relay.
func (ce clientEnd) prepareRelay(a *amqp.Attach, to queuelink.Address) {
	ce.in.depth, ce.in.rights = amqp.DepthHeader, nil // the client's router has checked the message
	if to.Claimant != "" {                            // claims are no client's message; the broker's memory limits them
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

// answer sends the reply to the attach a, unless it does not fit or the link has ended. The event for that end follows.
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

// fail refuses the pending attach a, or without one detaches the link.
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

// release separates a link that has ended from its binding. pending is its unanswered attach, or nil.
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

// setCause says why a consumer will end, or with clientrule.Failed that nothing is known.
func (ce clientEnd) setCause(cause clientrule.Cause) {
	defer ce.conn.lock().unlock()
	if ce.usesQueue() {
		ce.queueEnd.cause = cause
	}
}

// useQueue takes the link out of the address table, so that its credit comes from broker links.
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
			l.out.ignored = nil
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

// useTable is the reverse.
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
		in.amqp.Allow(0, false)
		in.amqp.SetFloor(amqp.Opt[amqp.Serial]{})
		in.resetWindow()
		co.bindProducer(lc, in, a)
		in.credit.Remove(uint32(in.pending() + owned)) // their credit is part of the new window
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

// useLinks gives the link, or one route of an anonymous link, its broker links. kept and route may be nil.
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

// revokeCredit takes the credit of a sender whose delivery-count is still count, and reports whether it has.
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

// collectClaims passes the claims of lost links to bl, and gives that the credit for their answers.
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

// resumeClaims applies the answers that bl has brought. For missing, see dropClaim.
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
	detached bool        // by the peer
	err      *amqp.Error // in that detach
	leaving  bool        // this router is closing the connection
	peerGone bool        // otherwise: the peer has stopped, or the connection is lost
}

func (ce clientEnd) describeEnd() linkEnd {
	lc := ce.conn.lock()
	defer lc.unlock()
	return linkEnd{ce.peerDetached, ce.peerError, lc.leaving, (lc.dead || lc.peerStopped) && !lc.leaving}
}

// A brokerEnd is the link towards a broker, as its binding uses it.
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
			link.in.rights = nil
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

// leaveLossToEnds keeps a relay from settling the deliveries of a link that is private, or can be resumed.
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
	if be.holdsReturns() { // an abandoned link cannot wait for the confirmation
		be.core.withConnLocked(be.in.conn, be.endRevocation)
	}
	be.link.conn.lock()
	if be.link.peerDetached { // an answer needs no reason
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
