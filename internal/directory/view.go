package directory

import (
	"iter"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/base/ordered"
	"qdrouter/internal/queuelink"
)

// This file decides which names and brokers a site with a view may learn (QUEUE 2.16), and
// excerpt.go sends them. The indexes make the cost for a site depend on the names that it may learn,
// and the cost of a change on the sites that may learn it.

// A View describes the addresses that a restricted site may send to, receive from or host.
type View struct {
	// Allows reports whether the site may use a network-wide name.
	Allows func(name string) bool
	// Shapes contain every name of a queue or topic that Allows accepts, or the name's first words.
	Shapes []address.Shape
}

// viewer is an interior router's state for one site with a view.
type viewer struct {
	View
	stems   []string              // the distinct stems of Shapes
	changed map[ID]*excerptChange // the lists whose excerpts have changed since their last review
	sent    map[ID]excerptState   // the followed lists whose excerpts the site had at their last review
	missing map[ID]struct{}       // during the comparison: the sites' lists that the site may know, and has not stated
}

// views is the part of the directory that serves the sites with views.
type views struct {
	viewers       map[*Peer]struct{}
	watchingAll   map[*Peer]struct{} // the viewers that watch all brokers
	viewersByStem stemIndex[*Peer]
	keysByStem    *stemIndex[Key] // the keys of all lists; nil until a site has had a view
	registrarList ID              // the list of the site that is the registrar, or ""
	updates       uint64          // counts the calls of Update
}

// SetView limits the peer, an edge router with a sponsor, to the names of a view. It must precede the exchange.
func (p *Peer) SetView(v View) {
	d := p.d
	p.view = &viewer{View: v, changed: map[ID]*excerptChange{}, sent: map[ID]excerptState{}}
	for _, s := range v.Shapes {
		p.view.stems = append(p.view.stems, s.Stem())
	}
	slices.Sort(p.view.stems)
	p.view.stems = slices.Compact(p.view.stems)
	if d.keysByStem == nil {
		d.keysByStem = &stemIndex[Key]{}
		for key := range d.holders {
			d.keysByStem.set(key.shape().Stem(), key, true)
		}
	}
	delete(d.openPeers, p)
	p.indexView(true)
}

func (p *Peer) indexView(open bool) {
	setMember(p.d.viewers, p, open)
	for _, stem := range p.view.stems {
		p.d.viewersByStem.set(stem, p, open)
	}
}

// HasView reports whether the peer is a site that may learn only some names.
func (p *Peer) HasView() bool { return p.view != nil }

// MayLearn reports whether the peer may learn a name that is in no list, such as that of an external
// queue.
func (p *Peer) MayLearn(name string) bool { return p.view == nil || p.view.Allows(name) }

// isGeneral reports whether a key stands for many names: it is a template or a wildcard.
func (k Key) isGeneral() bool {
	_, _, declared := queuelink.SplitDeclared(k.Name)
	return k.Template || (!declared && queuelink.IsWildcard(k.Name))
}

// shape returns the names that a key is about.
func (k Key) shape() address.Shape {
	switch {
	case k.isReceipt():
		return k.subject().shape()
	case k.Template:
		return address.ShapeOfPattern(address.Pattern(k.Name)).Continued(queuelink.IsOpenPrefix(k.Name))
	case k.isGeneral():
		return address.ShapeOfPattern(address.Pattern(k.Name))
	}
	return address.ShapeOfName(k.Name)
}

// shows reports whether the site may learn a key: a name that it may use, a template or wildcard that
// matches such a name, or the receipt for one of those.
func (v *viewer) shows(key Key) bool {
	switch {
	case key.isReceipt():
		return v.shows(key.subject())
	case key.isGeneral():
		return slices.ContainsFunc(v.Shapes, key.shape().Meets)
	case !v.Allows(key.Name):
		return false
	}
	own := key.shape().Stem() // the indexes must find every key that is shown
	return slices.ContainsFunc(v.stems, func(stem string) bool { return strings.HasPrefix(own, stem) })
}

// candidates yields all keys that the peer's view shows, and some others. It may repeat a key.
func (p *Peer) candidates() iter.Seq[Key] {
	return func(yield func(Key) bool) {
		for _, stem := range p.view.stems {
			for key := range p.d.keysByStem.related(stem) {
				if !yield(key) {
					return
				}
			}
		}
	}
}

// shortList is the number of entries up to which checking each is faster than the index.
const shortList = 16

