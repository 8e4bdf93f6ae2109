package router

import (
	"errors"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/departure"
	"qdrouter/internal/queuelink"
	"qdrouter/internal/timing"
	"qdrouter/router/internal/credit"
)

// This file closes a connection gracefully, so that its client can reconnect without losing work.
// Package departure decides the steps of such a "departure".

// commitWait is the time limit of a graceful close that has no deadline of its own.
const commitWait = 35 * time.Second

// departureSteps is the delay between two steps of a graceful close.
var departureSteps = timing.Backoff{First: 5 * time.Millisecond, Max: 50 * time.Millisecond}

// A runningDeparture is a graceful close in progress, with its start time on the router's clock.
// The core owns it.
type runningDeparture struct {
	departure.Departure
	start int64
}

// closeGracefully starts the graceful close of a connection, at a router's listener or at a
// listener of role broker. If a graceful close is in progress, plan may shorten it. It reports
// whether the connection is open.
func (co *core) closeGracefully(id uint64, plan departure.Plan) (open bool) {
	co.connMu.Lock()
	c := co.conns[id] // Not co.open: a token may expire before the core has handled the connection's open.
	co.connMu.Unlock()
	v := co.visitors.get(id)
	d := &runningDeparture{start: co.now()}
	d.Departure = departure.Departure{Plan: plan, Farewell: co.farewell(), Closed: func() {
		co.logf("ROUTER_CORE", Info, "[C%d] Connection closed to make the client reconnect", id)
		if c != nil {
			c.closedForReconnect.Store(true)
			co.noteLost(c.locked.edgeBacklog().Messages)
		}
	}}
	switch {
	case c != nil && c.departure != nil:
		c.departure.Shorten(plan, time.Duration(d.start-c.departure.start))
	case c != nil:
		h := &departingConn{connHost: connHost{c}, startSecond: uint32(d.start / int64(time.Second)), earlierSenders: co.stop.addDeparture(c)}
		d.Host, c.departure = h, d
		lc := c.lock()
		h.repliesDue = lc.counts.LastDelivery + int64(departure.ReplyWait)
		lc.leaving = true
		lc.unlock()
		co.stepDeparture(d, 0)
	case v != nil && v.departure != nil:
		v.departure.Shorten(plan, time.Duration(d.start-v.departure.start))
	case v != nil:
		d.Host, v.departure = v.conn.Departure(), d
		v.leaving.Store(true)
		co.stepDeparture(d, 0)
	}
	return c != nil || v != nil
}

// farewell returns the description in the close frame of a graceful close that has no reason of its
// own.
func (co *core) farewell() string {
	if co.stopsBrokers {
		return ShuttingDown
	}
	return "an operator has asked the client to reconnect"
}

func (co *core) stepDeparture(d *runningDeparture, waited time.Duration) {
	hadCredit := d.GivesCredit()
	if h, ok := d.Host.(*departingConn); ok && co.stopsBrokers {
		d.IsNeeded, d.Held = false, 0
		if hadCredit {
			d.IsNeeded, d.Held = h.observeStop(co)
		}
	}
	again := d.Step(time.Duration(co.now() - d.start))
	// Restart the backoff: an edge router loses the presettled messages that it receives from now
	// until the close.
	if hadCredit && !d.GivesCredit() {
		waited = 0
	}
	if wait := departureSteps.Next(waited); again {
		co.after(wait, func() { co.stepDeparture(d, wait) })
	}
}

// departingConn lets package departure close one of the router's connections gracefully. It
// implements departure.Host. The core owns it.
type departingConn struct {
	connHost
	receivers   []*outLink // receivers that stopReceivers has yet to stop
	private     []*link    // links to external brokers that pausePrivate has yet to pause
	startSecond uint32
	repliesDue  int64

	earlierSenders int  // how many connections with presettled senders a stop has sent away before this one
	awaitsSenders  bool // one of those is still open, and this connection may take its messages
	isOwnSource    bool // the peer is a client of a stopping router, and itself sends presettled messages
}

