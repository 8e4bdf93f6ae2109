package directory

import (
	"errors"
	"iter"
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/queuelink"
)

// This file exchanges lists with one neighbouring router (QUEUE 2.4). Each direction is an ordered
// stream of items.

// A Relation says whether a neighbouring router is a fellow interior router, this edge router's
// interior router, or an edge router.
type Relation uint8

// The relations.
const (
	Interior Relation = iota // both are interior routers
	Uplink                   // the peer is the interior router of this edge router
	Edge                     // the peer is an edge router
)

// A Peer synchronizes the lists with one neighbouring router over one connection. Each side sends a
// summary (the stamps of its lists), then the lists that the other side lacks, an end marker, and
// afterwards every change.
type Peer struct {
	// MayList, unless nil, limits the names in the lists of the peer's own brokers.
	MayList func(Key) bool

	d        *Directory
	router   string
	relation Relation
	sponsor  string  // the user and group of a restricted edge router; "" for any other peer
	view     *viewer // nil unless the peer is a site that may learn only some names

	out        [][]byte // items that wait to be sent
	opened     bool     // this router's summary is in out, or sent
	caughtUp   bool     // the lists that the peer lacked, and the end marker, are in out or sent
	pending    map[ID]struct{}
	tombstones map[ID]struct{} // the pending lists that are forgotten, and so follow any list that replaces them
	asking     map[ID]struct{} // the lists whose versions and digests must be sent to the peer again

	comparison     comparison      // only at the interior router of a site, like the next four
	watched        map[ID]struct{} // the subjects of the site's watches
	unanswered     map[ID]struct{} // the subjects whose state has yet to be sent
	removed        map[ID]struct{} // the lists whose removal has yet to be sent
	hidden         map[ID]struct{} // the lists that a site with a view has yet to be told to empty and remove
	changedWatches map[ID]struct{} // the subjects that a site has yet to send, or that its interior router has just received

	unknownWatches  map[ID]struct{} // the watched subjects that the interior router did not know when the watch began
	allWatchedUntil int64           // until when the interior router ignores a change to the site's watch of all brokers

	// has holds the peer's lists, as far as this router knows. For a site, it omits the
	// unwatched lists of other sites whose names that site already has.
	has          map[ID]stamp
	summarized   bool // the peer's summary has arrived
	informed     bool // the peer is unrestricted, and its summary included a list that is not forgotten
	takesNoLists bool
	incoming     *update
	ended        bool // the peer's end marker has arrived
	online       []ID // the lists that the peer reported as online before its end marker

	openWaves int // the peer's requests to confirm a list's arrival that this router has not answered
	// probe is the id of the confirmation request for which an edge router's answer is being
	// timed, or "".
	probe    string
	probedAt int64
	slow     bool // the peer's last timed answer to a confirmation request was overdue
}

// An update is a list, or the changes of one, that is being received.
type update struct {
	Header
	stamp
	forgottenAt int64
	whole       bool
	online      bool           // the sender can reach the list's broker
	entries     map[Key]*Entry // the received entries; nil = removed
}

// AddPeer starts exchanging the brokers' lists with a router. sponsor is the user and group of a
// restricted edge router, and "" for any other.
func (d *Directory) AddPeer(router string, r Relation, sponsor string) *Peer {
	p := &Peer{d: d, router: router, relation: r, sponsor: sponsor, pending: map[ID]struct{}{}, asking: map[ID]struct{}{}, has: map[ID]stamp{}}
	p.watched, p.unanswered, p.removed, p.changedWatches = map[ID]struct{}{}, map[ID]struct{}{}, map[ID]struct{}{}, map[ID]struct{}{}
	p.unknownWatches, p.hidden, p.tombstones = map[ID]struct{}{}, map[ID]struct{}{}, map[ID]struct{}{}
	d.peers[p], d.openPeers[p] = struct{}{}, struct{}{}
	setMember(d.fullPeers, p, r != Edge)
	d.edgePeers.set(router, p, r == Edge)
	if r == Uplink {
		d.uplink = p
	}
	p.wake()
	return p
}

