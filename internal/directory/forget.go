package directory

import (
	"cmp"
	"errors"
	"maps"
	"slices"

	"qdrouter/internal/queuelink"
)

// This file has the only ways in which the names of an offline broker leave the directory
// (QUEUE 2.5).

const (
	sweepInterval = 60_000
	day           = 24 * 3600 * 1000

	// memoryLifetime is how long the list of an in-memory broker stays while it is offline and has
	// no clients.
	memoryLifetime = day
	// forgottenLifetime is how long routers keep the tombstone of a forgotten list, in
	// milliseconds. A router that is disconnected for longer reintroduces the list.
	forgottenLifetime = 30 * day
)

// The errors of [Directory.Forget].
var (
	ErrUnknown    = errors.New("this router remembers no such broker")
	errOnline     = errors.New("it is online")
	errStarting   = errors.New("it has just started, and waits for the sites with its replicas")
	errRestricted = errors.New("the policy of its interior router does not let this edge router forget a broker")
)

// Forget cancels the current version of an offline broker's list at all routers, which removes its
// names. A later version of the list restores them.
func (d *Directory) Forget(id ID) error {
	l := d.lists[id]
	switch {
	case l == nil || l.forgotten:
		return ErrUnknown
	case d.isStarting(l):
		return errStarting
	case l.owned || d.isOnline(id):
		return errOnline
	case d.restricted && !d.isLocal(l.Host):
		return errRestricted
	}
	if l.Author == byObserver { // other observers have numbered their versions by their own clocks
		l.version = max(l.version, uint64(d.Now()))
	}
	d.forget(l)
	return nil
}

func (d *Directory) forget(l *list) {
	for key := range l.entries {
		d.setKeepingFence(l, key, nil)
	}
	l.forgotten, l.forgottenAt, l.history = true, d.Now(), nil
	d.changes.Forgotten = true
	d.stamped(l)
}

// ForgottenAt returns when the last of a router's brokers was forgotten, or 0 if one of them is still
// known. A list that has only expired at this router does not count as forgotten.
func (d *Directory) ForgottenAt(router string) (at int64) {
	for _, l := range d.ofRouter[router] {
		if _, known := d.FindBroker(l.ID); known {
			return 0
		}
		if l.forgotten && !l.expired {
			at = max(at, l.forgottenAt)
		}
	}
	return at
}

// sweep removes old tombstones, old entries of removedAt, and entries that are no longer needed to
// mark another site's queue as replaced. It expires the offline lists that are empty, have a
// successor, or belong to an in-memory broker that has been offline for memoryLifetime and has no
// clients here.
func (d *Directory) sweep(now int64) {
	maps.DeleteFunc(d.removedAt, func(_ string, at int64) bool { return now-at >= routeGrace })
	var inUse map[Key]bool
	hasClients := func(l *list) bool {
		if inUse == nil {
			inUse = d.InUse()
		}
		for key := range inUse {
			if _, listed := l.entries[key]; listed {
				return true
			}
		}
		return false
	}
	isSucceeded := func(l *list) bool {
		candidates := slices.Concat(d.atRouterOf(l.Host), d.onStore(l.Store), []*list{d.lists[d.ListAt(l.Host)]})
		return slices.ContainsFunc(candidates, func(next *list) bool { return next != nil && d.succeeds(next, l) })
	}
	for _, l := range d.lists {
		switch offline := now - l.offlineSince; {
		case l.owned:
			d.dropFences(l)
		case l.forgotten:
			if now-l.forgottenAt >= forgottenLifetime && !d.hasFence(l) {
				d.remove(l)
			}
		case d.isOnline(l.ID) || offline < sweepInterval || d.isUnwatched(l):
		case len(l.entries) == 0, isSucceeded(l), l.inMemory() && offline >= memoryLifetime && !hasClients(l):
			d.expire(l)
		}
	}
}

// expire forgets a broker's list of names at this router only.
func (d *Directory) expire(l *list) {
	d.forget(l)
	l.expired = true
}

