package directory

import (
	"cmp"
	"net/url"
	"strings"

	"qdrouter/internal/queuelink"
)

// This file writes lists for brokers that cannot state their own, from their records about names
// (QUEUE 2.9, 2.10).

// A Source identifies the flooded records from which a router derives one broker's list of names:
// those of one broker and, at a restricted edge router, one user and group.
type Source struct {
	Host queuelink.Host
	// Sponsor names the user and group of the restricted edge router that has sent the records. It
	// is "" for all other records.
	Sponsor string
}

// ID returns the ID of the list that is derived from the source's records. The ID includes the
// sponsor, so one user's edge router cannot change another user's list.
func (s Source) ID() ID {
	if s.Sponsor == "" {
		return ID("records@" + s.Host)
	}
	return ID(sponsoredPrefix + url.QueryEscape(s.Sponsor) + "@" + string(s.Host))
}

const sponsoredPrefix = "edge-"

func (id ID) isSponsored() bool { return strings.HasPrefix(string(id), sponsoredPrefix) }

// sourceOf returns the records from which a sponsored list is derived. ok is false for any other
// list.
func sourceOf(id ID) (_ Source, ok bool) {
	part, name, _ := strings.Cut(strings.TrimPrefix(string(id), sponsoredPrefix), "@")
	sponsor, err := url.QueryUnescape(part)
	return Source{queuelink.Host(name), sponsor}, id.isSponsored() && err == nil
}

// listOf returns the header of the list of names that is currently derived from a broker's flooded
// records.
func (d *Directory) listOf(s Source) Header {
	header := Header{ID: s.ID(), Host: s.Host, Author: byObserver, Dispensable: true}
	if s.Sponsor != "" {
		header.Author = bySponsor
	} else if h := d.hosts[s.Host]; h != nil && h.announcement.ID.isSponsored() {
		header.ID = observedEdgeID(s.Host)
	}
	return header
}

// A Presence says whether a broker's flooded record exists, or else how it disappeared. That
// decides whether the name is removed: a lost route does not mean that a queue was deleted.
type Presence uint8

// The presences.
const (
	Present   Presence = iota
	Withdrawn          // the host's own router has withdrawn the record
	Removed            // another router has removed the record, perhaps only after a timeout
	Lost               // the connection or route that delivered the record was lost
)

// completeAfter is how long, in milliseconds, a broker must be online until all its flooded records
// are assumed to have arrived. Names without a record are then removed from the list derived from
// them.
const completeAfter = 5000

// kinds is a bit set of what a broker's flooded records say about one name: its role, whether it is
// a topic, and whether the broker asks for its published messages.
type kinds uint8

const (
	kindLive kinds = 1 << iota
	kindDraining
	kindStandby
	kindTopic
	kindClaim

	ofTopics = kindTopic | kindClaim // these kinds state no role, and only qualify a record that does
)

var kindsOfRecords = map[queuelink.Kind]kinds{
	queuelink.Live: kindLive, queuelink.Template: kindLive, queuelink.Draining: kindDraining, queuelink.Standby: kindStandby,
	queuelink.Topic: kindTopic, queuelink.TopicTemplate: kindTopic, queuelink.TopicClaim: kindClaim, queuelink.TemplateClaim: kindClaim,
}

// KeyOf returns the key that a record is about. ok is false if it is not about a host's name.
func KeyOf(rec queuelink.Record) (_ Key, ok bool) {
	key := Key{rec.Name, rec.Kind.OfTemplate()}
	if key.Template {
		key.Name = queuelink.TemplatePrefix(key.Name)
	}
	return key, kindsOfRecords[rec.Kind] != 0
}

// Records returns the records by which a host reports an entry to the routers behind Qpid Dispatch,
// in the order in which they must learn them.
func Records(host queuelink.Host, key Key, e *Entry) (records []queuelink.Record) {
	topic, role := queuelink.Topic, map[Role]queuelink.Kind{Live: queuelink.Live, Draining: queuelink.Draining, Standby: queuelink.Standby}[e.Role]
	if key.Template {
		if e.Role != Live {
			return nil
		}
		topic, role = queuelink.TopicTemplate, queuelink.Template
	}
	if e.Topic {
		records = append(records, queuelink.Record{Kind: topic, Host: host, Name: key.Name})
	}
	return append(records, queuelink.Record{Kind: role, Host: host, Name: key.Name})
}

