package router

import (
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file decides the distribution of a mobile address, which can change while it is in use (RT F6).
// The first of these applies:
//
//  1. The distribution in this router's address section.
//  2. Multicast, if a client has asked for a topic or another router has the address as multicast.
//  3. The default, or the distribution of the router that first reported a consumer.
//
// The causes of rule 2 outlast their links and routers, so that a restart does not make consumers
// share the messages. They are counted again when a router takes its word back or a section changes.
// distribution_report.go has what the routers tell each other.

// distributionState has the inputs of an entry's distribution besides its section. The core owns it.
type distributionState struct {
	usual    Distribution // the distribution by rule 3
	asked    bool         // a client or an edge router of this router has asked for multicast
	heard    bool         // another interior router, or an edge router's uplink, has reported multicast
	insisted bool         // this router announces the address's marker
}

// distributions is the core's state for the distributions of all addresses.
type distributions struct {
	markers map[address.Key]int // how many other routers announce each address's marker
	holds   int                 // the reloads in progress, which delay the effect of changed sections
	changed []*AddressConfig    // the sections that were added or removed meanwhile
}

// A nodeWish is the kind of node for which a client's link asks.
type nodeWish uint8

const (
	anyNode nodeWish = iota
	queueNode
	topicNode
)

func nodeWishOf(capabilities []amqp.Symbol, key address.Key) nodeWish {
	switch {
	case slices.Contains(capabilities, queuelink.CapTopic), slices.Contains(capabilities, queuelink.TemporaryTopic) && isTemporary(key):
		return topicNode
	case slices.Contains(capabilities, queuelink.CapQueue):
		return queueNode
	}
	return anyNode
}

func isTemporary(key address.Key) bool {
	return key.Class() == address.Mobile && strings.HasPrefix(key.Text(), address.Temporary)
}

// sectionDistribution returns the distribution that a section gives an address in use. No section
// applies to a temporary queue or topic, and an address in use does not become unavailable.
func (r *Router) sectionDistribution(key address.Key) (dist Distribution, ok bool) {
	cfg, dist := r.configOfKey(key)
	return dist, cfg != nil && dist != Unavailable && !isTemporary(key)
}

// defaultDistributionOf returns the distribution of an address in use that nothing else decides.
func (r *Router) defaultDistributionOf(key address.Key) Distribution {
	if r.opts.DefaultDistribution == Unavailable || isTemporary(key) {
		return Balanced
	}
	return r.opts.DefaultDistribution
}

// hasVariableDistribution reports whether the rules of this file apply to an entry. They do not to
// the router's own services, to fallbacks, or to the entry that only counts a queue's messages.
func (co *core) hasVariableDistribution(a *addressEntry) bool {
	if a.key.Class() != address.Mobile || a.key[1] == address.FallbackPhase || a.endpoint != nil || len(a.subs) > 0 || a.removed.Load() {
		return false
	}
	return !co.catalog.InUse() || !co.catalog.MayServe(a.key.Text()) || co.isWaypoint(a.key.Text())
}

// ownDistribution returns the distribution that an entry has without the reports of other routers.
// Only that is announced, so that a report cannot keep itself alive through its echo. wantsMulticast
// is set if the distribution is multicast by a section or a request, and not by default.
func (co *core) ownDistribution(a *addressEntry) (dist Distribution, wantsMulticast bool) {
	if !co.hasVariableDistribution(a) {
		return a.distribution(), false
	}
	if dist, ok := co.sectionDistribution(a.key); ok {
		return dist, dist == Multicast
	}
	if a.spread.asked {
		return Multicast, true
	}
	return a.spread.usual, false
}

// reviseDistribution applies the rules to an entry, and tells the other routers of the result.
func (co *core) reviseDistribution(a *addressEntry) {
	if !co.hasVariableDistribution(a) {
		return
	}
	dist, _ := co.ownDistribution(a)
	if _, isConfigured := co.sectionDistribution(a.key); a.spread.heard && !isConfigured {
		dist = Multicast
	}
	if Distribution(a.dist.Swap(uint32(dist))) != dist {
		a.eachLink(co.passDistribution)
	}
	co.reportDistribution(a)
}

// passDistribution acts on a link whose address has a new distribution. It ends a subscriber that
// would now get only a share of the messages, and tells an edge router.
func (co *core) passDistribution(a *addressEntry, l *link) {
	if l.out != nil && l.wish == topicNode && a.distribution() != Multicast {
		co.postCall(func(co *core) { co.detachReceiver(l.out, errNotMulticast(a.key.Text(), a.distribution())) })
	}
	co.tellEdge(a, l)
}

// askForMulticast records that a client or an edge router wants an entry to be multicast.
func (co *core) askForMulticast(a *addressEntry) {
	if !a.spread.asked {
		a.spread.asked = true
		co.reviseDistribution(a)
	}
}

// recountMulticast forgets the causes of multicast that no longer exist, and revises the entry.
func (co *core) recountMulticast(a *addressEntry) {
	s := &a.spread
	s.asked = false
	a.eachLink(func(_ *addressEntry, l *link) {
		s.asked = s.asked || l.wish == topicNode || (l.reportsMulticast.Load() && co.edge == nil)
	})
	if co.edge != nil {
		s.heard = co.edge.hearsMulticast(a, s.heard)
	} else {
		s.heard = co.distributions.markers[a.key] > 0 || slices.ContainsFunc(a.remotes, func(n *node) bool { return n.mapped[a.key] == Multicast })
	}
	co.reviseDistribution(a)
}

// eachLink calls visit for the producers and consumers that are bound to the entry.
func (a *addressEntry) eachLink(visit func(*addressEntry, *link)) {
	for in := range a.ins {
		visit(a, &in.link)
	}
	for _, out := range a.outs.appendTo(nil) {
		visit(a, &out.link)
	}
}

// noteSectionChange applies an added or removed address section to the addresses in use. During a
// reload that waits for the end, because an edit removes the section before it adds the new one.
func (co *core) noteSectionChange(cfg *AddressConfig) {
	co.distributions.changed = append(co.distributions.changed, cfg)
	co.applySectionChanges()
}

func (co *core) applySectionChanges() {
	d := &co.distributions
	if d.holds > 0 {
		return
	}
	var affected []*addressEntry
	var patterns address.Patterns[struct{}]
	searches := false
	for _, cfg := range d.changed {
		if pattern, _ := address.ParsePattern(cfg.Prefix, cfg.Pattern); cfg.changesPhase() && !queuelink.IsWildcard(string(pattern)) {
			// Each queue has such a section, so a search of the table for each would take too long.
			affected = append(affected, co.table[address.MobileKey(byte('0'+cfg.IngressPhase), cfg.Pattern)], co.table[address.MobileKey(byte('0'+cfg.EgressPhase), cfg.Pattern)])
		} else {
			searches = true
			patterns.Add(pattern, struct{}{})
		}
	}
	d.changed = nil
	if searches {
		for key, a := range co.table {
			if _, matches := patterns.MatchBounded(key.Text(), nil); matches {
				affected = append(affected, a)
			}
		}
	}
	for _, a := range affected {
		if a != nil {
			a.spread.usual = co.defaultDistributionOf(a.key)
			co.recountMulticast(a)
		}
	}
}