// dropFences removes the entries of deleted queues from a local broker's list, once the queues that
// they replaced are no longer live.
func (d *Directory) dropFences(l *list) {
	changed := false
	for key, e := range l.entries {
		if e.Role == deleted && !key.isReceipt() && !d.fencesAnother(l, key) {
			changed = d.set(l, key, nil)
		}
	}
	if changed {
		d.raise(l)
	}
}

func (d *Directory) hasFence(l *list) bool {
	for key := range l.entries {
		if d.fencesAnother(l, key) {
			return true
		}
	}
	return false
}

// succeeds reports whether next makes the offline list l redundant: next is online, was written by
// its broker, has the same host or store as l, and contains all names of l.
func (d *Directory) succeeds(next, l *list) bool {
	if next == l || next.Author != byBroker || !(next.isRelatedTo(l) || d.ListAt(l.Host) == next.ID) || !d.isOnline(next.ID) {
		return false
	}
	for key := range l.entries {
		if e, listed := next.entries[key]; (!listed || e.Role == deleted) && !key.isReceipt() {
			return false
		}
	}
	return true
}

// expirePredecessors expires the offline lists that an online list with the same host or store
// makes redundant. Left until the next sweep, they would keep a name that the successor deletes in
// the meantime.
func (d *Directory) expirePredecessors(next *list) {
	candidates := slices.Concat(d.atRouterOf(next.Host), d.onStore(next.Store))
	for _, name := range d.announcers[next.ID] {
		candidates = append(candidates, d.atRouterOf(name)...)
	}
	for _, l := range candidates {
		if l.Author == byBroker && !l.owned && !l.forgotten && !d.isOnline(l.ID) && d.succeeds(next, l) {
			d.expire(l)
		}
	}
}

// A Broker describes, for management, one broker that this router knows of: whether it is online,
// and how many queues, topics and templates it has.
type Broker struct {
	ID           ID
	Host         queuelink.Host
	Online       bool
	InMemory     bool
	Follower     bool  // the list has the names that only a follower of an online cluster has
	Starting     bool  // the broker is offline only because it waits for its replicas' sites
	Private      bool  // the list is of a local broker at a restricted edge router, so no other router has it
	Unwatched    bool  // this router is a site that does not use the broker, so Online may be false although it runs
	OfflineSince int64 // when this router lost contact, at the earliest when it started; 0 = online
	Names        int
	Awaited      int // the number of names whose clients wait for this broker
	Version      uint64
}

// MayBeOf reports whether b describes a list of this sponsor, or one that this router has derived from a restricted edge
// router's records, which do not name a sponsor.
func (b Broker) MayBeOf(sponsor string) bool {
	return b.ID == Source{b.Host, sponsor}.ID() || b.ID == observedEdgeID(b.Host)
}

// FindBroker describes the broker of a list without counting its names. A forgotten list is not
// known, nor is an empty, offline list derived from records.
func (d *Directory) FindBroker(id ID) (b Broker, known bool) {
	l := d.lists[id]
	if l == nil || l.forgotten || (l.Author == byObserver && len(l.entries) == 0 && !d.isOnline(id)) {
		return b, false
	}
	b = Broker{ID: id, Host: l.Host, Online: d.isOnline(id), InMemory: l.inMemory(), Follower: d.isOfFollower(l), Version: l.version}
	b.Private, b.Starting = d.restricted && d.isLocal(l.Host), d.isStarting(l)
	if !b.Online {
		b.OfflineSince, b.Unwatched = l.offlineSince, d.isUnwatched(l)
	}
	return b, true
}

// Brokers returns the known lists, sorted by host.
func (d *Directory) Brokers() (all []Broker) {
	for _, l := range d.lists {
		b, known := d.FindBroker(l.ID)
		if !known {
			continue
		}
		for key, e := range l.entries {
			if e.Role == deleted || key == someTopic {
				continue
			}
			b.Names++
			if !b.Online && d.resolveKey(key).awaits(l) {
				b.Awaited++
			}
		}
		all = append(all, b)
	}
	slices.SortFunc(all, func(a, b Broker) int { return cmp.Or(cmp.Compare(a.Host, b.Host), cmp.Compare(a.ID, b.ID)) })
	return all
}
