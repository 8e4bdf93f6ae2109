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
	r *core
	*link
}

func (b *queueBinding) near() clientEnd { return clientEnd{b.r, b.client} }

// prepare readies a client's link whose attach a waits for a broker.
func (e clientEnd) prepare(a *amqp.Attach, name string) {
	e.conn.lock()
	e.l.KeepCopies(routedCopies) // for the broker link and the attach
	e.conn.unlock()
	switch {
	case e.in == nil:
	case e.conn.remote.Load().tenant != "" || name == "": // RT E43
		e.in.targetAddress = append([]byte(nil), name...)
	default:
		e.in.targetAddress = []byte(a.Target.Address.V)
	}
}

// prepareRelay readies the incoming link of a relay.
func (e clientEnd) prepareRelay(a *amqp.Attach, to queuelink.Address) {
	e.in.depth, e.in.rights = amqp.DepthHeader, nil // the client's router has checked the message
	if to.Claimant != "" {                          // claims are no client's message; the broker's memory limits them
		e.conn.lock()
		e.in.sizeLimit = math.MaxInt
		e.conn.unlock()
	}
	e.in.keepsTags = a.DesiredCapabilities.HasSymbol(queuelink.Resume)
}

func (e clientEnd) takesAnswer(reply *amqp.Attach) bool {
	defer e.conn.lock().unlock()
	return e.l.TakesAnswer(reply)
}

// answer sends the reply to the attach a, unless it does not fit or the link has ended. The event for that end follows.
func (e clientEnd) answer(a, reply *amqp.Attach) (sent, fits bool) {
	e.r.withConnLocked(e.conn, func(s *lockedConn, work *batch) {
		ended := s.dead || e.l.Session.Ended() || e.closed
		fits = ended || e.l.TakesAnswer(reply)
		sent = fits && !ended
		if sent {
			e.l.Attach(reply)
			s.recordTermini(e.link, a)
			e.up = true
			s.interceptors.commits.Attached(e.l)
			s.refreshDirect(e.link, work)
		}
	})
	return sent, fits
}

// fail refuses the pending attach a, or without one detaches the link.
func (e clientEnd) fail(a *amqp.Attach, err *amqp.Error) {
	r, l := e.r, e.link
	r.withConnLocked(l.conn, func(s *lockedConn, work *batch) {
		switch {
		case s.dead || l.l.Session.Ended():
		case a != nil:
			r.sendRefusal(s, l, a, err)
		case l.in != nil:
			l.l.TellAnswer = true // the reader then ends a message that is in progress
			l.l.Detach(true, err)
		default:
			if d := l.direct; d != nil {
				d.cause = clientrule.CutOff
				if err.Condition == queuelink.AckTimeout {
					d.cause, d.overdue = clientrule.TimedOut, l.out.first
				}
			}
			s.closeOut(l.out, work)
			l.l.Detach(true, err)
		}
	})
}

// release separates a link that has ended from its binding. pending is its unanswered attach, or nil.
func (e clientEnd) release(pending *amqp.Attach) {
	r, l := e.r, e.link
	r.withConnLocked(l.conn, func(s *lockedConn, _ *batch) {
		s.clearDirect(l)
		if pending != nil && !s.dead && !l.l.Session.Ended() { // our detach must follow an attach
			r.sendRefusal(s, l, pending, nil)
		}
	})
}

func (e clientEnd) answerDetach(err *amqp.Error) {
	e.r.withConnLocked(e.conn, func(s *lockedConn, _ *batch) {
		if !s.dead && !e.l.Session.Ended() {
			e.l.Detach(true, err)
		}
	})
}

// setCause says why a consumer will end, or with clientrule.Failed that nothing is known.
func (e clientEnd) setCause(cause clientrule.Cause) {
	defer e.conn.lock().unlock()
	if e.direct != nil {
		e.direct.cause = cause
	}
}

