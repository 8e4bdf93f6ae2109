package linkstate

import (
	"slices"
	"time"
)

// A link is an outgoing control link. HELLO is sent on all links, and incoming HELLOs reveal the
// router at the other end of each.
type link struct {
	id           LinkID
	cost         int64
	age          int       // position in the order in which links came up
	node         *node     // the neighbour; nil until a HELLO that lists this router has arrived
	acknowledged string    // the id of the router whose first HELLO on this link has been answered
	refreshed    time.Time // when the last HELLO that lists this router arrived; see also KeepAlive
	listed       bool      // the latest HELLO lists this router
	echoes       int       // HELLOs received with this router's own id and instance
}

// linkUp registers a control link and sends a HELLO on it at once. 1.19 waits for the next tick, so
// two 1.19 routers need up to three ticks to become neighbours. A 1.19 router answers only at its
// ticks, but accepts a HELLO at any time.
func (e *Engine) linkUp(ev LinkUp) {
	e.links[ev.Link] = &link{id: ev.Link, cost: max(1, ev.Cost), age: e.nextAge()}
	e.sendHelloOn(ev.Link)
}

// nextAge numbers links by the order in which they came up.
func (e *Engine) nextAge() int {
	e.linkCount++
	return e.linkCount
}

// linkDown forgets a control link, and drops its neighbour if that was its last link (IR 1.11). The
// first loss after a tick is advertised at once, and later ones wait for the next tick. Several
// losses in a row, as when a host dies, therefore cause only two computations.
func (e *Engine) linkDown(id LinkID) {
	l := e.links[id]
	if l == nil {
		return
	}
	delete(e.links, id)
	e.logf(moduleLS, Debug, "Link to Neighbor Router Lost - link_tag=%d", id)
	n := l.node
	if n == nil {
		return
	}
	e.unlink(l)
	if n.link == nil && !e.advertisedLoss {
		e.advertisedLoss = true
		if e.commitChanges() {
			e.sendRA()
		}
		e.sendRequests()
	}
}

// discountPause subtracts a period in which this router was paused from the ages of other routers'
// messages. The messages that they sent during the pause have not been read yet.
func (e *Engine) discountPause(late time.Duration) {
	younger := func(at *time.Time) {
		*at = at.Add(late)
		if at.After(e.now) {
			*at = e.now
		}
	}
	for i := range e.heard {
		younger(&e.heard[i].at)
	}
	for _, l := range e.links {
		younger(&l.refreshed)
	}
	for _, n := range e.nodes {
		younger(&n.refreshedAt)
		younger(&n.lsr.since)
		younger(&n.mar.since)
		if !n.regressedAt.IsZero() {
			younger(&n.regressedAt)
		}
	}
}

// tickHello expires the routers that are no longer heard, and sends a HELLO on all links if one is
// due.
func (e *Engine) tickHello() {
	e.heard = slices.DeleteFunc(e.heard, func(h heardRouter) bool {
		old := e.now.Sub(h.at) > e.cfg.HelloMaxAge
		if old {
			e.logf(moduleHello, Trace, "HELLO peer expired: %s", h.id)
			for _, l := range e.links {
				if l.acknowledged == h.id {
					l.acknowledged = ""
				}
			}
		}
		return old
	})
	e.ticks++
	if time.Duration(e.ticks-e.helloTicks)*tickInterval < e.cfg.HelloInterval {
		return
	}
	e.helloTicks = e.ticks
	e.sendHelloOn(0)
}

// sendHelloOn sends a HELLO on one link, or on all links if on is 0. It sends nothing before
// cfg.Start.
func (e *Engine) sendHelloOn(on LinkID) {
	if e.now.Before(e.cfg.Start) {
		return
	}
	seen := make([]string, len(e.heard))
	for i, h := range e.heard {
		seen[i] = h.id
	}
	m := &Hello{ID: e.cfg.ID, Version: protocolVersion, Area: defaultArea, Instance: e.cfg.Instance, Seen: seen}
	e.emit(Send{Scope: ToNeighbours, Link: on, Message: m})
	e.logf(moduleHello, Trace, "SENT: %s", m)
}

// detectClone counts a HELLO with this router's own id and instance, and reports whether it comes
// from another router that started in the same second. A router that is connected to itself hears
// itself on two links, and is not a clone.
func (e *Engine) detectClone(id LinkID) bool {
	l := e.links[id]
	if l == nil {
		return false
	}
	l.echoes++
	for _, other := range e.links {
		if other != l && other.echoes > 0 {
			return false
		}
	}
	return l.echoes > 2
}

