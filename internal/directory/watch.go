package directory

import (
	"encoding/binary"
	"iter"
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/queuelink"
)

// A site knows the names of every other site, but whether that site's broker is online only while
// it watches the broker (QUEUE 2.15). It watches a broker when it uses it. The subject of a watch
// is a list, a host by the ID of its observed list, or allSites.

// allSites is the subject of a watch of all brokers.
const allSites ID = ""

const (
	// WatchLifetime is how long, in milliseconds, a watch outlasts its last use at least.
	WatchLifetime = 60_000
	// watchPatience is how long, in milliseconds, a site waits for the state of a broker that it has
	// begun to watch. The broker then counts as offline.
	watchPatience = 3000
	// spareWatches is the number of watches that a site may have of brokers that its interior router
	// does not know.
	spareWatches = 1024
	// maxSubject bounds the subject of a watch, in bytes.
	maxSubject = 4096
)

// A watch is a site's interest in the state of other sites' brokers.
type watch struct {
	usedAt   int64
	deadline int64 // when the wait for the brokers' state ends; 0 = it has ended
	answered bool
}

// siteState is what only an edge router has.
type siteState struct {
	uplink   *Peer // the exchange with the interior router, or nil
	watches  map[ID]*watch
	awaited  map[ID]struct{} // the subjects of the watches with a deadline
	expected map[ID]struct{} // the lists that the interior router has reported as online, and whose records may be in flight
}

// loseUplink records the end of the exchange with the interior router. A broker that this
// site has not watched may have been online until now, so its outage counts from now.
func (d *Directory) loseUplink() {
	for l := range d.sites.all(rootSpan) {
		if d.isUnwatched(l) {
			l.offlineSince = d.Now()
		}
	}
	d.uplink = nil
}

// isRemoteSite reports whether this is a site that must watch the broker of a list to know its
// state.
func (d *Directory) isRemoteSite(l *list) bool { return d.Edge && l.site && !d.isLocal(l.Host) }

// isUnwatched reports whether the broker of a list may be online although this site has no route to
// it, because it does not watch the broker or has just begun to.
func (d *Directory) isUnwatched(l *list) bool {
	isKnown := func(subject ID) bool { return d.watches[subject] != nil && d.watches[subject].deadline == 0 }
	return d.isRemoteSite(l) && !isKnown(l.ID) && !isKnown(allSites)
}

// IsUnwatched reports whether this site does not know the state of a name's broker; see
// [Directory.UseName].
func (d *Directory) IsUnwatched(h *Holder) bool { return len(h.Online) == 0 && d.isUnwatched(h.list) }

// UseName watches the brokers of other sites that have a name, or a template that matches it. It
// reports whether the state of any of them is still awaited. Like the other methods that use
// brokers, it must be repeated within WatchLifetime for as long as the use lasts.
func (d *Directory) UseName(name string) (awaited bool) {
	if !d.Edge {
		return false
	}
	awaited = d.UseKey(Key{Name: name})
	d.templates.Any(name, func(template Key) bool {
		awaited = d.UseKey(template) || awaited
		for wildcard := range d.strays.byTemplate[template] {
			awaited = d.UseKey(Key{Name: wildcard}) || awaited
		}
		return false
	})
	return awaited
}

// UseKey is like [Directory.UseName] for the brokers that list the key itself.
func (d *Directory) UseKey(key Key) (awaited bool) {
	for _, l := range d.holders[key] {
		if d.isRemoteSite(l) {
			awaited = d.UseList(l.ID) || awaited
		}
	}
	return awaited
}

// UseHost is like [Directory.UseName] for one broker, and for the other members of its cluster.
func (d *Directory) UseHost(name queuelink.Host) (awaited bool) {
	if !d.Edge || d.isLocal(name) || (d.IsReachable(name) && d.ListAt(name) != "" && !d.IsSite(name)) {
		return false
	}
	for _, l := range d.ofMember[name] {
		awaited = (d.isRemoteSite(l) && d.UseList(l.ID)) || awaited
	}
	return (d.UseList(Source{Host: name}.ID()) && !d.IsReachable(name)) || awaited
}

// UseRouter is like [Directory.UseName] for the brokers of one router.
func (d *Directory) UseRouter(router string) (awaited bool) {
	for _, l := range d.ofRouter[router] {
		awaited = (d.isRemoteSite(l) && d.UseList(l.ID)) || awaited
	}
	return awaited
}

// UseAll is like [Directory.UseName] for all brokers.
func (d *Directory) UseAll() (awaited bool) { return d.UseList(allSites) }

// UseList is like [Directory.UseName] for the broker of a list, which need not be known.
func (d *Directory) UseList(subject ID) (awaited bool) {
	if !d.Edge {
		return false
	}
	w := d.watches[subject]
	if w == nil {
		w = &watch{}
		d.startWatch(subject, w)
	}
	w.usedAt = d.Now()
	return w.deadline != 0
}

