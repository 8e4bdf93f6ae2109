package directory

import (
	"encoding/binary"
	"maps"

	"qdrouter/internal/queuelink"
)

// A site with a view gets an excerpt in place of each list: the entries that its view shows, under
// their own digest (QUEUE 2.16). The site stores it like any list. Its interior router stores no
// excerpt, but computes it when the site connects or a shown entry changes.

// excerptVersion returns the version of a list's excerpts. It is lower than the list's, so that an
// excerpt never replaces the complete list, even after its site has become unrestricted.
func excerptVersion(version uint64) uint64 {
	if version > 1 {
		return version - 1
	}
	return version
}

// RecordFor returns a record as the peer gets it: a host announces the version of its list's excerpt.
func (p *Peer) RecordFor(rec queuelink.Record) queuelink.Record {
	if p.view == nil || rec.Kind != queuelink.Serves {
		return rec
	}
	if a, ok := parseAnnouncement(rec); ok {
		return Announcement{a.ID, excerptVersion(a.Version)}.Record(rec.Host)
	}
	return rec
}

// An excerpt of a broker with a duty has this topic if the broker has any. The site then enforces unique
// client ids, chooses the same registrar, and searches that broker for durable subscriptions, as it
// would with all names. No client can use the name (QUEUE 2.1).
var (
	someTopic      = Key{Name: "\x00"}
	someTopicEntry = Entry{Topic: true, Durable: true}
)

// An excerptState describes an excerpt without its entries.
type excerptState struct {
	stamp
	hasSomeTopic bool
	replicated   bool // an entry is or was replicated between sites, so the header has the replication logs
}

// An excerptChange collects the changes to the shown entries of one list.
type excerptChange struct {
	keys       map[Key]struct{}
	digest     uint64 // what the changes add to the excerpt's digest
	reportedIn uint64 // the number of the Update that has the list's hosts among its changed watches
}

// changeOf returns the pending change of a list's excerpt, and schedules the excerpt for the peer.
func (p *Peer) changeOf(id ID) *excerptChange {
	c := p.view.changed[id]
	if c == nil {
		c = &excerptChange{keys: map[Key]struct{}{}}
		p.view.changed[id] = c
	}
	if next := p.d.updates + 1; len(p.watched) > 0 && c.reportedIn != next { // the broker may have become hidden, or the reverse
		c.reportedIn, p.d.changes.Watches = next, append(p.d.changes.Watches, WatchChange{p, p.d.hostsOf(id)})
	}
	p.offer(id)
	return c
}

// noteForViewers updates the index and the excerpts for an entry that was old and is now e. nil means
// no entry.
func (d *Directory) noteForViewers(l *list, key Key, old, e *Entry) {
	if d.keysByStem == nil {
		return
	}
	stem := key.shape().Stem()
	d.keysByStem.set(stem, key, d.holders[key] != nil)
	var digest uint64
	if old != nil {
		digest -= hashOf(key, old)
	}
	if e != nil {
		digest += hashOf(key, e)
	}
	seen := map[*Peer]bool{}
	for p := range d.viewersByStem.related(stem) {
		if !seen[p] && p.view.shows(key) {
			c := p.changeOf(l.ID)
			c.keys[key], c.digest = struct{}{}, c.digest+digest
		}
		seen[p] = true
	}
}

// reviewRegistrarList follows which site is the registrar, because all sites may know that one.
func (d *Directory) reviewRegistrarList() {
	var id ID
	if host := d.Registrar(); !d.Edge && host != "" && d.IsSite(host) {
		id = d.ListAt(host)
	}
	former := d.registrarList
	if d.registrarList = id; id == former {
		return
	}
	for p := range d.viewers {
		for _, changed := range []ID{former, id} {
			if changed != "" {
				p.changeOf(changed)
			}
		}
	}
}

// excerptOf returns the entries of a list's excerpt for the peer, and its state.
func (p *Peer) excerptOf(l *list) (entries map[Key]Entry, s excerptState) {
	entries = maps.Collect(p.shownEntries(l))
	for key, e := range entries {
		s.digest += hashOf(key, &e)
		s.replicated = s.replicated || e.Lineage != Lineage{}
	}
	if s = p.d.currentState(l, s); s.hasSomeTopic {
		entries[someTopic] = someTopicEntry
	}
	return entries, s
}

// currentState updates those parts of an excerpt's state that do not depend on the view.
func (d *Directory) currentState(l *list, s excerptState) excerptState {
	s.version, s.forgotten, s.site = excerptVersion(l.version), l.forgotten, l.site
	switch has := l.topics > 0 && d.hasDuty(l); {
	case has && !s.hasSomeTopic:
		s.digest, s.hasSomeTopic = s.digest+hashOf(someTopic, &someTopicEntry), true
	case !has && s.hasSomeTopic:
		s.digest, s.hasSomeTopic = s.digest-hashOf(someTopic, &someTopicEntry), false
	}
	return s
}