// ClaimRecord returns the record by which a host says that it asks to receive the messages
// published under a key; see [Directory.Claims].
func ClaimRecord(host queuelink.Host, key Key) queuelink.Record {
	if key.Template {
		return queuelink.Record{Kind: queuelink.TemplateClaim, Host: host, Name: key.Name}
	}
	return queuelink.Record{Kind: queuelink.TopicClaim, Host: host, Name: key.Name}
}

// entry converts a set of record kinds to an Entry. Records do not state durability, so the name is
// assumed to be durable.
func (k kinds) entry() Entry {
	e := Entry{Role: Standby, Topic: k&ofTopics != 0, Durable: true}
	if k&kindClaim != 0 {
		e.Use = Primary
	}
	if k&kindLive != 0 {
		e.Role = Live
	} else if k&kindDraining != 0 {
		e.Role = Draining
	}
	return e
}

// A source collects one broker's flooded records about queues and topics, until transcribe applies
// them to the list of names that this router derives for that broker.
type source struct {
	Source
	heard   map[Key]kinds
	bytes   int              // the bytes that the names in heard count towards a restricted edge router's limit
	changed map[Key]Presence // the keys whose records have changed since they were last applied to the list
	all     bool             // every record must be applied to the list again, not only the changed ones
	online  bool             // the restricted edge router reports the host as online; only for a sponsored source

	// follower is set if the host is a follower in a cluster whose list is known. No broker serves
	// a name that appears only in a follower's records, so the name is dropped as soon as its
	// records disappear.
	follower bool

	completeAt int64
	complete   bool // completeAt has just passed, so names that have no record must leave the list
	trusted    bool // completeAt has passed, so a name without a topic record is a queue
}

// Hear records what has happened to a record about a name or, for a restricted edge router's
// broker, to the record that its host is online.
func (d *Directory) Hear(from Source, rec queuelink.Record, p Presence) {
	s := d.source(from)
	key, named := KeyOf(rec)
	if !named {
		s.online = p == Present
		d.review(from)
		return
	}
	before := len(s.heard)
	if p == Present {
		s.heard[key] |= kindsOfRecords[rec.Kind]
	} else if s.heard[key] &^= kindsOfRecords[rec.Kind]; s.heard[key] == 0 {
		delete(s.heard, key)
	}
	s.bytes += (len(s.heard) - before) * key.charge()
	s.noteChange(key, p)
}

func (s *source) noteChange(key Key, p Presence) {
	if s.changed == nil {
		s.changed = map[Key]Presence{}
	}
	s.changed[key] = max(s.changed[key], p)
}

// source returns the records collected from one broker, and has Update apply them to the broker's
// list.
func (d *Directory) source(from Source) *source {
	s := d.sources[from]
	if s == nil {
		s = &source{Source: from, heard: map[Key]kinds{}, all: true}
		d.sources[from] = s
	}
	d.dirtySources[s] = struct{}{}
	return s
}

// review schedules all records from one broker to be applied to its list, and restarts the
// completeAfter timer.
func (d *Directory) review(from Source) {
	s := d.source(from)
	s.all, s.complete, s.completeAt = true, false, 0
}

// reconsider schedules one key of l to be derived from its broker's records again, because another
// list has changed its entry for the key.
func (d *Directory) reconsider(l *list, key Key) {
	if s := d.sources[Source{Host: l.Host}]; l.Author == byObserver && s != nil && s.heard[key] != 0 && d.announcedBy(s) != nil {
		s.noteChange(key, Present)
		d.dirtySources[s] = struct{}{}
	}
}

// announcedBy returns the list that the broker behind a source's records announces itself, or nil.
func (d *Directory) announcedBy(s *source) *list {
	if h := d.hosts[s.Host]; h != nil && s.Sponsor == "" {
		return d.lists[h.announcement.ID]
	}
	return nil
}

// isOfFollower reports whether a list has the names that only a follower of an online cluster has.
func (d *Directory) isOfFollower(l *list) bool {
	h := d.hosts[l.Host]
	return l.Author == byObserver && h != nil && !h.reachable && h.announcement.Version == 0 && d.isOnline(h.announcement.ID)
}