func (d *Directory) startWatch(subject ID, w *watch) {
	all := d.watches[allSites]
	d.watches[subject] = w
	if d.uplink == nil {
		return
	}
	d.uplink.changedWatches[subject] = struct{}{}
	d.uplink.wake()
	if all != nil && all.deadline == 0 {
		return
	}
	if l := d.lists[subject]; l != nil { // until the answer says otherwise, an outage of the broker counts from now
		l.offlineSince = d.Now()
	}
	d.awaited[subject] = struct{}{}
	d.setTimer(&w.deadline, d.Now()+watchPatience, func() {})
}

// Watching returns the number of this site's watches.
func (d *Directory) Watching() int { return len(d.watches) }

// ExpireWatches ends the watches that have not been used for WatchLifetime.
func (d *Directory) ExpireWatches() {
	for subject, w := range d.watches {
		if d.Now()-w.usedAt < WatchLifetime {
			continue
		}
		delete(d.watches, subject)
		if d.uplink != nil {
			d.uplink.changedWatches[subject] = struct{}{}
			d.uplink.wake()
		}
	}
}

// advanceWatches ends the waits for brokers whose state is known now, or will not become known.
func (d *Directory) advanceWatches() {
	maps.DeleteFunc(d.expected, func(id ID, _ struct{}) bool { return d.isOnline(id) || len(d.awaited) == 0 })
	for subject := range d.awaited {
		_, isExpected := d.expected[subject]
		w := d.watches[subject]
		if w != nil && w.deadline != 0 && d.uplink != nil && (!w.answered || isExpected || (subject == allSites && len(d.expected) > 0)) {
			continue
		}
		if w != nil {
			w.deadline = 0
		}
		delete(d.awaited, subject)
		d.changes.All = true
	}
}

// sendWatches adds the watches that have begun or ended to a site's output. Each states the site's
// stamp of the list, so that the interior router can send what the site lacks.
func (p *Peer) sendWatches() {
	for subject := range p.changedWatches {
		delete(p.changedWatches, subject)
		fields := appendFlag(appendText(nil, subject), p.d.watches[subject] != nil)
		p.out = append(p.out, appendItem(nil, itemWatch, appendSiteStamp(fields, p.statedStamp(p.d.lists[subject]))))
	}
}

// receiveState handles the interior router's answer to a watch.
func (p *Peer) receiveState(kind itemKind, r *reader) {
	d, id := p.d, ID(r.text())
	switch l := d.lists[id]; {
	case p != d.uplink:
	case kind == itemWatched:
		if w := d.watches[id]; w != nil {
			w.answered = true
		}
	case r.flag():
		d.expected[id] = struct{}{}
	case l != nil:
		l.offlineSince = d.Now() - int64(min(r.number(), uint64(d.Now()-1)))
	}
}

// The rest of this file is the interior router's side.

// A WatchChange reports that a site has begun or ceased to watch brokers.
type WatchChange struct {
	Peer  *Peer
	Hosts []queuelink.Host
}

func (p *Peer) watches(subject ID) bool {
	_, one := p.watched[subject]
	_, all := p.watched[allSites]
	return one || all
}

// follows reports whether the peer needs every version of a list, and not only its names.
func (p *Peer) follows(l *list) bool { return p.relation != Edge || !p.isSummed(l) || p.watches(l.ID) }