// observeStop reports whether messages of other clients may yet need the connection (CFG A28e), and how many
// held messages wait for it.
func (h *departingConn) observeStop(co *core) (isNeeded bool, held int) {
	c := h.c
	h.awaitsSenders = co.hasSendersAmong(h.earlierSenders) && c.isNextHopOfPresettled()
	h.isOwnSource = c.servesClients() && c.hasLink((*link).sendsPresettled)
	servesSenders := c.isOnlyPathToQueues() && c.flushOwnSenders()
	lc := c.lock()
	defer lc.unlock()
	held, _ = lc.countOutgoing()
	return h.awaitsSenders || servesSenders, held
}

// keepsForSenders reports whether the link must stay bound, because senders that have yet to leave may need it.
// For the client's own senders, the link would stay until the close, which would interrupt unsettled deliveries.
func (h *departingConn) keepsForSenders(out *outLink) bool {
	return (h.awaitsSenders || (h.isOwnSource && out.first == nil)) && out.takesPresettled()
}

func (h *departingConn) Peer() departure.Peer {
	c := h.c
	return departure.Peer{
		Conn: c.locked.eng, Transactions: c.locked.interceptors.followed, Traits: c.remote.Load().traits,
		IsRouter: c.opts.Role.OfRouters(), StopRelaying: h.stopRelaying,
	}
}

func (h *departingConn) StopDeliveries() (inFlight bool) {
	if len(h.receivers)+len(h.private) > 0 {
		return true
	}
	h.c.locked.forEachLink(func(l *link) {
		switch out := l.out; {
		case l.needsPause():
			h.private = append(h.private, l)
		case out == nil, h.keepsForSenders(out):
		case out.hasBinding() && queuelink.IsTemporary(out.binding.name) && h.c.r.now() < h.repliesDue:
			inFlight = true
		case out.relaysToEdge() && h.staysBound(out, false):
		case out.takesFromQueue(), out.sharesAddress():
			h.receivers = append(h.receivers, out)
		case out.bound && !out.removed:
			inFlight = h.c.r.now() < h.repliesDue
		}
	})
	if len(h.receivers) > 0 {
		h.c.r.postCall(h.stopReceivers)
	}
	if len(h.private) > 0 {
		h.c.r.postCall(h.pausePrivate)
	}
	return inFlight || len(h.receivers)+len(h.private) > 0
}

// relaysToEdge reports whether the link carries an ordinary address's messages to the other end of
// an edge connection. departure.EdgeLink decides whether such a link stays bound during a graceful
// close.
func (out *outLink) relaysToEdge() bool {
	return out.conn.opts.Role == RoleEdge && !out.hasBinding() && out.sharesAddress()
}

func (h *departingConn) staysBound(out *outLink, unsettledAtClose bool) bool {
	a := out.addr
	fromWaypoint := a.key.Class() == address.Mobile && a.key[1] != '0' && a.key[1] != address.FallbackPhase
	return departure.EdgeLink{
		Multicast:   a.distribution() == Multicast && !fromWaypoint,
		Replaceable: fromWaypoint || len(a.fwd.Load().remotes) > 0,
		Backlog:     out.queue.n > 0 && h.c.r.now() >= h.repliesDue,
		Unsettled:   unsettledAtClose,
	}.StaysBound()
}

// stopRelaying unbinds the links of an edge connection that must not stay bound until the close,
// and reports whether that is still in progress. It implements departure.Peer.StopRelaying.
func (h *departingConn) stopRelaying() (inProgress bool) {
	if h.c.opts.Role != RoleEdge {
		return false
	}
	if len(h.receivers) > 0 {
		return true
	}
	h.c.locked.forEachLink(func(l *link) {
		out := l.out
		if out != nil && out.relaysToEdge() && !h.keepsForSenders(out) && !h.staysBound(out, out.first != nil || out.queue.n > 0) {
			h.receivers = append(h.receivers, out)
		}
	})
	if len(h.receivers) == 0 {
		return false
	}
	h.c.r.postCall(h.stopReceivers)
	return true
}

// needsPause reports whether the link is a client's own link to an external broker that must be
// paused before a graceful close. Otherwise the broker would get the messages in flight twice.
// While the router stops, FlushQueues handles the senders at this router instead.
func (l *link) needsPause() bool {
	bl := l.brokerLink
	isActivePrivate := bl.isPrivate() && !l.closed && !l.queueEnd.paused
	return isActivePrivate && !(bl.binding.core.stopsBrokers && bl.binding.isOwnSender())
}