// Close ends the exchange. A list that has arrived in part is dropped.
func (p *Peer) Close() {
	d := p.d
	for _, peers := range []map[*Peer]struct{}{d.peers, d.openPeers, d.fullPeers, d.sitePeers, d.postponed, d.awake} {
		delete(peers, p)
	}
	d.edgePeers.set(p.router, p, false)
	if p.view != nil {
		p.indexView(false)
	}
	for subject := range p.watched {
		p.setWatched(subject, false)
	}
	for _, w := range d.waves {
		delete(w.waiting, p)
	}
	if d.uplink == p {
		d.loseUplink()
	}
	p.comparison.startsAt = 0
	p.endDonation()
}

// Awake yields the peers for which there may be something to send. A peer is left out from the time
// that [Peer.HasNext] has returned false until there is news for it.
func (d *Directory) Awake() iter.Seq[*Peer] { return maps.Keys(d.awake) }

func (p *Peer) wake() {
	if _, open := p.d.peers[p]; open {
		p.d.awake[p] = struct{}{}
	}
}

// offer schedules a list to be sent, if the peer lacks it.
func (p *Peer) offer(id ID) {
	p.pending[id] = struct{}{}
	p.wake()
}

// ask schedules this router's stamp of a list to be sent, so that the peer sends its list if that
// is newer.
func (p *Peer) ask(id ID) {
	if p.view != nil { // the site sends no lists, and may not know this one
		return
	}
	p.asking[id] = struct{}{}
	p.wake()
}

// send adds an item to the output, after the summary.
func (p *Peer) send(item []byte) {
	if !p.opened {
		p.open()
	}
	p.out = append(p.out, item)
	p.wake()
}

// Speaks reports whether the exchange of brokers' lists is needed: either side has started it, or
// this router has a list. It is always false in a network without brokers.
func (p *Peer) Speaks() bool { return p.opened || p.summarized || !p.d.IsEmpty() }

// Synchronized reports whether the peer has finished sending its initial lists.
func (p *Peer) Synchronized() bool { return p.ended }

// Informed reports whether the peer knew a broker when the exchange began, and keeps back no list
// of queues and topics that this router may need; see [Peer.Withholds].
func (p *Peer) Informed() bool { return p.informed && !p.Withholds() }

// Withholds reports whether the peer is an edge router whose summary names a list that this router
// lacks and may need. An edge router does not forward lists that it learned from another interior
// router.
func (p *Peer) Withholds() bool {
	if p.relation != Edge {
		return false
	}
	for id, s := range p.has {
		if !s.forgotten && p.d.lists[id] == nil && p.d.misses(id) {
			return true
		}
	}
	return false
}

// misses reports whether the unknown list id may contain names that this router lacks. It returns
// false if a known list has the same router or a related store. It also assumes that an in-memory
// broker is gone, because a router without a configured id leaves a list behind at each restart.
func (d *Directory) misses(id ID) bool {
	store, host, _ := strings.Cut(string(id), "@")
	if router, _ := queuelink.Host(host).Names(); store == "" || len(d.ofRouter[router]) > 0 {
		return false
	}
	return len(d.onStore(store)) == 0
}

// AwaitsRoutes reports whether a broker that was online for the peer has not been online for this
// router yet.
func (p *Peer) AwaitsRoutes() bool {
	p.online = slices.DeleteFunc(p.online, func(id ID) bool {
		l := p.d.lists[id]
		return l == nil || p.d.isOnline(id) || p.d.isLocal(l.Host)
	})
	return len(p.online) > 0
}

// messageSize is the approximate limit of a message's length in bytes.
const messageSize = 48 << 10

// HasNext reports whether there is something to send to the peer.
func (p *Peer) HasNext() bool {
	if len(p.out) > 0 || p.refill() {
		return true
	}
	delete(p.d.awake, p)
	return false
}

// Next returns the body of the next message to the peer, or nil if there is none now.
func (p *Peer) Next() (message []byte) {
	for len(message) < messageSize && p.HasNext() {
		message = append(message, p.out[0]...)
		p.out[0], p.out = nil, p.out[1:]
	}
	return message
}