// transcribe updates the list of names that this router derives from a broker's flooded records,
// after these have changed. It does nothing while the broker's own, current list is known.
func (d *Directory) transcribe(s *source) {
	h := d.hosts[s.Host]
	if h == nil || s.Sponsor != "" {
		h = &host{reachable: s.online}
	}
	changed, all, complete := s.changed, s.all, s.complete
	s.changed, s.all, s.complete = nil, false, false
	l := d.lists[d.listOf(s.Source).ID]
	wasFollower := s.follower
	stated := d.announcedBy(s)
	s.follower = stated != nil && !stated.forgotten && h.announcement.Version == 0
	if len(s.heard) == 0 && !h.reachable && !s.follower {
		delete(d.sources, s.Source)
		s.completeAt = 0
	}
	forgotten := (stated != nil && stated.forgotten && !stated.expired) || (l != nil && l.forgotten && !(s.follower && l.expired))
	if h.current || (d.relayed && !d.isLocal(s.Host)) || (forgotten && !h.reachable) {
		return
	}
	if all || complete {
		for key := range s.heard {
			s.noteChange(key, Present)
		}
		for key, p := range changed {
			s.noteChange(key, p)
		}
		changed, s.changed = s.changed, nil
	}
	s.trusted = (s.trusted || complete) && !all
	entries := map[Key]*Entry{}
	for key, p := range changed {
		believed := p == Withdrawn || (wasFollower && p != Present) || (p == Removed && (h.reachable || h.announcement.ID != ""))
		switch heard := s.heard[key]; {
		case heard != 0 && p == Present, heard&^ofTopics != 0 && (believed || h.reachable):
			entries[key] = d.entryToList(s, h, key, believed)
		case believed:
			entries[key] = nil
		default:
			all = true
		}
	}
	if all && (h.reachable || s.follower) {
		d.setTimer(&s.completeAt, d.Now()+completeAfter, func() {
			s.complete = true
			d.dirtySources[s] = struct{}{}
		})
	} else if complete && l != nil {
		for key := range l.entries {
			if s.heard[key] == 0 {
				entries[key] = nil
			}
		}
	}
	d.write(s, entries)
}

// entryToList returns the entry to derive from the records about a key, or nil if the host's
// announced list makes the entry redundant. removed means that a record about the key has been
// withdrawn.
func (d *Directory) entryToList(s *source, h *host, key Key, removed bool) *Entry {
	var old, template Entry
	if l := d.lists[d.listOf(s.Source).ID]; l != nil {
		old, template = l.entries[key], l.templateOf(key.Name)
	}
	e := s.heard[key].entry()
	e.Topic = e.Topic || (old.Topic && !s.trusted) // Qpid Dispatch passes on records in any order
	if e.Topic && !s.trusted && !removed {
		e.Use = max(e.Use, old.Use)
	}
	if stated := d.announcedBy(s); stated != nil {
		known, listed := stated.entries[key]
		agrees := known.Role == e.Role && known.Topic == e.Topic && (known.statesClaim() == e.statesClaim() || !s.trusted)
		if listed && known.Role != deleted && (h.announcement.Version == 0 || agrees) {
			return nil
		}
	}
	if s.Sponsor != "" && e.Topic {
		e.Since = cmp.Or(old.Since, template.Since, SinceOf(d.Now()))
	}
	return &e
}

// SinceOf converts Unix milliseconds to the unit of [Entry.Since], hundredths of a second since
// 2000.
func SinceOf(milliseconds int64) int64 { return max(1, (milliseconds-946_684_800_000)/10) }

// write applies entries, in which nil is a removal, to the list of names derived from a broker's
// flooded records. It creates the list if there is an entry to add, or if the broker is online at a
// restricted edge router.
func (d *Directory) write(s *source, entries map[Key]*Entry) {
	header := d.listOf(s.Source)
	l, changed := d.lists[header.ID], false
	if s.online && (l == nil || l.forgotten) {
		l, changed = d.ensure(header), true
	}
	for key, e := range entries {
		if l == nil && e != nil {
			l = d.ensure(header)
		}
		changed = (l != nil && d.set(l, key, e)) || changed
	}
	if changed {
		d.raise(l)
	}
}
