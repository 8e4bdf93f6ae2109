package router

import (
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
	"qdrouter/router/linkstate"
)

// This file tells other routers whether an address is multicast, and takes their reports (RT F6a). A
// report is a nodeWish: topicNode says multicast, and queueNode refuses the requests for that.
//
// An interior router reports in the hint of an address that has consumers. Where a hint cannot say it,
// the router announces the address's marker. Between an edge router and its interior router, the attaches
// and flows of each proxy link carry the report in the property qd.multicast.

// markerPrefix starts a marker, which is announced like an address. No client can name its phase.
const markerPrefix = string(address.Mobile) + "m"

func markerOf(key address.Key) string { return markerPrefix + string(key[1:]) }

// reportDistribution brings this router's reports about an entry up to date.
func (co *core) reportDistribution(a *addressEntry) {
	if co.edge != nil {
		if p := co.edge.proxies[a]; p != nil {
			p.receiver.reportWish()
			p.sender.reportWish()
		}
	} else if co.linkState != nil {
		co.announceHint(a)
		co.announceMarker(a)
	}
}

// wishOfHint returns the report in the hint of an address or marker.
func wishOfHint(hint linkstate.Treatment) nodeWish {
	switch hint {
	case linkstate.TreatMulticast:
		return topicNode
	case linkstate.TreatQueue:
		return queueNode
	}
	return anyNode
}

// announceHint announces an entry that has a local consumer.
func (co *core) announceHint(a *addressEntry) {
	if !a.advertised {
		return
	}
	dist, _ := co.ownDistribution(a)
	hint := treatmentOf(dist)
	if dist == Balanced && a.spread.queueConsumers > 0 {
		if _, isConfigured := co.sectionDistribution(a.key); !isConfigured {
			hint = linkstate.TreatQueue
		}
	}
	co.stepLinkState(linkstate.LocalAdded{Key: string(a.key), Treatment: hint})
}

// markerFor returns what the marker of an entry must say. A marker is for the routers that have
// consumers, and is needed only if they disagree with this router.
func (co *core) markerFor(a *addressEntry) nodeWish {
	if len(a.remotes) == 0 || (a.distribution() != Multicast && !a.spread.heard) || !co.hasVariableDistribution(a) {
		return anyNode
	}
	if a.distribution() != Multicast { // only a section overrides another router's report
		return queueNode
	}
	disagrees := func(n *node) bool { return n.mapped[a.key] != topicNode }
	if _, wants := co.ownDistribution(a); wants && !a.advertised && slices.ContainsFunc(a.remotes, disagrees) {
		return topicNode
	}
	return anyNode
}

// announceMarker announces, changes or withdraws the marker of an entry.
func (co *core) announceMarker(a *addressEntry) {
	marker := co.markerFor(a)
	if marker == a.spread.marker {
		return
	}
	switch a.spread.marker = marker; marker {
	case anyNode:
		co.stepLinkState(linkstate.LocalRemoved{Key: markerOf(a.key)})
	case queueNode:
		co.stepLinkState(linkstate.LocalAdded{Key: markerOf(a.key), Treatment: linkstate.TreatQueue})
	case topicNode:
		co.stepLinkState(linkstate.LocalAdded{Key: markerOf(a.key), Treatment: linkstate.TreatMulticast})
		co.stepLinkState(linkstate.AnnounceNow{}) // this router's senders are about to get credit
	}
}

// learnMarker records what the marker of the router n says, where anyNode means that n has withdrawn
// it. It returns false if the announced key is no marker.
func (co *core) learnMarker(announced string, n *node, report nodeWish) bool {
	rest, isMarker := strings.CutPrefix(announced, markerPrefix)
	if !isMarker {
		return false
	}
	key := address.Key(string(address.Mobile) + rest)
	former := co.distributions.markers[key][n]
	if report == anyNode {
		removeFromSet(co.distributions.markers, key, n)
	} else {
		addToSet(co.distributions.markers, key, n, report)
	}
	co.noteReport(co.table[key], former, report)
	return true
}

// forgetMarkers removes the markers of a router that is lost.
func (co *core) forgetMarkers(n *node) {
	for key, markers := range co.distributions.markers {
		if markers[n] != anyNode {
			removeFromSet(co.distributions.markers, key, n)
			if a := co.table[key]; a != nil {
				co.reviseDistribution(a)
			}
		}
	}
}

// noteReport applies another router's changed report about the entry a, which may be nil.
func (co *core) noteReport(a *addressEntry, former, report nodeWish) {
	switch {
	case a == nil || former == report:
	case report == topicNode:
		a.spread.heard = true
		co.reviseDistribution(a)
	case former == topicNode || (report == queueNode && a.spread.heard):
		co.postCall(func(co *core) { co.reviewReports(a) }) // the same update may replace a hint by a marker
	default:
		co.reviseDistribution(a)
	}
}