// followers yields the peers that need every version of a site's list. It may repeat a peer.
func (d *Directory) followers(id ID) iter.Seq[*Peer] {
	return func(yield func(*Peer) bool) {
		for _, peers := range []map[*Peer]struct{}{d.fullPeers, d.watchers[id], d.watchers[allSites]} {
			for p := range peers {
				if !yield(p) {
					return
				}
			}
		}
		if l := d.lists[id]; l != nil {
			for _, p := range slices.AppendSeq(slices.Clip(d.edgePeers[l.router()]), maps.Keys(d.viewersOf(l, d.watchingAll))) {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// subjectsOf returns the subjects whose watchers must be told of a host.
func (d *Directory) subjectsOf(name queuelink.Host) []ID {
	return []ID{allSites, Source{Host: name}.ID(), observedEdgeID(name), d.ListAt(name)}
}

// Watches reports whether the peer, a site, must be told whether a host is online.
func (p *Peer) Watches(name queuelink.Host) bool {
	return slices.ContainsFunc(p.d.subjectsOf(name), p.watches) && p.mayWatch(name)
}

// Watchers returns the sites that must be told whether a host is online. It may repeat a site.
func (d *Directory) Watchers(name queuelink.Host) (peers []*Peer) {
	for _, subject := range d.subjectsOf(name) {
		for p := range d.watchers[subject] {
			peers = append(peers, p)
		}
	}
	if len(d.watchingAll) > 0 {
		for _, l := range d.listsOf(name) {
			peers = slices.AppendSeq(peers, maps.Keys(d.viewersOf(l, d.watchingAll)))
		}
	}
	return peers
}

// hostsOf returns the hosts that the subject of a watch may stand for.
func (d *Directory) hostsOf(subject ID) (hosts []queuelink.Host) {
	if subject == allSites {
		for name := range d.hosts {
			hosts = append(hosts, name)
		}
		return hosts
	}
	_, name, _ := strings.Cut(string(subject), "@")
	return append(append(hosts, queuelink.Host(name)), d.announcers[subject]...)
}

// summedLists yields the lists that a watch of all brokers adds to those that the peer follows anyway.
func (p *Peer) summedLists() iter.Seq[*list] {
	if p.view != nil {
		return maps.Keys(p.shownSites())
	}
	return func(yield func(*list) bool) {
		for l := range p.d.sites.all(rootSpan) {
			if p.isSummed(l) && !yield(l) {
				return
			}
		}
	}
}

func (p *Peer) setWatched(subject ID, watched bool) {
	d := p.d
	setMember(p.watched, subject, watched)
	if p.view != nil && subject == allSites { // a change of a broker must not visit the sites that may not know it
		setMember(d.watchingAll, p, watched)
		return
	}
	if d.watchers[subject] == nil {
		d.watchers[subject] = map[*Peer]struct{}{}
	}
	setMember(d.watchers[subject], p, watched)
	if len(d.watchers[subject]) == 0 {
		delete(d.watchers, subject)
	}
}

// receiveWatch starts or ends a site's watch. A watch beyond the limits gets no answer, so the site
// takes the broker to be offline.
func (p *Peer) receiveWatch(r *reader) {
	subject, watched, has := ID(r.text()), r.flag(), r.siteStamp()
	if r.err != nil || p.relation != Edge || len(subject) > maxSubject || !p.admitWatch(subject, watched) {
		return
	}
	p.setWatched(subject, watched)
	p.changedWatches[subject] = struct{}{}
	if subject != allSites {
		p.receiveHave(subject, has)
	}
}

// admitWatch reports whether a site may start or end a watch, and counts it. A watch of all brokers
// takes work for each of them, so a site cannot repeat it much faster than a watch expires.
func (p *Peer) admitWatch(subject ID, watched bool) bool {
	d := p.d
	_, name, _ := strings.Cut(string(subject), "@")
	switch host := queuelink.Host(name); {
	case subject == allSites && d.Now() < p.allWatchedUntil:
		return false
	case !watched:
		delete(p.unknownWatches, subject)
		return p.watches(subject)
	case subject == allSites:
		p.allWatchedUntil = d.Now() + WatchLifetime/2
	case d.lists[subject] != nil, d.hosts[host] != nil && subject == (Source{Host: host}).ID():
	case len(p.unknownWatches) >= spareWatches:
		return false
	default:
		p.unknownWatches[subject] = struct{}{}
	}
	return len(p.watched) < 4*len(d.lists)+spareWatches
}

// applyWatches acts on the watches that one message of a site has started or ended.
func (p *Peer) applyWatches() {
	d := p.d
	for subject := range p.changedWatches {
		delete(p.changedWatches, subject)
		_, watched := p.watched[subject]
		setMember(p.unanswered, subject, watched)
		if subject == allSites && p.view != nil {
			p.applyWatchOfShown()
			continue
		}
		d.changes.Watches = append(d.changes.Watches, WatchChange{p, d.hostsOf(subject)})
		if subject != allSites {
			continue
		}
		p.dropRedundantStamps()
		for l := range d.sites.all(rootSpan) {
			if _, known := p.has[l.ID]; watched && !known && !l.forgotten {
				p.has[l.ID] = stamp{digest: l.digest, site: true} // the site has the names, in some version
				p.offer(l.ID)
			}
		}
	}
}

// applyWatchOfShown acts on the start or end of a watch of all brokers by a site with a view.
func (p *Peer) applyWatchOfShown() {
	change := WatchChange{Peer: p}
	for l := range p.shownSites() {
		change.Hosts = append(change.Hosts, p.d.hostsOf(l.ID)...)
		p.offer(l.ID)
	}
	p.d.changes.Watches = append(p.d.changes.Watches, change)
}

// answerWatches adds the state of the newly watched brokers to the output for a site. The answer
// follows their lists. The records that make them reachable travel on another link.
func (p *Peer) answerWatches() {
	d := p.d
	state := func(id ID) {
		l := d.lists[id]
		isKnown := p.mayKnow(l)
		isNamed := func(name queuelink.Host) bool { return id == Source{Host: name}.ID() && p.mayWatch(name) }
		online := d.isOnline(id) && (p.view == nil || isKnown || slices.ContainsFunc(d.serving[id], isNamed))
		fields := appendFlag(appendText(nil, id), online)
		if isKnown {
			fields = binary.AppendUvarint(fields, uint64(max(0, d.Now()-l.offlineSince)))
		} else {
			fields = append(fields, 0)
		}
		p.out = append(p.out, appendItem(nil, itemState, fields))
	}
	for subject := range p.unanswered {
		delete(p.unanswered, subject)
		if subject != allSites {
			state(subject)
		} else {
			for l := range p.summedLists() {
				state(l.ID)
			}
		}
		p.out = append(p.out, appendItem(nil, itemWatched, appendText(nil, subject)))
	}
}
