package router

import (
	"cmp"
	"sync/atomic"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/ratelimit"
	"qdrouter/router/internal/incident"
)

// A message is "held" from its arrival until its next hop has it, if nobody would send it again: it is
// presettled, the router has settled it, or its sender has closed in order. A stop waits for the held
// messages, and reports those that the router has dropped since the stop began (CFG A28b).
//
// Forwarding keeps no total. Router.Held walks the outboxes, the link queues and the output buffers,
// and each place that drops a held message calls noteLost.

// Held is the number of held messages at one moment.
type Held struct {
	Count   int
	AtEdges int // the part of Count that rate-limited edge routers have yet to send here
	// IsDelayed reports that some of the messages wait for a queue or a rate limit. Those may move after a
	// pause of any length, whereas a consumer that takes nothing has stalled.
	IsDelayed bool
}

// stopState is what a router records during its stop.
type stopState struct {
	begun atomic.Bool
	lost  atomic.Int64 // the held messages that were dropped since then

	// Owned by the core.
	senders []uint64 // the connections with presettled senders, in the order of their departures
	gone    int      // how many connections at the start of senders have ended
}

// beginStop starts the count of lost messages. It marks the clients' addresses that have a destination,
// and so keeps them in the table. Any goroutine may call it.
func (r *Router) beginStop() {
	r.tableMu.RLock()
	defer r.tableMu.RUnlock()
	for key, a := range r.table {
		if (a.isOfClients() || key == address.Beyond) && a.deliverable() {
			a.servedAtStop.Store(true)
		}
	}
	r.stop.begun.Store(true)
}

// noteLost counts n held messages that will not reach their next hop, if the router is stopping.
func (r *Router) noteLost(n int) {
	if n > 0 && r.stop.begun.Load() {
		r.stop.lost.Add(int64(n))
	}
}

// noteLostOn counts n held messages that a link drops. An edge router also reports those that end with a link
// of its uplink, because no interior router can count them.
func (lc *lockedConn) noteLostOn(out *outLink, n int) {
	lc.r.noteLost(n)
	if isReported := out.backlog != nil || out.isRateLimited(); out.closed && !isReported {
		lc.reportUnsent(out.target, n)
	}
}

// noteOutputLost counts the held messages in the output buffers of a connection that has ended.
func (lc *lockedConn) noteOutputLost() {
	lc.r.noteLost(lc.output.unwritten())
	lc.reportUnsent("", lc.output.unwritten())
}

// reportUnsent reports n held messages as dropped, if the connection is an uplink.
func (lc *lockedConn) reportUnsent(to string, n int) {
	if n > 0 && lc.isUplink() {
		lc.r.NoteFailure(Failure{What: incident.MessagesDropped, Address: to, Count: uint64(n), Reason: "they had not been sent when their link on the uplink ended"})
	}
}

// noteUndeliverable counts a presettled message that has found no destination, if a stop is to blame. An edge
// router also reports those that it drops between two uplinks, which no interior router can count.
func (cr *connReader) noteUndeliverable(m *message) {
	r := cr.r
	r.noteLost(oneIf(r.stop.begun.Load() && m.isLostToStop()))
	path := cmp.Or(m.in.beyond, m.to)
	if path != nil && path.servedBeyond.Load() && m.refusal == nil && (m.to == nil || m.to.hasOneConsumerPerMessage()) {
		if cr.withoutUplink.in != m.in {
			cr.reportWithoutUplink()
		}
		cr.withoutUplink.in = m.in
		cr.withoutUplink.count++
	}
}

// linkDrops counts the consecutive dropped messages of one link, so that a read reports them together.
type linkDrops struct {
	in    *inLink
	count uint64
}

// reportWithoutUplink reports what noteUndeliverable has counted. A stopping router logs a total instead.
func (cr *connReader) reportWithoutUplink() {
	if d := cr.withoutUplink; d.count > 0 && !cr.r.stopping.Load() {
		cr.r.NoteFailure(Failure{What: incident.MessagesDropped, Address: string(d.in.targetAddress), Count: d.count, Reason: "the edge router had lost its uplink, and had no consumer for them"})
	}
	cr.withoutUplink = linkDrops{}
}