// useQueue takes the link out of the address table, so that its credit comes from broker links.
func (e clientEnd) useQueue(end *directEnd) {
	r, l, a := e.r, e.link, end.entry
	var was *addressEntry
	r.withConnLocked(l.conn, func(s *lockedConn, work *batch) {
		l.direct = end
		if in := l.in; in != nil {
			was = in.addr.Swap(a)
			if !s.creditStopped {
				in.endWithholding()
			}
			in.l.Revocable = true
			in.resetWindow()
			s.updateCredit(in)
		} else {
			was, l.out.addr, l.out.ignored = l.out.addr, a, nil
		}
	})
	if a != nil && l.out != nil {
		a.directConsumers.Add(1)
	}
	if !l.bound {
		return
	}
	l.bound = false
	if l.in != nil {
		r.removeProducer(was, l.in)
	} else {
		r.removeConsumer(was, l.out)
	}
}

// useTable is the reverse.
func (e clientEnd) useTable(a *addressEntry) {
	r, l := e.r, e.link
	s := l.conn.lock()
	owned := 0
	if d := l.direct; d != nil && d.kept != nil {
		owned = d.kept.Owned()
	}
	s.clearDirect(l)
	switch in := l.in; {
	case l.closed || s.creditStopped:
		s.unlock()
	case in != nil:
		in.l.Allow(0, false)
		in.l.SetFloor(amqp.Opt[amqp.Serial]{})
		in.resetWindow()
		r.bindProducer(s, in, a)
		in.credit.Remove(uint32(in.pending() + owned)) // their credit is part of the new window
		s.unlock()
		r.updateEdgeProxies(a)
	default:
		r.bindConsumer(s, l.out, a)
	}
	r.scheduleFlush(l.conn)
}

// clearDirect removes the state that a client's link has while it uses broker links.
func (c *lockedConn) clearDirect(l *link) {
	if d := l.direct; d != nil && d.consumer && d.entry != nil {
		d.entry.directConsumers.Add(-1)
	}
	if l.out != nil {
		l.out.leaveTurn()
	}
	l.direct = nil
}

// useLinks gives the link, or one route of an anonymous link, its broker links. kept and route may be nil.
func (e clientEnd) useLinks(kept *outbox.Buffer, route *anonymousRoute, usable []*brokerLink, attaching bool) {
	e.r.withConnLocked(e.conn, func(s *lockedConn, work *batch) {
		if kept != nil {
			kept.HoldForRetired()
		}
		if route != nil {
			route.links = usable
		} else if d := e.direct; d != nil {
			d.links, d.attaching = usable, attaching
			s.refreshDirect(e.link, work)
		}
	})
}

// revokeCredit takes the credit of a sender whose delivery-count is still count, and reports whether it has.
func (e clientEnd) revokeCredit(count amqp.Serial) (idle bool) {
	e.r.withConnLocked(e.conn, func(s *lockedConn, _ *batch) {
		idle = e.l.Received() == count
		if idle && e.direct != nil && !e.closed {
			e.l.SetLimit(count)
			s.updateCredit(e.in)
		}
	})
	return idle
}

func (e clientEnd) cutOff(x *brokerLink) {
	e.r.withConnLocked(e.conn, func(s *lockedConn, work *batch) { s.cutOff(x, work) })
}

// collectClaims passes the claims of lost links to x, and gives that the credit for their answers.
func (e clientEnd) collectClaims(x *brokerLink, from []*brokerLink) (claims queuelink.Claims, messages int) {
	e.r.withConnLocked(e.conn, func(_ *lockedConn, work *batch) {
		for _, lost := range from {
			for group, arrived := range lost.groups {
				x.noteGroup(group, arrived)
			}
			x.claimed = append(x.claimed, lost.claims...)
		}
		for group, arrived := range x.groups {
			mark := queuelink.NewMark(0, arrived, 0)
			mark.Group = group
			claims = claims.Add(mark)
		}
		for _, c := range x.claimed {
			mark := c.mark
			if consumes(c.state) {
				mark.Stamp |= queuelink.Consumed
			} else if c.txn != nil {
				mark.Stamp |= queuelink.Enlisted
			}
			claims = claims.Add(mark)
		}
		messages = len(x.claimed)
		x.publishOffer(uint32(len(x.claimed)), false, work)
	})
	return claims, messages
}

