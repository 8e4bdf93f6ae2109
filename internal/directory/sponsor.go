package directory

import (
	"strings"

	"qdrouter/address"
	"qdrouter/internal/queuelink"
)

// This file limits what restricted edge routers may add to the directory (QUEUE 2.10).

// Rival checks whether a restricted edge router uses the id of another router. It returns the host
// of a list that has this router id but not this sponsor (the edge router's user and group), or "".
// Lists derived only from flooded records are ignored: they may describe the edge router itself,
// from an uplink to Qpid Dispatch.
func (d *Directory) Rival(sponsor, router string) (rival queuelink.Host) {
	for _, l := range d.rivals(sponsor, router) {
		rival = max(rival, l.Host)
	}
	return rival
}

func (d *Directory) rivals(sponsor, router string) (lists []*list) {
	for _, l := range d.ofRouter[router] {
		if !l.forgotten && l.Author != byObserver && l.ID != (Source{l.Host, sponsor}).ID() {
			lists = append(lists, l)
		}
	}
	return lists
}

// IsSponsored reports whether a host is a broker of a restricted edge router.
func (d *Directory) IsSponsored(name queuelink.Host) bool { return d.ListAt(name).isSponsored() }

// SponsoredRecords returns the existing records by which a host announces lists that were written
// for a restricted edge router.
func (d *Directory) SponsoredRecords(name queuelink.Host) (records []queuelink.Record) {
	if h := d.hosts[name]; h != nil {
		for _, a := range h.announced {
			if a.ID.isSponsored() {
				records = append(records, a.Record(name))
			}
		}
	}
	return records
}

// The limits on what restricted edge routers may add to the directory. Offline brokers count too.
const (
	// These limits apply to each edge router.
	MaxSponsoredBrokers = 64
	MaxSponsoredNames   = 100_000

	// These limits apply to all edge routers of one sponsor (user and group) together. A forgotten
	// broker counts for as long as routers keep its tombstone.
	MaxBrokersOfSponsor   = 20_000
	MaxNamesOfSponsor     = 250_000
	MaxSponsoredNameBytes = 8 << 20

	// MaxSponsoredHostBytes limits the length of a host, which each of its records repeats.
	MaxSponsoredHostBytes = 512
)

// A usage counts the brokers, names and bytes that lists contribute towards the limits of one
// user's restricted edge routers.
type usage struct{ brokers, names, bytes int }

func (u *usage) add(more usage) {
	u.brokers, u.names, u.bytes = u.brokers+more.brokers, u.names+more.names, u.bytes+more.bytes
}

// sponsorPart returns the start of the ID of a restricted edge router's list, which all lists of
// the same user and group share.
func (id ID) sponsorPart() string {
	part, _, _ := strings.Cut(string(id), "@")
	return part
}

// account adds a list to the usage of its sponsor (the user and group of a restricted edge router),
// if it has one. With sign -1 it subtracts the list.
func (d *Directory) account(l *list, sign int) {
	if !l.ID.isSponsored() {
		return
	}
	part := l.ID.sponsorPart()
	u := d.usages[part]
	u.add(usage{sign, sign * len(l.entries), sign * (l.nameBytes + len(l.ID))})
	d.usages[part] = u
	if u.brokers == 0 {
		delete(d.usages, part)
	}
}

// An Allowance is what a restricted edge router may still add to the directory.
type Allowance struct {
	d       *Directory
	sponsor string
	active  map[queuelink.Host]bool // the router's brokers, other than forgotten ones
	names   int                     // the number of names at the active brokers
	all     usage                   // the usage of all edge routers with the same user and group
}

// AllowanceOf returns how much a restricted edge router may still add to the directory.
func (d *Directory) AllowanceOf(sponsor, router string) *Allowance {
	a := &Allowance{d: d, sponsor: sponsor, active: map[queuelink.Host]bool{}, all: d.usages[Source{Sponsor: sponsor}.ID().sponsorPart()]}
	for _, l := range d.ofRouter[router] {
		from := Source{l.Host, sponsor}
		s := d.sources[from]
		if (l.forgotten && s == nil) || l.ID != from.ID() {
			continue
		}
		var unlisted usage // a forgotten list lacks its records until the host is online
		if s != nil {
			unlisted = usage{0, max(0, len(s.heard)-len(l.entries)), max(0, s.bytes-l.nameBytes)}
		}
		a.active[l.Host], a.names = true, a.names+len(l.entries)+unlisted.names
		a.all.add(unlisted)
	}
	for s := range d.dirtySources {
		if s.Sponsor != sponsor || d.lists[s.ID()] != nil {
			continue
		}
		a.all.add(usage{1, len(s.heard), s.bytes + len(s.ID())})
		if owner, _ := s.Host.Names(); owner == router {
			a.active[s.Host], a.names = true, a.names+len(s.heard)
		}
	}
	return a
}

// Take reports whether the edge router may add a record, and counts it.
func (a *Allowance) Take(rec queuelink.Record) bool {
	id := Source{rec.Host, a.sponsor}.ID()
	l := a.d.lists[id]
	if !a.active[rec.Host] {
		if len(a.active) >= MaxSponsoredBrokers {
			return false
		}
		if l == nil {
			if a.all.brokers >= MaxBrokersOfSponsor || a.all.bytes+len(id) > MaxSponsoredNameBytes {
				return false
			}
			a.all.add(usage{1, 0, len(id)})
		}
		a.active[rec.Host] = true
	}
	key, named := KeyOf(rec)
	if l != nil && named {
		_, listed := l.entries[key]
		named = !listed
	}
	if !named {
		return true
	}
	if a.names >= MaxSponsoredNames || a.all.names >= MaxNamesOfSponsor || a.all.bytes+key.charge() > MaxSponsoredNameBytes {
		return false
	}
	a.names++
	a.all.add(usage{0, 1, key.charge()})
	return true
}

// charge returns the bytes that a key counts towards [MaxSponsoredNameBytes]. A template's
// wildcards cost extra, because every lookup has to match them.
func (k Key) charge() int {
	if k.Template {
		return len(k.Name) + address.Pattern(k.Name).Cost()*(MaxSponsoredNameBytes/address.MaxCost)
	}
	return len(k.Name)
}