// noteCrossedDetach counts a presettled message that an edge router's uplink has sent to an address
// before it has learned that the address's last consumer has left. A multicast was not meant for that consumer alone.
func noteCrossedDetach(l *amqp.Link) {
	if in, ok := l.Owner.(*inLink); ok && in.isEdgeProxy() {
		a := in.addr.Load()
		in.conn.r.noteLost(oneIf(a == nil || a.hasOneConsumerPerMessage()))
	}
}

// Lost returns the number of held messages that the router has dropped since its stop began. It is
// final after Close.
func (r *Router) Lost() int { return int(r.stop.lost.Load()) }

// Held counts the held messages. During a stop, it also lifts the rate limits of edge routers, and asks
// them for their backlogs.
func (r *Router) Held() (h Held) {
	r.callCore(func(co *core) {
		for _, c := range co.allConns() {
			connHost{c}.Do(func() { c.locked.addHeld(&h) })
		}
		for _, bindings := range co.queueBindings.byName {
			for qb := range bindings {
				if qb.kept != nil {
					qb.client.conn.lock()
					h.Count += qb.kept.Owned()
					h.IsDelayed = h.IsDelayed || qb.kept.Owned() > 0
					qb.client.conn.unlock()
				}
			}
		}
	})
	return h
}

// addHeld adds the held messages on their way to and from the connection's peer. The messages of a paused
// reader are unparsed, and count as one.
func (lc *lockedConn) addHeld(h *Held) {
	backlog := lc.edgeBacklog()
	atEdge := max(backlog.Messages, backlog.Links) // an edge router that has not answered yet may have some
	outgoing, isDelayed := lc.countOutgoing()
	h.Count += atEdge + outgoing + oneIf(lc.paused.Load())
	h.AtEdges += atEdge
	h.IsDelayed = h.IsDelayed || isDelayed
}

// countOutgoing returns the number of held messages that wait for the connection's peer, and Held.IsDelayed
// for them.
func (lc *lockedConn) countOutgoing() (held int, isDelayed bool) {
	lc.forEachLink(func(l *link) {
		if out := l.out; out != nil {
			n := out.countHeld()
			held, isDelayed = held+n, isDelayed || (n > 0 && (out.isRateLimited() || out.leadsToBroker()))
		}
	})
	return held + lc.output.unwritten(), isDelayed
}

// edgeBacklog ends the rate limit of an edge router during a stop, and returns the backlog that the limit
// has left there.
func (lc *lockedConn) edgeBacklog() (left ratelimit.Backlog) {
	if lc.opts.Role == RoleEdge && lc.r.stop.begun.Load() {
		lc.interceptors.limiter.Lift(&left)
	}
	return left
}

// countHeld returns the number of held messages in the link's queue. An outbox counts its own, whose
// copies on a broker link are unsettled and no orphans.
func (out *outLink) countHeld() (n int) {
	for it := range out.queue.all() {
		isLeft := it.copy != nil && it.copy.isOrphan() && it.copy.d.in.leftInOrder()
		n += oneIf(out.holds(it.settled || isLeft, it.own))
	}
	return n
}

// holds reports whether a copy on the link is a held message. The router's own messages are not, nor those
// of the protocols between routers.
func (out *outLink) holds(settled, own bool) bool {
	return settled && !own && !out.isUrgent() && !out.carriesLists
}

// isOfClients reports whether the address may lead to a client, as far as its name shows.
func (a *addressEntry) isOfClients() bool {
	return a.key.Class() == address.Mobile || a.key.Class() == address.Edge || a.isDynamicSource()
}

// isLostToStop reports whether a stop is to blame for a message that has found no destination: its address
// had one when the stop began, or has one now. Other messages would be dropped without the stop too.
func (m *message) isLostToStop() bool {
	a, uplink := m.to, m.in.beyond
	switch {
	case m.in.control, a != nil && !a.isOfClients():
		return false
	case m.route != nil, m.routed != nil, m.in.isRouted(), m.in.usesQueue(), uplink != nil && uplink.servedAtStop.Load():
		return true
	case a == nil: // a link route that has lost its destination refuses the message
		return m.refusal != nil && m.in.conn.r.mayHaveLinkRoutes()
	}
	return a.servedAtStop.Load() || a.deliverable()
}

