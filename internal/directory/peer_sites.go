package directory

import (
	"encoding/binary"
	"maps"
)

// This file brings a site's copies of the other sites' lists up to date when it connects
// (QUEUE 2.15). The site states the sum of those lists. Its interior router asks for the parts of
// each span whose sum differs, until it has the stamps of the lists that differ.

const (
	// fewLists is the number of lists up to which a site answers with their stamps, and not with
	// more sums.
	fewLists = 8
	// donorPatience is how long, in milliseconds, the comparison with a site that knows many more
	// sites than its interior router waits for another site to supply their lists.
	donorPatience = 5000
)

// A comparison is an interior router's progress in comparing the sites' lists with one site.
type comparison struct {
	stated   sum               // the site's sum for rootSpan
	open     map[span]struct{} // the spans whose parts the site has yet to send; nil until the comparison starts
	startsAt int64             // when the comparison starts at the latest, while it waits for a donor
}

// edgeRouter returns the id of the edge router, at either end of the connection.
func (p *Peer) edgeRouter() string {
	if p.relation == Uplink {
		return p.d.Router
	}
	return p.router
}

// isSummed reports whether a list is compared by sums, and is left out of the summaries.
func (p *Peer) isSummed(l *list) bool {
	return p.relation != Interior && l.site && l.router() != p.edgeRouter()
}

// itemized returns the lists that the summary states one by one.
func (p *Peer) itemized() (lists []*list) {
	if p.relation == Interior {
		for _, l := range p.d.lists {
			lists = append(lists, l)
		}
		return lists
	}
	for l := range p.d.central {
		lists = append(lists, l)
	}
	for _, l := range p.d.ofRouter[p.edgeRouter()] {
		if l.site {
			lists = append(lists, l)
		}
	}
	return lists
}

// sumOf returns the sum of the summed lists in a span.
func (p *Peer) sumOf(s span) sum {
	total := p.d.sites.nodes[s].sum
	for _, l := range p.d.ofRouter[p.edgeRouter()] {
		if s.contains(leafOf(l.ID)) {
			total = total.minus(shareOf(l.ID, l.published))
		}
	}
	return total
}

// isComparing reports whether the peer is a site whose differences have not all been found.
func (p *Peer) isComparing() bool {
	return p.relation == Edge && (p.comparison.open == nil || len(p.comparison.open) > 0)
}

// considerComparison starts the comparison with a site, unless it must wait for a donor. An
// interior router that has lost its state file gets the lists from one site, the donor. Otherwise
// each site would send all lists, and be sent them.
func (p *Peer) considerComparison() {
	d, c := p.d, &p.comparison
	if p.view == nil && c.stated.count > p.sumOf(rootSpan).count+fewLists {
		if d.donor != nil || p.sponsor != "" {
			if _, waits := d.postponed[p]; !waits {
				d.postponed[p] = struct{}{}
				d.setTimer(&c.startsAt, d.Now()+donorPatience, p.startComparison)
			}
			return
		}
		d.donor = p
	}
	p.startComparison()
}

// startComparison compares the sums of all lists. From then on the site is sent every change of the
// names.
func (p *Peer) startComparison() {
	delete(p.d.postponed, p)
	p.d.sitePeers[p] = struct{}{}
	p.comparison.open, p.comparison.startsAt = map[span]struct{}{}, 0
	if p.view != nil {
		p.compareExcerpts()
	} else {
		p.compare(rootSpan, p.comparison.stated)
	}
	p.wake()
}

// endDonation lets the sites that have waited for p's lists proceed, if p is the donor.
func (p *Peer) endDonation() {
	if d := p.d; d.donor == p {
		d.donor = nil
		for other := range d.postponed {
			other.considerComparison()
		}
	}
}

func (p *Peer) compare(s span, theirs sum) {
	switch {
	case theirs == sum{}:
		p.receiveStamps(s, nil)
	case p.view == nil && theirs == p.sumOf(s):
		p.send(appendItem(nil, itemSameSpan, binary.AppendUvarint(nil, uint64(s))))
	default:
		p.comparison.open[s] = struct{}{}
		p.send(appendItem(nil, itemAskSpan, binary.AppendUvarint(nil, uint64(s))))
	}
}

// receiveStamps schedules the lists of a span that the site lacks, given the stamps of all that it
// has there.
func (p *Peer) receiveStamps(s span, theirs map[ID]stamp) {
	if p.view == nil { // see offerMissing for a site with a view
		for l := range p.d.sites.all(s) {
			if _, listed := theirs[l.ID]; !listed && p.isSummed(l) && shareOf(l.ID, l.stamp).count > 0 {
				delete(p.has, l.ID)
				p.offer(l.ID)
			}
		}
	}
	for id, has := range theirs {
		p.receiveHave(id, has)
	}
}

