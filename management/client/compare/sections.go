package compare

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/internal/problem"
	"qdrouter/management/client"
)

// SectionAttributes are the attributes of router.config.address that [NewSections] reads.
var SectionAttributes = []string{"name", "prefix", "pattern", "distribution", "ingressPhase", "egressPhase"}

// settings are the settings of an address on which all routers must agree.
type settings struct {
	distribution    string
	ingress, egress string // the phases of senders and of receivers
}

func (s settings) String() string {
	if s.ingress == "0" && s.egress == "0" {
		return s.distribution
	}
	return fmt.Sprintf("a %s waypoint (phases %s and %s)", s.distribution, s.ingress, s.egress)
}

// Sections are the address sections of one router. They do not change.
type Sections struct {
	router      string
	isEdge      bool
	patterns    address.Patterns[settings]
	written     []writtenSection // the sections that were not created for a queue
	fallback    settings
	reported    string // the router's defaultDistribution
	hasWaypoint bool
	content     string // equal at routers that have the same sections in the same order
}

// A writtenSection is the prefix or pattern of a section, as text and parsed.
type writtenSection struct {
	text    string
	pattern address.Pattern
}

// NewSections reads a router's table of router.config.address, which may be nil.
func NewSections(router, defaultDistribution string, isEdge bool, table *client.Table) *Sections {
	s := &Sections{router: router, isEdge: isEdge, reported: defaultDistribution, fallback: settings{cmp.Or(defaultDistribution, "balanced"), "0", "0"}}
	content := []string{fmt.Sprint(defaultDistribution, isEdge)}
	for _, section := range entitiesOf(table) {
		prefix, written := section.Text("prefix"), section.Text("pattern")
		pattern, err := address.ParsePattern(prefix, written)
		if err != nil {
			continue
		}
		own := settings{cmp.Or(section.Text("distribution"), "balanced"), phaseOf(section, "ingressPhase"), phaseOf(section, "egressPhase")}
		s.patterns.Set(pattern, own)
		isWritten := !IsForQueue(section.Text("name"))
		if isWritten {
			s.hasWaypoint = s.hasWaypoint || own.ingress != own.egress
			s.written = append(s.written, writtenSection{cmp.Or(prefix, written), pattern})
		}
		content = append(content, fmt.Sprintf("%q %q %s %t", prefix, written, own, isWritten))
	}
	s.content = strings.Join(content, "\n")
	return s
}

// phaseOf returns a phase attribute of a section. An unset one is null or negative, and means 0.
func phaseOf(section client.Map, attribute string) string {
	switch phase, _ := section.Get(attribute); phase := phase.(type) {
	case int64:
		return fmt.Sprint(max(phase, 0))
	case uint64:
		return fmt.Sprint(phase)
	}
	return "0"
}

// DefaultDistribution returns the distribution of the addresses that match no section, or "" for
// Qpid Dispatch, which does not report it.
func (s *Sections) DefaultDistribution() string { return s.reported }

// HasWaypoint reports whether an operator has written a section with different phases.
func (s *Sections) HasWaypoint() bool { return s.hasWaypoint }

// IsForQueue reports whether a router has created the address section or autolink with this name for
// an embedded queue or topic.
func IsForQueue(name string) bool { return strings.HasPrefix(name, "queue/") }

func (s *Sections) settingsOf(name string) settings {
	if found, ok := s.patterns.Match(name); ok {
		return found
	}
	return s.fallback
}

// disagree reports whether two routers treat an address differently.
func disagree(a, b *Sections, name string) bool {
	return a.settingsOf(name) != b.settingsOf(name) && !a.passesMulticast(b, name) && !b.passesMulticast(a, name)
}

// passesMulticast reports whether the router's multicast section for an address also applies at
// another, which has none (RT F6). An edge router's does not for the messages of anonymous senders.
func (s *Sections) passesMulticast(to *Sections, name string) bool {
	own, _ := s.patterns.Match(name)
	_, isConfigured := to.patterns.Match(name)
	return own == settings{"multicast", "0", "0"} && !s.isEdge && !isConfigured && s.reported != "" && to.reported != "" && to.reported != "unavailable"
}

// Differences are the address sections that some routers lack or set differently.
type Differences struct {
	Findings []Finding
	Compared bool // there was a section and another router to compare it with

	routers address.Patterns[[2]*Sections] // for each of those sections, two routers that disagree
}

// About returns the disagreement about an address that one of the sections matches.
func (d *Differences) About(name string) (f Finding, found bool) {
	pair, found := d.routers.Match(name)
	if !found || !disagree(pair[0], pair[1], name) {
		return f, false
	}
	return disagreement(name, pair[0], pair[1]), true
}

func disagreement(name string, a, b *Sections) Finding {
	return AddressDiffers.finding(problem.Warning, b.router, name,
		"Routers disagree about %s: it is %s at router %s but %s at router %s", name, a.settingsOf(name), a.router, b.settingsOf(name), b.router)
}

// AddressSections finds the sections on which routers disagree, before a client is affected. It
// skips the names of embedded queues and topics, for which only Dispatch routers need a section.
func AddressSections(routers []*Sections, isHosted func(name string) bool) *Differences {
	// The routers of a large network have few different configurations.
	contents := map[string]bool{}
	distinct := slices.DeleteFunc(slices.Clone(routers), func(s *Sections) bool {
		isRepeated := contents[s.content]
		contents[s.content] = true
		return isRepeated
	})
	d, seen := &Differences{}, map[string]bool{}
	for _, s := range distinct {
		for _, section := range s.written {
			name := section.text
			if seen[name] || isHosted(name) {
				continue
			}
			seen[name], d.Compared = true, len(routers) > 1
			if i := slices.IndexFunc(distinct, func(o *Sections) bool { return disagree(s, o, name) }); i >= 0 {
				d.Findings = append(d.Findings, disagreement(name, s, distinct[i]))
				d.routers.Set(section.pattern, [2]*Sections{s, distinct[i]})
			}
		}
	}
	return d
}