// reviewExcerpt adds to p.out what the site lacks of a list's excerpt, or schedules the removal of a
// list that it may not know. l is nil if this router has no such list.
func (p *Peer) reviewExcerpt(id ID, l *list) {
	v := p.view
	has, stated := p.has[id]
	sent, known := v.sent[id]
	change := v.changed[id]
	delete(p.has, id)
	delete(v.sent, id)
	delete(v.changed, id)
	delete(v.missing, id)
	_, wasHidden := p.hidden[id]
	_, wasRemoved := p.removed[id]
	delete(p.hidden, id)
	delete(p.removed, id)
	mayHaveIt := stated || known || change != nil || wasHidden || wasRemoved
	if l == nil || l.expired {
		if mayHaveIt && !has.forgotten {
			p.removed[id] = struct{}{}
		}
		return
	}
	var entries map[Key]Entry
	var next excerptState
	if known && !stated {
		entries, next = p.changedEntries(l, sent, change)
	} else {
		entries, next = p.excerptOf(l)
	}
	switch follows := p.follows(l); {
	case next.digest == 0 && !p.d.hasDuty(l):
		if mayHaveIt {
			p.hidden[id] = struct{}{}
		}
		return
	case known && !stated:
		if change == nil {
			change = &excerptChange{}
		}
		if next.hasSomeTopic != sent.hasSomeTopic {
			change.keys = maps.Collect(maps.All(change.keys))
			change.keys[someTopic] = struct{}{}
		}
		if next != sent {
			x := next.asList(l, entries)
			p.out = append(append(p.out, appendBegin(nil, x, false, p.d.isOnline(id))), encodeEntries(x, change.keys)...)
			p.out = append(p.out, appendItem(nil, itemCommit, nil))
		}
	case !follows && !mayHaveIt:
		return
	case has.version > l.version && l.Author != byObserver && !has.forgotten: // another interior router had a later version
		return
	case !stated || (has != next.stamp && (follows || !has.hasSameNames(next.stamp))):
		p.replaceList(next.asList(l, entries), has)
	}
	if p.follows(l) {
		v.sent[id] = next
	}
}

// changedEntries returns the changed entries that a list still has, and the state of its excerpt, given
// the state before the change. change may be nil.
func (p *Peer) changedEntries(l *list, s excerptState, change *excerptChange) (map[Key]Entry, excerptState) {
	entries := map[Key]Entry{}
	if change != nil {
		s.digest += change.digest
		for key := range change.keys {
			if e, listed := l.entries[key]; listed {
				entries[key], s.replicated = e, s.replicated || e.Lineage != Lineage{}
			}
		}
	}
	if s = p.d.currentState(l, s); s.hasSomeTopic {
		entries[someTopic] = someTopicEntry
	}
	return entries, s
}

// asList returns the excerpt of l in a form that can be encoded.
func (s excerptState) asList(l *list, entries map[Key]Entry) *list {
	x := &list{Header: l.Header, stamp: s.stamp, forgottenAt: l.forgottenAt, entries: entries}
	if !s.replicated { // the logs' addresses name other routers
		x.Logs, x.Follows = nil, nil
	}
	return x
}

// replaceList makes the site replace its list by the excerpt x. The site may have the complete list, or
// the excerpt of other rights, under a stamp that is not lower. But a site takes an observed list from
// its interior router whatever its stamp. So the entries go as an observed list of the lowest
// version, and a change without entries then sets the real header and stamp.
func (p *Peer) replaceList(x *list, has stamp) {
	online := p.d.isOnline(x.ID)
	if has.forgotten { // only a higher version replaces a tombstone
		p.out = append(p.out, appendBlank(nil, x.ID, has.version+1))
	}
	first, last := x, appendItem(nil, itemCommit, nil)
	if x.router() != p.router { // a site takes no observed list of its own broker
		first = &list{Header: x.Header, stamp: stamp{version: 1, digest: x.digest, site: x.site}}
		first.Author = byObserver
		last = appendItem(appendBegin(last, x, false, online), itemCommit, nil)
	}
	p.out = append(append(append(p.out, appendBegin(nil, first, true, online)), x.encode()...), last)
}

// appendBlank appends the items that empty a site's list, and state nothing but its id.
func appendBlank(b []byte, id ID, version uint64) []byte {
	blank := &list{Header: Header{ID: id, Author: byObserver, Dispensable: true}, stamp: stamp{version: version, site: true}}
	return appendItem(appendBegin(b, blank, true, false), itemCommit, nil)
}

// compareExcerpts starts the comparison of the sites' lists with a site that has a view. If the sums
// differ, the site states all its lists, because this router keeps no sums for a view's spans.
func (p *Peer) compareExcerpts() {
	var total sum
	missing := map[ID]struct{}{}
	for l := range p.shownSites() {
		_, s := p.excerptOf(l)
		total, missing[l.ID] = total.plus(shareOf(l.ID, s.stamp)), struct{}{}
	}
	if total == p.comparison.stated {
		p.send(appendItem(nil, itemSameSpan, binary.AppendUvarint(nil, uint64(rootSpan))))
		return
	}
	p.view.missing = missing
	p.compare(rootSpan, p.comparison.stated)
	p.offerMissing()
}

// offerMissing schedules the lists that a site with a view has not stated, once the comparison has ended.
func (p *Peer) offerMissing() {
	if p.view == nil || p.isComparing() {
		return
	}
	for id := range p.view.missing {
		if _, stated := p.has[id]; !stated {
			p.changeOf(id)
		}
	}
	p.view.missing = nil
}