// describe returns a site's answer to the request for the parts of a span.
func (p *Peer) describe(s span) []byte {
	fields := binary.AppendUvarint(nil, uint64(s))
	if !s.isLeaf() && p.d.sites.nodes[s].lists > fewLists {
		for i := range fanOut {
			fields = appendSum(fields, p.sumOf(s.child(i)))
		}
		return appendItem(nil, itemSums, fields)
	}
	for l := range p.d.sites.all(s) {
		if has := p.statedStamp(l); p.isSummed(l) && has != (stamp{}) {
			fields = appendStamp(appendText(fields, l.ID), has)
		}
	}
	return appendItem(nil, itemStamps, fields)
}

// receiveComparison handles an item of the comparison by sums.
func (p *Peer) receiveComparison(kind itemKind, r *reader) error {
	s := span(r.number())
	_, asked := p.comparison.open[s]
	switch fromSite := kind == itemSums || kind == itemStamps; {
	case p.relation == Interior, s < rootSpan, fromSite && !asked, !fromSite && p.relation != Uplink, kind == itemSums && s.isLeaf():
		return errOrder
	case kind == itemAskSpan:
		p.send(p.describe(s))
	case kind == itemSameSpan:
		for l := range p.d.sites.all(s) {
			p.noteUplink(l)
		}
	case kind == itemSums:
		for i := range fanOut {
			p.compare(s.child(i), r.sum())
		}
	default:
		theirs := map[ID]stamp{}
		for len(r.b) > 0 {
			id, has := ID(r.text()), r.stamp()
			has.site = true
			theirs[id] = has
		}
		p.receiveStamps(s, theirs)
	}
	delete(p.comparison.open, s)
	p.offerMissing()
	return nil
}

// publish updates the indexes for a list's next stamp, which is zero if the list was removed, and
// schedules the list for the peers that need it. A site that does not follow another site's broker
// is sent that broker's list only if the names have changed.
func (d *Directory) publish(l *list, next stamp) {
	old := l.published
	l.published = next
	d.sites.move(l, old, next)
	setMember(d.central, l, d.lists[l.ID] == l && !next.site)
	if old.site != next.site {
		d.changes.All, d.changes.Sites = true, true
	}
	if next.site && old.hasSameNames(next) {
		for p := range d.followers(l.ID) {
			p.offer(l.ID)
		}
		return
	}
	d.publishToViewers(l, old, next)
	for p := range d.openPeers {
		if _, compared := d.sitePeers[p]; p.relation == Edge && next.site && !compared && !p.follows(l) {
			continue
		}
		if _, known := p.has[l.ID]; !known && p.relation == Edge && old.site {
			p.has[l.ID] = old
		}
		p.offer(l.ID)
	}
}

// publishToViewers schedules a list whose names have changed for the sites with a view that need its
// version. Those that may learn a changed name already have it scheduled.
func (d *Directory) publishToViewers(l *list, old, next stamp) {
	isOfSite := func(s stamp) bool { return s.site || s == stamp{} }
	peers := maps.Keys(d.viewers)
	if isOfSite(old) && isOfSite(next) {
		peers = d.followers(l.ID)
	}
	for p := range peers {
		if p.view != nil {
			p.offer(l.ID)
		}
	}
}

// dropRedundantStamps deletes the stamps of the lists that a site does not follow and whose names
// it has. The interior router's memory would otherwise grow with the square of the sites.
func (p *Peer) dropRedundantStamps() {
	maps.DeleteFunc(p.has, func(id ID, _ stamp) bool {
		_, pending := p.pending[id]
		return !pending && p.hasNamesOf(p.d.lists[id])
	})
}

// hasNamesOf reports whether the peer is a site that needs only the names of a list, and has them.
// l may be nil.
func (p *Peer) hasNamesOf(l *list) bool {
	return l != nil && !p.follows(l) && p.has[l.ID].hasSameNames(l.stamp)
}

// receiveRemoval removes the list of a site because the interior router has removed it. A site that
// follows the broker decides that itself.
func (p *Peer) receiveRemoval(id ID) {
	if l := p.d.lists[id]; l != nil && p.relation == Uplink && p.d.isUnwatched(l) {
		delete(p.has, id)
		p.d.remove(l)
	}
}
