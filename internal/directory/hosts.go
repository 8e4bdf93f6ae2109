package directory

import (
	"cmp"
	"maps"
	"slices"
	"strconv"
	"strings"

	"qdrouter/internal/queuelink"
)

// This file follows which hosts are reachable, and which list each one serves (QUEUE 2.3).

// An Announcement says which list, and which version of it, a host belongs to. It travels in a
// record of kind [queuelink.Serves].
type Announcement struct {
	ID      ID
	Version uint64 // the list's version; 0 = the host is a cluster's follower
}

// Record returns the record by which a host makes the announcement.
func (a Announcement) Record(h queuelink.Host) queuelink.Record {
	return queuelink.Record{Kind: queuelink.Serves, Host: h, Name: strconv.FormatUint(a.Version, 10) + "/" + string(a.ID)}
}

// outranks reports whether a takes precedence over o, another announcement of the same host. A list
// written for a restricted edge router loses to one that is not; otherwise the higher version wins.
func (a Announcement) outranks(o Announcement) bool {
	return cmp.Or(compareBool(o.ID.isSponsored(), a.ID.isSponsored()), cmp.Compare(a.Version, o.Version)) > 0
}

func parseAnnouncement(rec queuelink.Record) (Announcement, bool) {
	number, id, _ := strings.Cut(rec.Name, "/")
	version, err := strconv.ParseUint(number, 10, 64)
	return Announcement{ID(id), version}, err == nil && id != ""
}

// Announcement returns the ID and current version of a broker's list of names, which the broker
// advertises to the network. ok is false if the list is unknown or forgotten.
func (d *Directory) Announcement(id ID) (_ Announcement, ok bool) {
	l := d.lists[id]
	if l == nil || l.forgotten {
		return Announcement{}, false
	}
	return Announcement{id, l.version}, true
}

// A host records what this router knows about one broker at one router. It exists while that broker
// is reachable, is starting or announces a list.
type host struct {
	reachable bool
	atSite    bool           // see SetSite
	starting  bool           // the broker waits for its replicas' sites; see ReplicaWait
	announced []Announcement // the host's announcements; there are several while a new one replaces an old one

	// updateHost derives the following fields.
	announcement Announcement
	serves       []ID
	current      bool // the announced version of the list has arrived, so the host's name records are redundant
	stale        bool // the announced list has not arrived within completeAfter, as behind Qpid Dispatch
	staleAt      int64
}

func (d *Directory) touchHost(name queuelink.Host) *host {
	h := d.hosts[name]
	if h == nil {
		h = &host{}
		d.hosts[name] = h
	}
	d.dirtyHosts[name] = struct{}{}
	return h
}

func (d *Directory) touchAllHosts() {
	for name := range d.hosts {
		d.touchHost(name)
	}
}

// SetReachable records whether broker links can be attached to a host.
func (d *Directory) SetReachable(name queuelink.Host, reachable bool) {
	d.touchHost(name).reachable = reachable
}

// IsReachable reports whether links can be attached to a broker, as recorded by
// [Directory.SetReachable].
func (d *Directory) IsReachable(name queuelink.Host) bool {
	h := d.hosts[name]
	return h != nil && h.reachable
}

// maxMembers bounds how many member brokers this router remembers for one cluster.
const maxMembers = 16

// noteMember remembers that a broker is a member of the cluster whose names l lists. It does
// nothing if l is not a cluster's list.
func (d *Directory) noteMember(l *list, name queuelink.Host) {
	if l.Term == 0 || slices.Contains(l.members, name) {
		return
	}
	if len(l.members) == maxMembers {
		d.ofMember.set(l.members[0], l, false)
		l.members = l.members[1:]
	}
	l.members = append(l.members, name)
	d.ofMember.set(name, l, true)
}

// FellowMembers returns the other hosts that this router has seen in the cluster of a host, whether
// or not they are online.
func (d *Directory) FellowMembers(name queuelink.Host) (others []queuelink.Host) {
	for _, l := range append(slices.Clip(d.ofMember[name]), d.lists[d.ListAt(name)]) {
		if l == nil || l.Term == 0 {
			continue
		}
		for _, h := range append([]queuelink.Host{l.Host}, l.members...) {
			if h != name && !slices.Contains(others, h) && cmp.Or(d.ListAt(h), l.ID) == l.ID {
				others = append(others, h)
			}
		}
	}
	return others
}

// SetAnnounced records whether a broker announces a version of its list of names, in a record of
// kind [queuelink.Serves].
func (d *Directory) SetAnnounced(rec queuelink.Record, exists bool) {
	a, ok := parseAnnouncement(rec)
	if !ok {
		return
	}
	h := d.touchHost(rec.Host)
	h.announced = slices.DeleteFunc(h.announced, func(x Announcement) bool { return x == a })
	if exists {
		h.announced = append(h.announced, a)
	}
}

