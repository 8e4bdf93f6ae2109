package directory

import (
	"errors"
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/files/storeid"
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
	sponsor  string // the user and group of a restricted edge router; "" for any other peer

	out      [][]byte // items that wait to be sent
	opened   bool     // this router's summary is in out, or sent
	caughtUp bool     // the lists that the peer lacked, and the end marker, are in out or sent
	pending  map[ID]struct{}
	asking   map[ID]struct{} // the lists whose versions and digests must be sent to the peer again

	has          map[ID]stamp // the peer's lists, as far as this router knows
	summarized   bool         // the peer's summary has arrived
	informed     bool         // the peer is unrestricted, and its summary included a list that is not forgotten
	takesNoLists bool
	incoming     *update
	ended        bool // the peer's end marker has arrived
	online       []ID // the lists that the peer reported as online before its end marker

	openWaves int // the peer's requests to confirm a list's arrival that this router has not answered
	// probe is the id of the confirmation request for which a restricted peer's answer is being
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
	entries     map[Key]*Entry // the received entries; nil = removed
}

// AddPeer starts exchanging the brokers' lists with a router. sponsor is the user and group of a
// restricted edge router, and "" for any other.
func (d *Directory) AddPeer(router string, r Relation, sponsor string) *Peer {
	p := &Peer{d: d, router: router, relation: r, sponsor: sponsor, pending: map[ID]struct{}{}, asking: map[ID]struct{}{}, has: map[ID]stamp{}}
	d.peers[p] = struct{}{}
	return p
}

// Close ends the exchange. A list that has arrived in part is dropped.
func (p *Peer) Close() {
	delete(p.d.peers, p)
	for _, w := range p.d.waves {
		delete(w.waiting, p)
	}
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
	for _, l := range d.lists {
		if storeid.Related(l.Store, store) {
			return false
		}
	}
	return true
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
func (p *Peer) HasNext() bool { return len(p.out) > 0 || p.refill() }

// Next returns the body of the next message to the peer, or nil if there is none now.
func (p *Peer) Next() (message []byte) {
	for len(message) < messageSize && p.HasNext() {
		message = append(message, p.out[0]...)
		p.out[0], p.out = nil, p.out[1:]
	}
	return message
}

// refill adds the next items to p.out, and reports whether there are any.
func (p *Peer) refill() bool {
	if !p.opened {
		p.opened = true
		clear(p.asking)
		for id, l := range p.d.lists {
			p.out = append(p.out, appendHave(nil, id, l.stamp))
		}
		p.out = append(p.out, appendSummaryEnd(nil, p.sponsor != ""))
		return true
	}
	for id := range p.asking {
		delete(p.asking, id)
		var s stamp
		if l := p.d.lists[id]; l != nil {
			s = l.stamp
		}
		p.out = append(p.out, appendHave(nil, id, s))
	}
	if len(p.out) > 0 || !p.summarized {
		return len(p.out) > 0
	}
	for id := range p.pending {
		delete(p.pending, id)
		if l := p.d.lists[id]; l != nil && p.lacks(l) {
			p.queueUpdate(l)
			return true
		}
	}
	if !p.caughtUp {
		p.caughtUp = true
		for id := range p.d.serving {
			if p.d.lists[id] != nil {
				p.out = append(p.out, appendOnline(nil, id))
			}
		}
		p.out = append(p.out, appendItem(nil, itemEnd, nil))
	}
	return len(p.out) > 0
}

// lacks reports whether a broker's list of names must be sent to the peer: normally, if the peer
// has an older version or none.
func (p *Peer) lacks(l *list) bool {
	has, known := p.has[l.ID]
	switch {
	case l.expired || p.takesNoLists:
		return false
	case l.forgotten:
	case p.relation == Uplink && !l.owned && !slices.Contains(l.uplinks, p.router): // an edge router's uplinks may be in different networks
		return false
	case l.Author == ByObserver && p.relation == Edge && !has.forgotten:
		return has != l.stamp
	case l.Author == ByObserver && p.relation != Edge: // the peer derives its own list, but may have started too late to see the records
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
	p.out = append(p.out, appendBegin(nil, l, !known))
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
	return eachItem(message, func(kind itemKind, r *reader) (err error) {
		switch kind {
		case itemHave:
			if id, s := ID(r.text()), r.stamp(); r.err == nil {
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
			for id := range p.d.lists {
				p.pending[id] = struct{}{}
			}
		case itemOnline:
			if id := ID(r.text()); p.sponsor == "" && !p.ended {
				p.online = append(p.online, id)
			}
		case itemEnd:
			p.ended = true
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
	if s == (stamp{}) || (l == nil && p.sponsor != "") {
		delete(p.has, id)
	} else {
		p.has[id] = s
		p.informed = p.informed || (!s.forgotten && !p.summarized && p.sponsor == "")
		p.noteUplink(l)
	}
	if l != nil {
		p.pending[id] = struct{}{}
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
	case !fits:
		p.asking[u.ID] = struct{}{}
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
		u.stamp = stamp{version: max(u.version, 1) - 1}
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
	case u.forgotten && d.isOnline(u.ID), u.Author != ByBroker && d.isLocal(u.Host) && !u.forgotten:
		return false
	case l == nil:
		return !u.forgotten || d.Now()-u.forgottenAt < forgottenLifetime || len(u.entries) > 0
	case u.Author == ByObserver && !u.forgotten && !l.forgotten:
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
	l.version, l.forgotten, l.forgottenAt, l.expired = u.version, u.forgotten, u.forgottenAt, false
	d.changes.Forgotten = d.changes.Forgotten || l.forgotten
	d.stamped(l)
	for from := range d.sources {
		if l.Author != ByBroker && from.Host == l.Host && d.listOf(from).ID == l.ID { // this router's own records of the host count too
			d.review(from)
		}
	}
	return l
}