// open adds the summary to p.out.
func (p *Peer) open() {
	p.opened = true
	for _, l := range p.itemized() {
		delete(p.asking, l.ID)
		if s := l.stamp; p.mayKnow(l) {
			if p.view != nil {
				s.digest = 0
			}
			p.out = append(p.out, appendHave(nil, l.ID, s))
		}
	}
	if p == p.d.uplink {
		for subject := range p.d.watches {
			p.changedWatches[subject] = struct{}{}
		}
		p.sendWatches()
	}
	sites := p.sumOf(rootSpan)
	if p.view != nil { // the site needs to know only whether this router knows any site
		sites = sum{count: min(sites.count, 1)}
	}
	p.out = append(p.out, appendSummaryEnd(nil, p.sponsor != "", sites))
}

// statedStamp returns the stamp that this router states for a list, which may be nil. A site states
// no stamp for the list of another site that it has expired. It may not learn that the broker has
// returned, and so must be sent the list again.
func (p *Peer) statedStamp(l *list) stamp {
	if l == nil || (l.expired && p.relation == Uplink && p.isSummed(l)) {
		return stamp{}
	}
	return l.stamp
}

// refill adds the next items to p.out, and reports whether there are any.
func (p *Peer) refill() bool {
	if !p.opened {
		p.open()
		return true
	}
	for id := range p.asking {
		delete(p.asking, id)
		p.out = append(p.out, appendHave(nil, id, p.statedStamp(p.d.lists[id])))
	}
	if p == p.d.uplink {
		p.sendWatches()
	}
	if len(p.out) > 0 || !p.summarized {
		return len(p.out) > 0
	}
	for id := range p.pending {
		delete(p.pending, id)
		if l := p.d.lists[id]; l != nil && l.forgotten {
			p.tombstones[id] = struct{}{}
		} else if p.review(id); len(p.out) > 0 {
			return true
		}
	}
	for id := range p.tombstones {
		delete(p.tombstones, id)
		if p.review(id); len(p.out) > 0 {
			return true
		}
	}
	for id := range p.hidden {
		delete(p.hidden, id)
		p.out, p.removed[id] = append(p.out, appendBlank(nil, id, 1)), struct{}{}
	}
	for id := range p.removed { // after the lists, one of which may replace a removed one
		delete(p.removed, id)
		p.out = append(p.out, appendItem(nil, itemRemoved, appendText(nil, id)))
	}
	p.answerWatches()
	if mayBeAsked := p == p.d.uplink && !p.ended; !p.caughtUp && !p.isComparing() && !mayBeAsked {
		p.catchUp()
	}
	return len(p.out) > 0
}

// catchUp adds the lists that are online, and the end marker, to p.out.
func (p *Peer) catchUp() {
	p.caughtUp = true
	lists := p.itemized()
	for subject := range p.watched {
		lists = append(lists, p.d.lists[subject])
	}
	for _, l := range lists {
		if p.mayKnow(l) && p.d.isOnline(l.ID) {
			p.out = append(p.out, appendOnline(nil, l.ID))
		}
	}
	p.out = append(p.out, appendItem(nil, itemEnd, nil))
}

// review adds a list to p.out if the peer lacks it. If this router has removed or expired the list
// of a site, it schedules the removal for a site.
func (p *Peer) review(id ID) {
	l, has := p.d.lists[id], p.has[id]
	if p.view != nil {
		p.reviewExcerpt(id, l)
		return
	}
	delete(p.removed, id)
	if p.relation == Edge && has.site && !has.forgotten && (l == nil || (l.expired && has.less(l.stamp))) {
		p.removed[id] = struct{}{}
		delete(p.has, id)
	} else if l != nil && p.lacks(l) {
		p.queueUpdate(l)
	}
	if p.hasNamesOf(l) || (l == nil && p.relation == Edge) {
		delete(p.has, id)
	}
}

