package directory

import (
	"strings"

	"qdrouter/internal/queuelink"
)

// This file limits what restricted edge routers may add to the directory (QUEUE 2.10).

// Rival returns the host of a list that shows that a restricted edge router's id belongs to another router, or "". An observed list does
// not show that: it may be the edge router's own, from an uplink to an older router.
func (d *Directory) Rival(sponsor, router string) (rival queuelink.Host) {
	for _, l := range d.ofRouter[router] {
		if !l.forgotten && l.Author != ByObserver && l.ID != (Source{l.Host, sponsor}).ID() {
			rival = max(rival, l.Host)
		}
	}
	return rival
}

// SponsoredRecords returns the existing records by which a host announces sponsored lists.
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

// What restricted edge routers may have in the directory, including their brokers that are offline.
const (
	// For one edge router.
	MaxSponsoredBrokers = 64
	MaxSponsoredNames   = 100_000

	// For all edge routers of one sponsor. A forgotten broker counts for as long as routers remember that.
	MaxBrokersOfSponsor   = 20_000
	MaxNamesOfSponsor     = 250_000
	MaxSponsoredNameBytes = 8 << 20

	// MaxSponsoredHostBytes limits the length of a host, which each of its records repeats.
	MaxSponsoredHostBytes = 512
)

// An Allowance is what a restricted edge router may still add to the directory.
type Allowance struct {
	d       *Directory
	sponsor string
	active  map[queuelink.Host]bool // the router's brokers, other than forgotten ones
	names   int                     // theirs

	allBrokers, allNames, allBytes int // of the sponsor
}

// AllowanceOf returns the present allowance of an edge router.
func (d *Directory) AllowanceOf(sponsor, router string) *Allowance {
	a := &Allowance{d: d, sponsor: sponsor, active: map[queuelink.Host]bool{}}
	idPrefix, hostPrefix := string(Source{Sponsor: sponsor}.ID()), string(queuelink.NewHost(router, ""))
	count := func(host queuelink.Host, names, bytes int, active bool) {
		a.allBrokers, a.allNames, a.allBytes = a.allBrokers+1, a.allNames+names, a.allBytes+bytes+len(idPrefix)+len(host)
		if active && strings.HasPrefix(string(host), hostPrefix) {
			a.active[host], a.names = true, a.names+names
		}
	}
	for id, l := range d.lists {
		if !strings.HasPrefix(string(id), idPrefix) {
			continue
		}
		if s := d.sources[Source{l.Host, sponsor}]; s != nil { // a forgotten list lacks its records until the host is online
			count(l.Host, max(len(l.entries), len(s.heard)), max(l.nameBytes, s.bytes), true)
		} else {
			count(l.Host, len(l.entries), l.nameBytes, !l.forgotten)
		}
	}
	for s := range d.dirtySources {
		if s.Sponsor == sponsor && d.lists[s.ID()] == nil {
			count(s.Host, len(s.heard), s.bytes, true)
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
			if a.allBrokers >= MaxBrokersOfSponsor || a.allBytes+len(id) > MaxSponsoredNameBytes {
				return false
			}
			a.allBrokers, a.allBytes = a.allBrokers+1, a.allBytes+len(id)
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
	if a.names >= MaxSponsoredNames || a.allNames >= MaxNamesOfSponsor || a.allBytes+len(key.Name) > MaxSponsoredNameBytes {
		return false
	}
	a.names, a.allNames, a.allBytes = a.names+1, a.allNames+1, a.allBytes+len(key.Name)
	return true
}