// settledOutput counts the messages that a connection has encoded as settled, as they pass through its
// two output buffers.
type settledOutput struct {
	encoded uint64
	taken   uint64 // the value of encoded when the latest write started
	written uint64 // the value of taken when the latest write succeeded
}

func (o *settledOutput) unwritten() int { return int(o.encoded - o.written) }

// hasUntakenOutput reports whether held messages may still be in the socket's send buffer.
func (lc *lockedConn) hasUntakenOutput() bool { return lc.output.encoded > 0 && lc.wire.Untaken() > 0 }

// cutAtStop closes the socket of a peer that has not closed in time. The messages in the socket's send
// buffer count as one, because only their bytes are known.
func (c *Conn) cutAtStop() {
	lc := c.lock()
	c.r.noteLost(oneIf(!lc.dead && lc.output.unwritten() == 0 && lc.hasUntakenOutput()))
	lc.unlock()
	c.wire.Cut()
}

// sendsPresettled reports whether presettled messages for clients' addresses or link routes have arrived
// on the link. It runs in the core, with the connection locked.
func (l *link) sendsPresettled() bool {
	if l.in == nil || l.counts.Presettled == 0 || l.isInterRouter() {
		return false
	}
	a := l.in.addr.Load()
	return l.in.anonymous || l.isRouted() || (a != nil && (a.getsProxy() || a.isDynamicSource()))
}

// bringsPresettled is sendsPresettled, but includes the data links from other interior routers.
func (l *link) bringsPresettled() bool {
	if l.in != nil && l.isInterRouter() {
		return !l.in.control && l.counts.Presettled > 0
	}
	return l.sendsPresettled()
}

// takesPresettled reports whether the link has been given presettled messages, and further ones would be
// lost without it. It runs in the core, with the connection locked.
func (l *link) takesPresettled() bool {
	out := l.out
	if !l.wasGivenPresettled() {
		return false
	}
	if !out.sharesAddress() {
		return out.isRouted()
	}
	isReplaceable := out.addr.hasOneConsumerPerMessage() && len(out.addr.fwd.Load().remotes) > 0
	return out.addr.getsProxy() && !isReplaceable
}

func (l *link) wasGivenPresettled() bool {
	return l.out != nil && (l.counts.Presettled > 0 || (l.out.queue.n > 0 && l.out.queue.at(0).settled))
}

// takesPresettledReplies reports whether the link is the consumer of a dynamic address, and has been given
// presettled messages.
func (l *link) takesPresettledReplies() bool {
	return l.wasGivenPresettled() && l.out.bound && !l.out.removed && l.out.addr.isDynamicSource()
}

// isNextHopOfPresettled reports whether the connection must outlast those of presettled senders. A client
// that sends presettled requests need not: it leaves before their consumer, and awaits its replies.
func (c *Conn) isNextHopOfPresettled() bool {
	return c.hasLink((*link).takesPresettled) || (c.hasLink((*link).takesPresettledReplies) && !c.hasLink((*link).sendsPresettled))
}

// hasLink reports whether f is true for one of the connection's links. It locks the connection.
func (c *Conn) hasLink(f func(*link) bool) (found bool) {
	c.lock().forEachLink(func(l *link) { found = found || f(l) })
	c.unlock()
	return found
}

// departureRank orders the connections at a stop, so that each leaves after those whose messages it takes.
// A connection that both sends and takes presettled messages has the rank 1.
func (c *Conn) departureRank() int {
	isNextHop := c.isNextHopOfPresettled() || (c.isOnlyPathToQueues() && c.hasLink((*link).servesOwnSender))
	return oneIf(isNextHop) + oneIf(isNextHop && !c.hasLink((*link).sendsPresettled))
}

// addDeparture records the start of a connection's departure, and returns the number of connections with
// presettled senders that have started theirs before.
func (s *stopState) addDeparture(c *Conn) (earlier int) {
	earlier = len(s.senders)
	if s.begun.Load() && c.hasLink((*link).sendsPresettled) {
		s.senders = append(s.senders, c.opts.ID)
	}
	return earlier
}

// hasSendersAmong reports whether one of the first n connections in stopState.senders is still open.
func (co *core) hasSendersAmong(n int) bool {
	s := &co.stop
	for s.gone < len(s.senders) && co.open.all[s.senders[s.gone]] == nil {
		s.gone++
	}
	return s.gone < n
}