// lacks reports whether a broker's list of names must be sent to the peer: normally, if the peer
// has an older version or none.
func (p *Peer) lacks(l *list) bool {
	has, known := p.has[l.ID]
	switch {
	case l.expired || p.takesNoLists || p.hasNamesOf(l):
		return false
	case l.forgotten:
	case p.relation == Edge && l.site && has.forgotten && p.d.isOnline(l.ID): // the site has forgotten the list, and is not told that its broker is online
		return true
	case p.relation == Edge && known && has.site != l.site && !l.less(has):
		return true
	case p.relation == Uplink && !l.owned && !slices.Contains(l.uplinks, p.router): // an edge router's uplinks may be in different networks
		return false
	case l.Author == byObserver && p.relation == Edge && !has.forgotten:
		return has.less(l.stamp) || l.less(has)
	case l.Author == byObserver && p.relation != Edge: // the peer derives its own list, but may have started too late to see the records
		return !known && !p.caughtUp
	}
	return has.less(l.stamp)
}

// queueUpdate adds a list to p.out: only its changes, if its history goes back to what the peer
// has.
func (p *Peer) queueUpdate(l *list) {
	has, known := p.has[l.ID]
	var keys map[Key]struct{}
	if known {
		keys, known = l.changedSince(has.digest)
	}
	p.out = append(p.out, appendBegin(nil, l, !known, p.d.isOnline(l.ID)))
	if known {
		p.out = append(p.out, encodeEntries(l, keys)...)
	} else {
		p.out = append(p.out, l.encode()...)
	}
	p.out = append(p.out, appendItem(nil, itemCommit, nil))
	p.has[l.ID] = l.stamp
}

var errOrder = errors.New("an item is out of order")

// Receive applies the list versions, list updates and confirmation probes in a message from the
// peer. After an error the connection must be closed.
func (p *Peer) Receive(message []byte) error {
	p.wake()
	if p.relation == Edge {
		defer p.applyWatches()
	}
	return eachItem(message, func(kind itemKind, r *reader) (err error) {
		switch kind {
		case itemHave:
			if id, s := ID(r.text()), r.siteStamp(); r.err == nil {
				p.receiveHave(id, s)
			}
		case itemSummaryEnd:
			if p.summarized {
				return errOrder
			}
			p.summarized, p.takesNoLists = true, r.flag() && p.relation == Uplink
			if p.relation == Uplink {
				p.d.setRestricted(p.takesNoLists)
			}
			for _, l := range p.itemized() {
				p.offer(l.ID)
			}
			if p.relation != Interior {
				p.comparison.stated = r.sum()
				p.informed = p.informed || (p.comparison.stated.count > 0 && p.sponsor == "")
			}
			if p.relation == Edge {
				p.considerComparison()
			}
		case itemOnline:
			if id := ID(r.text()); p.sponsor == "" && !p.ended {
				p.online = append(p.online, id)
			}
		case itemEnd:
			p.ended = true
			p.endDonation()
		case itemAskSpan, itemSameSpan, itemSums, itemStamps:
			return p.receiveComparison(kind, r)
		case itemWatch:
			p.receiveWatch(r)
		case itemState, itemWatched:
			p.receiveState(kind, r)
		case itemRemoved:
			p.receiveRemoval(ID(r.text()))
		case itemProbe, itemAnswer:
			p.receiveWave(kind, r)
		case itemBegin, itemEntry, itemRemoval, itemCommit:
			if p.sponsor != "" {
				return errors.New("a restricted edge router may not send lists")
			}
			var complete *update
			if complete, err = collect(&p.incoming, kind, r); complete != nil {
				p.merge(complete)
			}
		}
		return err
	})
}

// collect adds an item to the update *u, and returns the update once it is complete.
func collect(u **update, kind itemKind, r *reader) (complete *update, err error) {
	switch {
	case (kind == itemBegin) != (*u == nil):
		return nil, errOrder
	case kind == itemBegin:
		*u = r.begin()
	case kind == itemEntry:
		key, e := r.entry()
		(*u).entries[key] = &e
	case kind == itemRemoval:
		(*u).entries[r.key()] = nil
	default:
		complete, *u = *u, nil
	}
	return complete, nil
}

func (p *Peer) receiveHave(id ID, s stamp) {
	l := p.d.lists[id]
	if p.view != nil {
		delete(p.view.sent, id)
	}
	if s == (stamp{}) || (l == nil && p.sponsor != "") {
		delete(p.has, id)
	} else {
		p.has[id] = s
		p.informed = p.informed || (!s.forgotten && !p.summarized && p.sponsor == "")
		p.noteUplink(l)
	}
	if l != nil {
		p.offer(id)
	}
	if _, known := p.has[id]; known && p.relation == Edge && p.sponsor == "" && (s.site || (l != nil && l.site)) {
		p.ask(id) // the summary lacks the lists of other sites
	}
}

