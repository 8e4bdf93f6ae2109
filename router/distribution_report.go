package router

import (
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/linkstate"
)

// This file tells other routers that an address is multicast, and takes their reports (RT F6a).
//
// An interior router announces its own distribution as the hint of an address that has consumers. If
// it has none, and sees a hint that is not multicast, it announces the address's marker instead. Between
// an edge router and its interior router, each proxy link has the flow property qd.multicast.

// markerPrefix starts a marker, which is announced like an address. No client can name its phase.
const markerPrefix = string(address.Mobile) + "m"

func markerOf(key address.Key) string { return markerPrefix + string(key[1:]) }

// reportDistribution brings this router's reports about an entry up to date.
func (co *core) reportDistribution(a *addressEntry) {
	if co.edge != nil {
		if p := co.edge.proxies[a]; p != nil {
			p.receiver.reportMulticast()
			p.sender.reportMulticast()
		}
	} else if co.linkState != nil {
		co.announceHint(a)
		co.announceMarker(a)
	}
}

// announceHint announces an entry that has a local consumer.
func (co *core) announceHint(a *addressEntry) {
	if a.advertised {
		dist, _ := co.ownDistribution(a)
		co.stepLinkState(linkstate.LocalAdded{Key: string(a.key), Treatment: treatmentOf(dist)})
	}
}

// announceMarker announces or withdraws the marker of an entry.
func (co *core) announceMarker(a *addressEntry) {
	insists := a.distribution() == Multicast && !a.advertised && slices.ContainsFunc(a.remotes, func(n *node) bool { return n.mapped[a.key] != Multicast })
	if insists {
		_, insists = co.ownDistribution(a)
	}
	if insists == a.spread.insisted {
		return
	}
	if a.spread.insisted = insists; !insists {
		co.stepLinkState(linkstate.LocalRemoved{Key: markerOf(a.key)})
		return
	}
	co.stepLinkState(linkstate.LocalAdded{Key: markerOf(a.key), Treatment: linkstate.TreatMulticast})
	co.stepLinkState(linkstate.AnnounceNow{}) // this router's senders are about to get credit
}

// learnMarker records that the router n announces a marker, or has withdrawn it. It returns false if
// the announced key is no marker.
func (co *core) learnMarker(announced string, n *node, has bool) bool {
	rest, isMarker := strings.CutPrefix(announced, markerPrefix)
	if !isMarker {
		return false
	}
	key := address.Key(string(address.Mobile) + rest)
	co.setMarker(key, n, has)
	switch a := co.table[key]; {
	case a == nil:
	case has:
		co.hearMulticast(a)
	default:
		co.recountMulticast(a)
	}
	return true
}

func (co *core) setMarker(key address.Key, n *node, has bool) {
	markers := co.distributions.markers
	switch _, had := n.markers[key]; {
	case has && !had:
		n.markers[key] = struct{}{}
		markers[key]++
	case had && !has:
		delete(n.markers, key)
		if markers[key]--; markers[key] == 0 {
			delete(markers, key)
		}
	}
}

// hearMulticast records another router's report that an entry is multicast.
func (co *core) hearMulticast(a *addressEntry) {
	if !a.spread.heard {
		a.spread.heard = true
		co.reviseDistribution(a)
	}
}

// noteMulticastReport reads the property qd.multicast of a flow between an edge router and its interior router.
func (l *link) noteMulticastReport(f *amqp.Flow, b *batch) {
	if l.conn.opts.Role != RoleEdge {
		return
	}
	reports := len(f.Properties) > 0 && queuelink.ReportsMulticast(f.Properties)
	if reports == l.reportsMulticast.Load() {
		return
	}
	l.reportsMulticast.Store(reports)
	b.post(event{kind: eventCall, call: func(co *core) {
		switch a := l.proxiedEntry(); {
		case a == nil:
		case !reports:
			co.recountMulticast(a)
		case co.edge != nil:
			co.hearMulticast(a)
		default:
			co.askForMulticast(a)
		}
	}})
}

// proxiedEntry returns the entry for which a proxy link stands, at either of its ends, or nil.
func (l *link) proxiedEntry() *addressEntry {
	if l.hasOwner() {
		if proxy, ok := l.own.owner.(*proxyLink); ok {
			return proxy.p.a
		}
		return nil
	}
	switch {
	case !l.bound || l.removed:
		return nil
	case l.in != nil:
		return l.in.addr.Load()
	}
	return l.out.addr
}

// tellEdge tells an edge router whether the address of its proxy link l is multicast. It ignores
// other links.
func (co *core) tellEdge(a *addressEntry, l *link) {
	if co.edge == nil && l.conn.opts.Role == RoleEdge {
		co.setMulticast(l, a.distribution() == Multicast)
	}
}

// reportMulticast tells the interior router whether this edge router wants the address to be multicast.
func (l *proxyLink) reportMulticast() {
	if l.link != nil {
		l.p.e.core.setMulticast(l.link.link, l.wantsMulticast())
	}
}

func (l *proxyLink) wantsMulticast() bool {
	_, wants := l.p.e.core.ownDistribution(l.p.a)
	return wants
}

func (co *core) setMulticast(l *link, multicast bool) {
	co.withConnLocked(l.conn, func(lc *lockedConn, _ *batch) {
		if !lc.dead && !l.closed {
			queuelink.SetMulticast(l.amqp, multicast)
		}
	})
}

// hearsMulticast reports whether the interior router has an entry as multicast. It returns former if
// the entry has no proxy link.
func (e *edge) hearsMulticast(a *addressEntry, former bool) bool {
	p := e.proxies[a]
	if p == nil || (p.receiver.link == nil && p.sender.link == nil) {
		return former
	}
	reports := func(l *Link) bool { return l != nil && l.reportsMulticast.Load() }
	return reports(p.receiver.link) || reports(p.sender.link)
}
