package router

import (
	"slices"
	"strings"
	"time"

	"qdrouter/address"
	"qdrouter/amqp"
	"qdrouter/internal/queuelink"
)

// This file decides the distribution of a mobile address, which can change while it is in use (RT F6).
// The first of these applies:
//
//  1. The distribution in this router's address section.
//  2. Multicast, if another router reports that.
//  3. Multicast, while a link here asks for a topic, unless the network refuses that; see refusesTopic.
//  4. The default, or the distribution of the router that first reported a consumer.
//
// distribution_report.go has what the routers tell each other.

// publisherLinger is how long a publisher's request for a topic outlasts its link. Many programs open
// a link for each message, and other routers need a moment to learn of a request.
const publisherLinger = time.Minute

// distributionState has the inputs of an entry's distribution besides its section. The core owns it.
type distributionState struct {
	usual Distribution // the distribution by rule 4

	// The attached links that ask for a kind of node. An edge router's proxy link counts as one.
	subscribers    int32
	publishers     int32
	queueConsumers int32
	linger         *Timer // runs for publisherLinger after a publisher has left

	// heard is set if another interior router, or an edge router's uplink, reports multicast. It
	// outlasts a router that is lost, so that its restart does not make consumers share the messages.
	heard  bool
	marker nodeWish // what this router's marker for the address says; anyNode = it announces none
}

func (s *distributionState) asksForTopic() bool {
	return s.subscribers+s.publishers > 0 || s.linger != nil
}

// distributions is the core's state for the distributions of all addresses.
type distributions struct {
	markers map[address.Key]map[*node]nodeWish // the markers that other routers announce
	holds   int                                // the reloads in progress, which delay the effect of changed sections
	changed []*AddressConfig                   // the sections that were added or removed meanwhile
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

// refusesTopic reports whether requests for a topic are void at an entry. That is so while any consumer
// in the network asks for a queue, because each such consumer would otherwise get every message. It is
// also so if another router's section gives the address a different distribution.
func (co *core) refusesTopic(a *addressEntry) bool {
	return a.spread.queueConsumers > 0 || co.isReported(a, queueNode)
}

// ownDistribution returns the distribution that an entry has without other routers' reports of
// multicast. Only that is announced, or else two routers would keep confirming each other's report.
// wantsMulticast is set if the distribution is multicast by a section or a request, and not by default.
func (co *core) ownDistribution(a *addressEntry) (dist Distribution, wantsMulticast bool) {
	if !co.hasVariableDistribution(a) {
		return a.distribution(), false
	}
	if dist, ok := co.sectionDistribution(a.key); ok {
		return dist, dist == Multicast
	}
	if a.spread.asksForTopic() && !co.refusesTopic(a) {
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

// passDistribution acts on a link whose address has a new distribution. It tells an edge router, and
// ends a client's subscriber that would now get only a share of the messages.
func (co *core) passDistribution(a *addressEntry, l *link) {
	switch {
	case l.conn.opts.Role == RoleEdge:
		co.tellEdge(a, l)
	case l.out != nil && l.wish == topicNode && a.distribution() != Multicast:
		refusal := co.errNotMulticast(a.key, a.distribution())
		co.postCall(func(co *core) { co.detachReceiver(l.out, refusal) })
	}
}

// counterOf returns the count in s to which the link l belongs, or nil.
func (s *distributionState) counterOf(l *link) *int32 {
	switch {
	case l.wish == topicNode && l.out != nil:
		return &s.subscribers
	case l.wish == topicNode:
		return &s.publishers
	case l.wish == queueNode && l.out != nil:
		return &s.queueConsumers
	}
	return nil
}

// addWish applies the kind of node for which the link l asks to its entry, until removeWish is called.
func (co *core) addWish(a *addressEntry, l *link) {
	count := a.spread.counterOf(l)
	if count == nil {
		return
	}
	l.wishedAt = a
	if *count++; *count > 1 {
		return
	}
	if l.wish == queueNode {
		co.reviewReports(a) // a lost router's report must not duplicate this consumer's messages
	} else {
		co.reviseDistribution(a)
	}
}

// removeWish undoes addWish, if that has counted the link. lingers says that a publisher's request
// stays in force for publisherLinger.
func (co *core) removeWish(l *link, lingers bool) {
	a := l.wishedAt
	if a == nil {
		return
	}
	l.wishedAt = nil
	s := &a.spread
	count := s.counterOf(l)
	if *count--; *count > 0 {
		return
	}
	if count == &s.publishers && lingers {
		s.stopLingering()
		s.linger = co.after(publisherLinger, func() {
			s.linger = nil
			co.reviseDistribution(a)
		})
	}
	co.reviseDistribution(a)
}

func (s *distributionState) stopLingering() {
	if s.linger != nil {
		s.linger.Stop()
		s.linger = nil
	}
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
// reload the change is applied at the end, because an edit removes the section before it adds the new one.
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
			a.spread.heard = a.spread.heard && co.edge != nil
			a.spread.stopLingering()
			co.reviewReports(a)
		}
	}
}