// noteUplink records, at an edge router, that the peer is an interior router that has had a
// broker's list of names. The edge router passes other routers' lists only to such interior
// routers, because its uplinks may be in different networks. l may be nil.
func (p *Peer) noteUplink(l *list) {
	if p.relation == Uplink && l != nil && !slices.Contains(l.uplinks, p.router) {
		l.uplinks = append(l.uplinks, p.router)
		p.d.changes.Lists = true
	}
}

// merge applies a completely received update of a broker's list of names, if it takes precedence
// over the list that this router has.
func (p *Peer) merge(u *update) {
	d, l := p.d, p.d.lists[u.ID]
	if p.has[u.ID].less(u.stamp) {
		p.has[u.ID] = u.stamp
	}
	fits := u.whole || l.digestAfter(u.entries) == u.digest
	p.confine(u)
	switch {
	case u.version > d.highestVersion():
	case l != nil && l.owned:
		d.defend(l, u)
	case !p.accepts(l, u):
		if p.relation != Interior && l != nil && l.forgotten != u.forgotten { // only the interior router sees whether the broker is online
			p.has[u.ID] = u.stamp
			p.offer(u.ID)
		}
	case !fits:
		p.ask(u.ID)
	default:
		l = d.apply(u)
		p.noteUplink(l)
		d.forgetIfFormerlyOwn(l)
	}
}

// confine removes from an update the names that MayList forbids. If it removes any, it lowers the
// update's version by one, so that the reduced list never replaces the author's complete list.
func (p *Peer) confine(u *update) {
	if router, _ := u.Host.Names(); p.MayList == nil || router != p.router || u.forgotten {
		return
	}
	before := len(u.entries)
	maps.DeleteFunc(u.entries, func(key Key, e *Entry) bool {
		return e != nil && !(key.isReceipt() && e.Role == deleted) && !p.MayList(key)
	})
	if len(u.entries) < before {
		u.stamp = stamp{version: max(u.version, 1) - 1, site: u.site}
	}
}

// highestVersion returns the limit for the versions that peers send. It rises with the clock and
// stays far below the limit of the encoding, so a list's author can always overtake a version that
// was accepted.
func (d *Directory) highestVersion() uint64 { return 1<<62 + uint64(d.Now())<<10 }

// accepts reports whether an update replaces the list l, which is nil if this router has none.
func (p *Peer) accepts(l *list, u *update) bool {
	d := p.d
	switch {
	case u.forgotten && d.isOnline(u.ID), u.Author != byBroker && d.isLocal(u.Host) && !u.forgotten:
		return false
	case l == nil:
		return !u.forgotten || d.Now()-u.forgottenAt < forgottenLifetime || len(u.entries) > 0
	case p == d.uplink && u.site && !u.forgotten && l.forgotten && (u.online || l.expired):
		return true
	case p == d.uplink && u.site != l.site && !u.less(l.stamp):
		return true
	case u.Author == byObserver && !u.forgotten && !l.forgotten:
		return p.relation == Uplink
	}
	return l.less(u.stamp)
}

// apply replaces or changes a list by an update from a peer or from the file.
func (d *Directory) apply(u *update) *list {
	l := d.ensure(u.Header)
	d.setHeader(l, u.Header)
	if u.whole {
		for key := range l.entries {
			if u.entries[key] == nil {
				d.set(l, key, nil)
			}
		}
	}
	for key, e := range u.entries {
		d.set(l, key, e)
	}
	l.version, l.forgotten, l.forgottenAt, l.expired, l.site = u.version, u.forgotten, u.forgottenAt, false, u.site
	d.changes.Forgotten = d.changes.Forgotten || l.forgotten
	d.stamped(l)
	from, sponsored := sourceOf(l.ID)
	if !sponsored {
		from = Source{Host: l.Host}
	}
	if l.Author != byBroker && d.sources[from] != nil && d.listOf(from).ID == l.ID { // this router's own records of the host count too
		d.review(from)
	}
	return l
}