// shownEntries yields the entries of a list that the peer's view shows. It checks the list's entries
// or the view's candidates, whichever are fewer. It may repeat an entry.
func (p *Peer) shownEntries(l *list) iter.Seq2[Key, Entry] {
	return func(yield func(Key, Entry) bool) {
		budget := len(l.entries) - shortList
		for key := range p.candidates() {
			if budget--; budget < 0 {
				break
			}
			if e, listed := l.entries[key]; listed && p.view.shows(key) && !yield(key, e) {
				return
			}
		}
		if budget >= 0 {
			return
		}
		for key, e := range l.entries {
			if p.view.shows(key) && !yield(key, e) {
				return
			}
		}
	}
}

// shownSites returns the summed lists that the peer, which has a view, may know.
func (p *Peer) shownSites() map[*list]struct{} {
	lists := map[*list]struct{}{}
	add := func(l *list) {
		if l != nil && !l.expired && p.isSummed(l) {
			lists[l] = struct{}{}
		}
	}
	for key := range p.candidates() {
		if p.view.shows(key) {
			for _, l := range p.d.holders[key] {
				add(l)
			}
		}
	}
	add(p.d.lists[p.d.registrarList])
	return lists
}

// hasDuty reports whether every site needs a list's broker, whatever its names: it is at an interior
// router, or is the registrar. An observed list may be that of a site behind Qpid Dispatch.
func (d *Directory) hasDuty(l *list) bool {
	return (!l.site && l.Author != byObserver) || l.ID == d.registrarList
}

// mayKnow reports whether the peer may learn that a list exists. l may be nil.
func (p *Peer) mayKnow(l *list) bool {
	if l == nil || p.view == nil || p.d.hasDuty(l) {
		return l != nil
	}
	for range p.shownEntries(l) {
		return true
	}
	return false
}

// MayKnowBroker reports whether the peer may learn which list a host serves.
func (p *Peer) MayKnowBroker(name queuelink.Host) bool {
	return p.view == nil || slices.ContainsFunc(p.d.listsOf(name), p.mayKnow)
}

// listsOf returns the lists that may have the names of a host.
func (d *Directory) listsOf(name queuelink.Host) []*list {
	lists := slices.Concat([]*list{d.lists[d.ListAt(name)]}, d.atRouterOf(name), d.ofMember[name])
	return slices.DeleteFunc(lists, func(l *list) bool {
		return l == nil || (l.Host != name && l.ID != d.ListAt(name) && !slices.Contains(l.members, name))
	})
}

// mayWatch reports whether the peer may learn whether a host is online. The address of a temporary
// node names its host, so a site that may use such addresses may ask for that host by name.
func (p *Peer) mayWatch(name queuelink.Host) bool {
	_, byName := p.watched[Source{Host: name}.ID()]
	return p.MayKnowBroker(name) || (byName && p.view.Allows(queuelink.TemporaryName("reply", false, name)))
}

// viewersOf returns those of some viewers that may know a list. It checks each viewer or each entry,
// whichever are fewer.
func (d *Directory) viewersOf(l *list, among map[*Peer]struct{}) map[*Peer]struct{} {
	peers := map[*Peer]struct{}{}
	if len(among) <= len(l.entries) || d.hasDuty(l) {
		for p := range among {
			setMember(peers, p, p.mayKnow(l))
		}
		return peers
	}
	for key := range l.entries {
		for p := range d.viewersByStem.related(key.shape().Stem()) {
			if _, counts := among[p]; counts && p.view.shows(key) {
				peers[p] = struct{}{}
			}
		}
	}
	return peers
}

// A stemIndex finds values by the stems of their shapes. The zero value is empty.
type stemIndex[V comparable] struct {
	values map[string]map[V]struct{}
	sorted ordered.Set[indexedStem]
}

type indexedStem string

func (s indexedStem) Key() string { return string(s) }

func (x *stemIndex[V]) set(stem string, value V, member bool) {
	if x.values == nil {
		x.values = map[string]map[V]struct{}{}
	}
	if x.values[stem] == nil {
		x.values[stem] = map[V]struct{}{}
		x.sorted.Add(indexedStem(stem))
	}
	if setMember(x.values[stem], value, member); len(x.values[stem]) == 0 {
		delete(x.values, stem)
		x.sorted.Delete(stem)
	}
}

// related yields the values whose stems start with a stem, or are a prefix of it.
func (x *stemIndex[V]) related(stem string) iter.Seq[V] {
	return func(yield func(V) bool) {
		all := func(stem string) (more bool) {
			for value := range x.values[stem] {
				if !yield(value) {
					return false
				}
			}
			return true
		}
		for end := range len(stem) {
			if !all(stem[:end]) {
				return
			}
		}
		for longer := range x.sorted.WithPrefix(stem) {
			if !all(string(longer)) {
				return
			}
		}
	}
}