// SetRelayed records whether this is an edge router whose interior router sends lists instead of
// records about names. An interior router that sends no lists writes no sponsored list either, so
// false also clears the restricted state.
func (d *Directory) SetRelayed(relayed bool) {
	d.relayed = relayed
	if !relayed {
		d.setRestricted(false)
	}
}

func (d *Directory) setRestricted(restricted bool) {
	if d.restricted != restricted {
		d.restricted, d.changes.All, d.changes.Lists = restricted, true, true
		d.touchAllHosts()
	}
}

// ListAt returns the ID of the list of queues and topics that a broker advertises as its own or its
// cluster's, or "".
func (d *Directory) ListAt(name queuelink.Host) ID {
	if h := d.hosts[name]; h != nil {
		return h.announcement.ID
	}
	return ""
}

func (d *Directory) updateHost(name queuelink.Host) {
	h := d.hosts[name]
	if h == nil {
		return
	}
	announced := h.announcement.ID
	h.announcement = Announcement{}
	for _, a := range h.announced {
		if h.announcement.ID == "" || a.outranks(h.announcement) {
			h.announcement = a
		}
	}
	if announced != h.announcement.ID {
		d.announcers.set(announced, name, false)
		d.announcers.set(h.announcement.ID, name, h.announcement.ID != "")
		d.changes.Hosts = append(d.changes.Hosts, name)
	}
	observed := Source{Host: name}
	observedID := d.listOf(observed).ID
	var serves []ID
	if h.reachable {
		serves = []ID{observedID}
		if h.announcement.ID != "" {
			serves = append(serves, h.announcement.ID)
		}
	}
	if moved := !slices.Equal(serves, h.serves); moved || announced != h.announcement.ID {
		if moved {
			d.moveHost(name, h.serves, serves)
		}
		h.serves, d.changes.All = serves, true
		d.review(observed)
	}
	l := d.lists[h.announcement.ID]
	if l != nil && l.forgotten && h.reachable { // the list was forgotten during a network partition, but its broker is running
		d.remove(l)
		d.askFor(l.ID)
		l = nil
	}
	if l != nil {
		d.noteMember(l, name)
	}
	for _, id := range serves {
		if own := d.lists[id]; own != nil && own.Host == name && !own.site && d.IsSite(name) {
			d.stamped(own)
		}
	}
	d.updateDuties(name, h)
	was := h.current
	h.current = l != nil && h.announcement.Version != 0 && l.version >= h.announcement.Version
	if h.current || !h.reachable || h.announcement.ID == "" {
		d.changes.All = d.changes.All || h.stale
		h.stale, h.staleAt = false, 0
	} else if !h.stale && h.staleAt == 0 {
		d.setTimer(&h.staleAt, d.Now()+completeAfter, func() { h.stale, d.changes.All = true, true })
	}
	if h.current {
		d.supersede(d.lists[observed.ID()], l)
		if old := d.lists[observedEdgeID(name)]; old != nil {
			d.remove(old)
		}
	}
	if l != nil && l.Author == byBroker && d.isOnline(l.ID) {
		d.noteCopies(l)
		d.expirePredecessors(l)
	}
	if was && !h.current {
		d.review(observed)
		if d.relayed {
			d.askFor(observedID)
		}
	}
	if !h.reachable && !h.starting && len(h.announced) == 0 {
		delete(d.hosts, name)
	}
}

// supersede removes a list derived from flooded records, which may be nil, in favour of the list
// that its host announces. A restricted edge router's list replaces only the names that it has,
// because the others may be those of a router with the same id behind Qpid Dispatch.
func (d *Directory) supersede(observed, l *list) {
	if observed == nil {
		return
	}
	before := len(observed.entries)
	for key := range observed.entries {
		if _, listed := l.entries[key]; listed || l.Author != bySponsor {
			d.set(observed, key, nil)
		}
	}
	switch {
	case observed.forgotten && l.Author == bySponsor: // keep the tombstone, which the other routers must still receive
	case len(observed.entries) == 0:
		d.remove(observed)
	case len(observed.entries) < before:
		d.raise(observed)
	}
}

// moveHost records that a broker, which was reachable for the lists of names in from, is now
// reachable for those in to. A list that loses its last reachable broker goes offline.
func (d *Directory) moveHost(name queuelink.Host, from, to []ID) {
	d.changes.All = true
	for _, id := range to {
		if !slices.Contains(from, id) {
			d.serving[id] = append(slices.Clone(d.serving[id]), name)
		}
	}
	for _, id := range from {
		if slices.Contains(to, id) {
			continue
		}
		d.serving[id] = slices.DeleteFunc(slices.Clone(d.serving[id]), func(h queuelink.Host) bool { return h == name })
		if d.isOnline(id) {
			continue
		}
		delete(d.serving, id)
		l := d.lists[id]
		if l == nil {
			continue
		}
		l.offlineSince, l.wasOnline = d.Now(), true
		peers := maps.Keys(d.peers)
		if l.site {
			peers = d.followers(id)
		}
		for p := range peers {
			if p.has[id].forgotten { // the peer's tombstone was ignored while the broker was online
				p.ask(id)
			}
		}
	}
}