// helloReceived records that the sender was heard, and answers its first HELLO on the link
// (IR 2.7). If the HELLO lists this router, the sender becomes or stays a neighbour. Another router
// with this router's id is reported once as a Duplicate. A HELLO on a connection that has no
// outgoing control link yet is ignored, because it could not be answered.
func (e *Engine) helloReceived(id LinkID, m *Hello) {
	if m.ID == e.cfg.ID {
		if !e.dupReported && (m.Instance != e.cfg.Instance || e.detectClone(id)) {
			e.dupReported = true
			e.logf(moduleHello, Critical, "Detected Neighbor Router with a Duplicate ID - %s", m.ID)
			e.emit(Duplicate{m.ID, 0, id})
		}
		return
	}
	l := e.links[id]
	if l == nil {
		return
	}
	i := slices.IndexFunc(e.heard, func(h heardRouter) bool { return h.id == m.ID })
	if i < 0 {
		e.heard = append(e.heard, heardRouter{m.ID, e.now})
	} else {
		e.heard[i].at = e.now
	}
	if l.acknowledged != m.ID { // the peer needs a HELLO that lists it before it accepts this router as a neighbour
		l.acknowledged = m.ID
		e.sendHelloOn(id)
	}
	l.listed = slices.Contains(m.Seen, e.cfg.ID)
	if !l.listed {
		return
	}
	if o := e.byID[m.ID]; (o == nil || o.link == nil) && e.local.flush(e) {
		// Announce pending address changes before the new neighbour is added. It will request the
		// full list, and a differential MAU would leave it with a sequence gap.
		e.owedRA = true
	}
	n := e.learnNode(m.ID, m.Version, m.Instance)
	if l.node != n {
		if l.node != nil {
			e.unlink(l)
		}
		l.node = n
		n.links = append(n.links, l)
	}
	l.refreshed = e.now
	e.chooseLink(n)
	// After a pause, the HELLOs of an exited process may be read after an RA of its successor,
	// which arrived on another link.
	late := m.Instance == n.formerInstance && e.now.Sub(n.restartedAt) < tickInterval
	if !late {
		e.checkInstance(n, m.Instance, m.Version, id)
	}
}

// KeepAlive postpones the expiry of a link's neighbour, as if its latest HELLO had arrived at the
// time from, which may be in the future. The owner calls it when other data has arrived, behind
// which the next HELLO may be queued (IR 2.7). It does not restore a neighbour that has expired.
func (e *Engine) KeepAlive(id LinkID, from time.Time) {
	l := e.links[id]
	if l == nil {
		return
	}
	if l.listed && from.After(l.refreshed) {
		l.refreshed = from
	}
	for i, h := range e.heard {
		if h.id == l.acknowledged && from.After(h.at) {
			e.heard[i].at = from
		}
	}
}

// unlink removes a link from its neighbour, which then uses another link if it has one.
func (e *Engine) unlink(l *link) {
	n := l.node
	l.node = nil
	n.links = slices.DeleteFunc(n.links, func(o *link) bool { return o == l })
	e.chooseLink(n)
}

// chooseLink sets n.link to the cheapest of a neighbour's links, and among equals the oldest
// (IR 1.11). Without links, n ceases to be a neighbour. After a change it updates this router's
// link state and reports the routes. 1.19 uses the link with the latest HELLO.
func (e *Engine) chooseLink(n *node) {
	var best *link
	for _, l := range n.links {
		if best == nil || l.cost < best.cost || (l.cost == best.cost && l.age < best.age) {
			best = l
		}
	}
	if best == n.link {
		return
	}
	e.owedRA = e.owedRA || (best != nil && n.link != nil)
	n.link = best
	i := slices.IndexFunc(e.peers, func(p Peer) bool { return p.ID == n.id })
	peers := slices.Clone(e.peers)
	if best == nil {
		e.logf(moduleRouter, Trace, "Node %s link removed", n.id)
		e.logf(moduleRouter, Notice, "Lost the connection to neighbour router %s", n.id)
		e.setOwnPeers(slices.Delete(peers, i, i+1))
	} else {
		e.logf(moduleRouter, Trace, "Node %s link set: link_id=%d (removed next hop)", n.id, best.id)
		n.needLSR = true
		switch {
		case i < 0:
			e.setOwnPeers(append(peers, Peer{n.id, best.cost}))
		case peers[i].Cost != best.cost:
			peers[i].Cost = best.cost
			e.setOwnPeers(peers)
		}
	}
	e.reportRoutes()
}

// setOwnPeers replaces this router's link state, marks it as changed, and schedules a route
// computation.
func (e *Engine) setOwnPeers(peers []Peer) {
	e.peers = peers
	e.ownChanged, e.recompute = true, true
	e.scheduleCompute()
	e.paths.setPeers(0, e.toEdges(0, peers))
}

// expireLinks drops the links of a neighbour that have been silent for strictly longer than
// HelloMaxAge. By default that happens after 3 to 4 seconds.
func (e *Engine) expireLinks(n *node) {
	for i := len(n.links) - 1; i >= 0; i-- {
		if l := n.links[i]; e.now.Sub(l.refreshed) > e.cfg.HelloMaxAge {
			e.unlink(l)
		}
	}
}

// HasNeighbourOn reports whether a neighbour has recently been heard on a link.
func (e *Engine) HasNeighbourOn(id LinkID) bool {
	l := e.links[id]
	return l != nil && l.node != nil
}