// resumeClaims applies the answers that x has brought. For missing, see dropClaim.
func (e clientEnd) resumeClaims(x *brokerLink) (missing int) {
	e.r.withConnLocked(e.conn, func(s *lockedConn, work *batch) {
		for _, c := range x.claimed {
			if c.answer == nil {
				missing += s.dropClaim(x.out, c, work)
			} else {
				s.resumeClaim(x, c, work)
			}
		}
		x.claimed, x.answered = nil, 0
	})
	return missing
}

func (e clientEnd) dropClaims(x *brokerLink) (missing int) {
	e.r.withConnLocked(e.conn, func(s *lockedConn, work *batch) {
		for _, c := range x.claims {
			missing += s.dropClaim(x.out, c, work)
		}
		x.claims = nil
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

func (e clientEnd) describeEnd() linkEnd {
	s := e.conn.lock()
	defer s.unlock()
	return linkEnd{e.peerDetached, e.peerError, s.leaving, (s.dead || s.peerStopped) && !s.leaving}
}

// A brokerEnd is the link towards a broker, as its binding uses it.
type brokerEnd struct {
	r *core
	*brokerLink
}

func (x *brokerLink) far() brokerEnd { return brokerEnd{x.binding.r, x} }

// start connects a link, whose attach a has been sent, to the forwarding path.
func (e brokerEnd) start(a *amqp.Attach) {
	x, link, b := e.brokerLink, e.link, e.binding
	e.r.withConnLocked(link.conn, func(c *lockedConn, _ *batch) {
		link.brokerLink = x
		link.direct = &directEnd{links: []*brokerLink{x}, relay: b.Kind == bindstate.Relay, external: x.private}
		if x.lastHop != nil { // for the address's statistics
			link.showAt(x.entry)
		}
		if link.in != nil {
			link.in.depth, link.in.rights, link.in.fromQueue, link.l.Revocable = amqp.DepthHeader, nil, true, true
			link.in.keepsTags, link.in.prefersWhole = a.DesiredCapabilities.HasSymbol(queuelink.Resume), x.feedsClient
			return
		}
		if b.kept != nil {
			link.out.onLoss = returnOnLoss
		}
		if !link.out.closed {
			c.joinBacklog(link.out, backlogOwner(a))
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
func (e brokerEnd) leaveLossToEnds() {
	e.r.withConnLocked(e.out.conn, func(*lockedConn, *batch) {
		if !e.out.closed {
			e.out.onLoss = ignoreOnLoss
		}
	})
}

// open lets the link carry deliveries, after the broker's attach a.
func (e brokerEnd) open(a *amqp.Attach) {
	e.r.withConnLocked(e.link.conn, func(s *lockedConn, work *batch) {
		e.link.up = !e.link.closed
		s.recordTermini(e.link.link, a)
		s.refreshDirect(e.link.link, work)
	})
}

func (e brokerEnd) withdrawCredit() {
	e.r.withConnLocked(e.out.conn, func(_ *lockedConn, work *batch) { e.publishOffer(e.arrived, false, work) })
}

// idle reports whether the link can be detached without losing a delivery or an outcome.
func (e brokerEnd) idle() bool {
	clientGone := e.binding.client.removed
	if clientGone && !e.binding.isSender() {
		return !e.holdsReturns()
	}
	e.in.conn.lock()
	routed, unsettled := e.routed, e.in.counts.Unsettled
	awaited := !clientGone || e.private || (e.binding.kept != nil && e.binding.kept.Len() > 0)
	e.in.conn.unlock()
	e.out.conn.lock()
	defer e.out.conn.unlock()
	if !e.binding.isSender() {
		return unsettled == 0
	}
	return e.arrived == routed && e.out.queue.n == 0 && (!awaited || e.out.first == nil)
}

func (e brokerEnd) sendDetach(err *amqp.Error) {
	if e.holdsReturns() { // an abandoned link cannot wait for the confirmation
		e.r.withConnLocked(e.in.conn, e.endRevocation)
	}
	e.link.conn.lock()
	if e.link.peerDetached { // an answer needs no reason
		err = nil
	}
	e.link.conn.unlock()
	e.link.Detach(true, err)
}

func (r *core) setFull(l *link, full bool) {
	r.withConnLocked(l.conn, func(s *lockedConn, _ *batch) {
		if !s.dead && !l.closed {
			queuelink.SetFull(l.l, full)
		}
	})
}