// isReported reports whether another router now gives this report about an entry.
func (co *core) isReported(a *addressEntry, report nodeWish) bool {
	if co.edge != nil {
		p := co.edge.proxies[a]
		return p != nil && (p.receiver.says(report) || p.sender.says(report))
	}
	for _, marker := range co.distributions.markers[a.key] {
		if marker == report {
			return true
		}
	}
	return slices.ContainsFunc(a.remotes, func(n *node) bool { return n.mapped[a.key] == report })
}

// reviewReports forgets a report of multicast that no router gives any longer, and revises the entry.
// A router with a section remembers it, so that its refusal and the refused request do not alternate.
// So does an edge router while it has no proxy link on which to hear it, unless a queue's consumer is attached.
func (co *core) reviewReports(a *addressEntry) {
	_, remembers := co.sectionDistribution(a.key)
	if co.edge != nil {
		p := co.edge.proxies[a]
		remembers = a.spread.queueConsumers == 0 && (p == nil || (p.receiver.link == nil && p.sender.link == nil))
	}
	a.spread.heard = co.isReported(a, topicNode) || (a.spread.heard && remembers)
	co.reviseDistribution(a)
}

// wishInProperties returns the report in the properties of a proxy link's flow or attach.
func wishInProperties(properties amqp.Raw) nodeWish {
	switch multicast, isStated := queuelink.MulticastOf(properties); {
	case !isStated:
		return anyNode
	case multicast:
		return topicNode
	}
	return queueNode
}

// noteFirstReport reads the property qd.multicast of an attach between an edge router and its interior router.
func (l *link) noteFirstReport(a *amqp.Attach) {
	if l.conn.opts.Role == RoleEdge {
		l.lastReport = wishInProperties(a.Properties)
	}
}

// relearnTime is how long a restarted interior router may take to hear again that an address is multicast.
const relearnTime = 30 * time.Second

// takeFirstReport applies the report in the interior router's answer to a proxy link. If there is none,
// the edge router keeps the report of an earlier link for relearnTime.
func (l *proxyLink) takeFirstReport(answer *amqp.Attach) {
	co, a := l.p.e.core, l.p.a
	if l.link.wish = wishInProperties(answer.Properties); l.link.wish != anyNode {
		co.reviewReports(a)
	} else if a.spread.heard {
		co.after(relearnTime, func() { co.reviewReports(a) })
	}
}

// noteMulticastReport reads the property qd.multicast of a flow between an edge router and its interior router.
func (l *link) noteMulticastReport(f *amqp.Flow, b *batch) {
	if l.conn.opts.Role != RoleEdge {
		return
	}
	report := wishInProperties(f.Properties)
	if report == l.lastReport {
		return
	}
	l.lastReport = report
	b.post(event{kind: eventCall, call: func(co *core) {
		a, former := l.proxiedEntry(), l.wish
		switch {
		case co.edge != nil:
			l.wish = report
			co.noteReport(a, former, report)
		case a != nil:
			co.removeWish(l, false)
			l.wish = report
			co.addWish(a, l)
			co.tellEdge(a, l)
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

// reportToEdge returns what an interior router reports on the proxy link l of an edge router. It
// refuses a topic only if that edge router asks for one.
func reportToEdge(a *addressEntry, l *link) nodeWish {
	switch {
	case a.distribution() == Multicast:
		return topicNode
	case l.wish == topicNode:
		return queueNode
	}
	return anyNode
}

// tellEdge updates an interior router's report on an edge router's proxy link.
func (co *core) tellEdge(a *addressEntry, l *link) {
	if co.edge == nil {
		co.sendReport(l, reportToEdge(a, l))
	}
}

// wish returns what an edge router reports on a proxy link. That does not depend on the interior
// router's answer, or else a refusal and the refused request would alternate.
func (l *proxyLink) wish() nodeWish {
	co, a := l.p.e.core, l.p.a
	switch dist, isConfigured := co.sectionDistribution(a.key); {
	case !co.hasVariableDistribution(a):
	case isConfigured && dist == Multicast:
		return topicNode
	case isConfigured, a.spread.queueConsumers > 0:
		return queueNode
	case a.spread.asksForTopic():
		return topicNode
	}
	return anyNode
}

// reportWish updates an edge router's report on a proxy link.
func (l *proxyLink) reportWish() {
	if l.link != nil {
		l.p.e.core.sendReport(l.link.link, l.wish())
	}
}

// says reports whether the interior router gives this report on the proxy link.
func (l *proxyLink) says(report nodeWish) bool { return l.link != nil && l.link.wish == report }

func (co *core) sendReport(l *link, report nodeWish) {
	co.withConnLocked(l.conn, func(lc *lockedConn, _ *batch) {
		if !lc.dead && !l.closed {
			report.setOn(l.amqp)
		}
	})
}

// setOn makes the flows of a proxy link carry the report. The link's connection must be locked.
func (report nodeWish) setOn(l *amqp.Link) {
	queuelink.SetMulticast(l, report == topicNode, report != anyNode)
}

// properties returns the properties of a proxy link's attach that carries the report.
func (report nodeWish) properties() amqp.Raw {
	if report == anyNode {
		return nil
	}
	return queuelink.MulticastProperties(report == topicNode)
}