func (h *departingConn) pausePrivate(co *core) {
	co.withConnLocked(h.c, func(lc *lockedConn, b *batch) {
		for _, l := range h.private {
			if l.needsPause() {
				lc.pauseBrokerLink(l, true, b)
			}
		}
	})
	h.private = nil
}

func (out *outLink) takesFromQueue() bool {
	return out.hasBinding() && out.usesQueue() && !out.queueEnd.paused
}

// sharesAddress reports whether the link consumes from an ordinary address, so that a graceful
// close can leave its messages to other consumers. It is false at a dynamic source, where the
// client may be waiting for replies.
func (out *outLink) sharesAddress() bool {
	return out.bound && !out.removed && !out.addr.isDynamicSource()
}

// stopReceivers pauses receivers or removes them from their addresses, linksPerStep at a time,
// because there may be a hundred thousand.
func (h *departingConn) stopReceivers(co *core) {
	n := min(len(h.receivers), linksPerStep)
	for _, out := range h.receivers[:n] {
		co.withConnLocked(h.c, func(lc *lockedConn, b *batch) {
			if out.takesFromQueue() {
				out.queueEnd.paused = true
				lc.refreshQueueEnd(&out.link, b)
			}
		})
		if out.sharesAddress() {
			out.bound = false
			co.removeConsumer(out.addr, out)
		}
	}
	h.receivers = h.receivers[n:]
	if len(h.receivers) > 0 {
		co.postCall(h.stopReceivers)
	}
}

func (h *departingConn) StopCredit() {
	h.c.locked.interceptors.commits.ReturnParked()
	lc := &h.c.locked
	lc.creditStopped = true
	lc.forEachLink(func(l *link) {
		if in := l.in; in != nil && !in.isRouted() && !in.toCoordinator {
			in.credit.Hold(credit.Closing)
			if !lc.rejectsDrain && !in.amqp.Draining && in.amqp.CreditOut() > 0 {
				in.amqp.Draining = true
				in.amqp.FlowDue()
			}
		}
	})
}

func (h *departingConn) IsBusy(l *amqp.Link) bool {
	switch k := l.Owner.(type) {
	case *inLink:
		return k.first != nil
	case *outLink:
		// Deliveries to an edge router keep arriving, so only deliveries from before the start of
		// the graceful close are awaited.
		return k.queue.n > 0 || (k.first != nil && (!k.relaysToEdge() || k.first.d.arrivedAt <= h.startSecond))
	}
	return false
}

// IsReading includes the bytes that a pause of the reader has left in the socket.
func (h *departingConn) IsReading() bool {
	c := h.c
	return c.parsing.Load() || c.paused.Load() || (c.resumedAt.Load() != 0 && c.wire.Unread())
}

func (h *departingConn) CloseWrite() bool {
	lc := h.c.lock()
	written := !lc.writing && len(lc.eng.Out) == 0 && !lc.hasUntakenOutput()
	lc.unlock()
	if !written {
		return false
	}
	err := errors.ErrUnsupported
	if half, ok := h.c.wire.(interface{ CloseWrite() error }); ok {
		err = half.CloseWrite()
	}
	if err != nil {
		h.c.wire.Cut()
	}
	return true
}

func (h *departingConn) Cut() { h.c.cutAtStop() }

// closeAtShutdown ends a connection at once (CFG A28).
func (c *Conn) closeAtShutdown() {
	connHost{c}.Do(func() {
		lc := &c.locked
		lc.interceptors.commits.ReturnParked()
		lc.eng.Seal(false) // presettled messages that cross the close must be counted as lost
		isOpenClient := c.hasOpened() && c.opts.Incoming && c.servesClients()
		if isOpenClient && c.remote.Load().traits.StallsAtClose {
			c.closedForReconnect.Store(true)
			lc.eng.Mute()
			lc.cutAfterFlush = true
		}
		lc.eng.Dismiss(&amqp.Error{Condition: amqp.ErrCondConnectionForced, Description: ShuttingDown})
	})
}

// forEachLink calls f for each link of the connection.
func (lc *lockedConn) forEachLink(f func(*link)) {
	lc.eng.Sessions(func(s *amqp.Session) {
		s.Links(func(l *amqp.Link) {
			switch k := l.Owner.(type) {
			case *inLink:
				f(&k.link)
			case *outLink:
				f(&k.link)
			}
		})
	})
}
