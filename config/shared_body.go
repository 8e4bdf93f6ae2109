package config

import (
	"cmp"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"

	"qdrouter/config/roster"
)

// This file parses the sections of a shared text once, and finds those of one router.

const (
	attrRouters    = "routers"
	attrForEach    = "forEach"
	routerVariable = "router"
	siteVariable   = "site"
)

// maxSharedSections bounds the sections of a shared file after forEach has repeated them.
const maxSharedSections = 200_000

// A sharedBody is the parsed content of a shared text. It is immutable.
type sharedBody struct {
	sections []*SharedSection
	roster   *roster.Roster
	hubs     *section

	byWord  map[string][]*SharedSection // by the ids and groups in their routers
	general []*SharedSection            // the sections without routers, or with a * there

	// The values of forwardTo, which [SharedText.Feeds] collects at its first call.
	targets     map[string]bool
	findTargets sync.Once

	// The faults of the text that concern every router.
	problems []*Problem
	warnings []Warning
}

// A SharedSection is a section of a shared file that routers apply, without its attributes routers and forEach.
type SharedSection struct {
	*section
	index       int      // the section's position in the file
	routers     []string // ids, groups and id patterns; nil = all routers
	routersLine int
	slips       []lineWarning // likely mistakes, which only a router that the section selects reports
	roster      *roster.Roster

	Subject string // what the section defines: a name, prefix, pattern or address. It may contain ${router}.
	Written string // Subject as the file has it, before forEach has replaced ${site}
	Site    string // the site for which forEach has made the section, or ""
}

// parsed returns the content of t. A text from a store is parsed at its first use.
func (t *SharedText) parsed() *sharedBody {
	t.parse.Do(func() {
		l := &loader{config: &Config{}}
		sections, _ := l.parseSections(t.Name, FormatOf(t.Name), t.Data)
		t.body = l.readBody(t.Name, sections)
	})
	return t.body
}

// readSharedSections returns the sections of t that routers apply, and records the faults of the text.
func (l *loader) readSharedSections(t *SharedText) []*SharedSection {
	b := t.parsed()
	l.problems, l.config.Warnings = append(l.problems, b.problems...), append(l.config.Warnings, b.warnings...)
	return b.sections
}

// readBody omits the sections whose routers or forEach is invalid, and records that as a problem.
func (l *loader) readBody(file string, sections []*section) *sharedBody {
	b := &sharedBody{roster: l.readRoster(file, sections), byWord: map[string][]*SharedSection{}}
	for _, raw := range sections {
		if raw.name == hubsType.Name {
			b.hubs = raw
		}
		if raw.name == versionType.Name || isRosterSection(raw) {
			continue
		}
		repeated := l.repeatForEach(file, l.readSelection(file, raw, b.roster))
		if len(b.sections)+len(repeated) > maxSharedSections {
			l.addSyntaxErrors(file, &syntaxError{line: raw.line, section: raw.name,
				text: fmt.Sprintf("a shared file may have %d sections, including those that forEach makes", maxSharedSections)})
			break
		}
		for _, s := range repeated {
			b.add(s)
		}
	}
	b.problems, b.warnings = l.problems, l.config.Warnings
	return b
}

func (b *sharedBody) add(s *SharedSection) {
	s.index, b.sections = len(b.sections), append(b.sections, s)
	if s.routers == nil || slices.ContainsFunc(s.routers, isPattern) {
		b.general = append(b.general, s)
		return
	}
	for _, word := range s.routers {
		b.byWord[word] = append(b.byWord[word], s)
	}
}

func isPattern(word string) bool { return strings.Contains(word, "*") }

// readSelection takes the attribute routers from a section. It returns nil if that is invalid.
func (l *loader) readSelection(file string, raw *section, r *roster.Roster) *SharedSection {
	s := &SharedSection{section: raw, roster: r, routersLine: raw.line, slips: findSlips(raw, FormatOf(file), true), Subject: subjectOf(raw)}
	s.Written = s.Subject
	fault := ""
	if a := raw.take(attrRouters); a != nil {
		text, msg := (&Attribute{Name: attrRouters}).toText(a.value)
		s.routers, s.routersLine = splitIDs(text), a.line
		if msg != "" || len(s.routers) == 0 || strings.ContainsAny(text, `$?[]"';!，、；`) {
			fault = "list router ids, separated by commas, in which * stands for any text"
		}
	} else if s.IsOfBroker() {
		fault = "this attribute is required: list the routers whose broker has the " + s.name
	}
	if fault != "" {
		l.addSyntaxErrors(file, &syntaxError{line: s.routersLine, section: s.name, attr: attrRouters, text: fault})
		return nil
	}
	return s
}

// repeatForEach returns one section for each site of the groups in the attribute forEach of s, or s itself if it
// lacks that attribute. s may be nil.
func (l *loader) repeatForEach(file string, s *SharedSection) (all []*SharedSection) {
	if s == nil {
		return nil
	}
	a := s.take(attrForEach)
	if a == nil {
		return []*SharedSection{s}
	}
	refuse := func(hint, format string, args ...any) []*SharedSection {
		l.problems = append(l.problems, &Problem{File: file, Line: a.line, Section: s.name, Attr: attrForEach, Text: fmt.Sprintf(format, args...), Hint: hint})
		return nil
	}
	text, _ := (&Attribute{Name: attrForEach}).toText(a.value)
	if len(splitIDs(text)) == 0 {
		return refuse("", "list one or more siteGroups")
	}
	if !strings.Contains(s.Subject, "${"+siteVariable+"}") {
		return refuse("", "every copy would define '%s': put ${%s} into the name", s.Subject, siteVariable)
	}
	for _, name := range splitIDs(text) {
		g := s.roster.Group(name)
		if g == nil {
			return refuse(closestGroup(name, s.roster), "there is no siteGroup '%s'", name)
		}
		for _, site := range g.Sites {
			all = append(all, s.forSite(site))
		}
	}
	return all
}

// forSite returns a copy of s with a site's name in place of ${site}.
func (s *SharedSection) forSite(site string) *SharedSection {
	replace := func(text string) (string, error) { return strings.ReplaceAll(text, "${"+siteVariable+"}", site), nil }
	one := *s
	one.section = &section{name: s.name, line: s.line, attrs: slices.Clone(s.attrs), broken: s.broken}
	for i := range one.attrs {
		one.attrs[i].value, _ = mapStrings(one.attrs[i].value, replace)
	}
	one.Site, one.Subject = site, subjectOf(one.section)
	return &one
}

// subjectOf returns what a section defines, by the attributes that identify one of its type.
func subjectOf(s *section) string {
	text := s.text
	switch name, topic := text("name"), text("topic"); {
	case s.name == "subscription" && topic != "" && !strings.HasPrefix(name, topic+"::"):
		return topic + "::" + name
	case s.name == "queue", s.name == "topic", s.name == "subscription":
		return name
	}
	subject := cmp.Or(text("prefix"), text("pattern"), text("address"), text("addr"), text("hostname"), text("id"), text("name"))
	if s.isLink() {
		subject += " (" + strings.Join(s.linkTraits(), ", ") + ")"
	}
	return subject
}

// isLink reports whether a section is an autolink or a link route. A router may have several of those for one address.
func (s *section) isLink() bool {
	t := typeBySection(s.name)
	return t != nil && (t.ShortName() == "autoLink" || t.ShortName() == "linkRoute")
}

// linkTraits returns what distinguishes an autolink or link route from the others of its address: its direction, and
// its name or else the broker and the node that it leads to.
func (s *section) linkTraits() []string {
	traits := []string{cmp.Or(s.text("direction"), s.text("dir"))}
	if name := s.text("name"); name != "" {
		return append(traits, name)
	}
	for _, names := range [][2]string{{"containerId", "containerID"}, {"connection"}, {"externalAddress", "externalAddr"}, {"phase"}} {
		if value := cmp.Or(s.text(names[0]), s.text(names[1])); value != "" {
			traits = append(traits, names[0]+" "+value)
		}
	}
	if a := s.get("fallback"); a != nil && !isNo(a.value) {
		traits = append(traits, "fallback")
	}
	return traits
}

// text returns the value of an attribute as text, or "" if the section lacks it.
func (s *section) text(name string) string {
	a := s.get(name)
	if a == nil || a.value == nil {
		return ""
	}
	if text, isText := a.value.(string); isText {
		return text
	}
	encoded, _ := json.Marshal(a.value) // a value that JSON lacks is refused with its section
	return string(encoded)
}

// Kind returns the section's type, such as "queue".
func (s *SharedSection) Kind() string { return s.name }

// Routers returns the ids, groups and patterns in the section's routers. It is nil for a section of all routers.
func (s *SharedSection) Routers() []string { return s.routers }

// Attributes returns the names of the section's attributes.
func (s *SharedSection) Attributes() (names []string) {
	for _, a := range s.attrs {
		names = append(names, a.name)
	}
	return names
}

// Value returns an attribute as text, or "". It may contain ${router}.
func (s *SharedSection) Value(attribute string) string { return s.text(attribute) }

// IsWrittenLike reports whether two sections have the same attributes and values, in the same order.
func (s *SharedSection) IsWrittenLike(other *SharedSection) bool {
	return slices.EqualFunc(s.attrs, other.attrs, func(a, b attr) bool { return a.name == b.name && reflect.DeepEqual(a.value, b.value) })
}

// At returns a text of a shared section with a router's id in place of ${router}.
func At(id, text string) string { return strings.ReplaceAll(text, "${"+routerVariable+"}", id) }

// Key returns a text that is equal for two sections if they define the same thing at the router with this id.
func (s *SharedSection) Key(id string) string {
	switch name := s.text("name"); {
	case name != "" && s.isLink():
		return s.name + " named " + At(id, name)
	case s.text("pattern") != "": // it matches other addresses than a prefix with the same text
		return s.name + " pattern " + At(id, s.Subject)
	}
	return s.name + " of " + At(id, s.Subject+" "+s.text("broker"))
}

// Problem returns a Problem of the file, located at an attribute of the section.
func (s *SharedSection) Problem(file, attr, text string) *Problem {
	p := &Problem{File: file, Line: s.line, Section: s.name, Attr: attr, Text: text}
	if a := s.get(attr); a != nil {
		p.Line = a.line
	} else if attr == attrRouters {
		p.Line = s.routersLine
	}
	return p
}

// Sections returns the sections of t that routers apply. t may be nil.
func (t *SharedText) Sections() []*SharedSection {
	if t == nil {
		return nil
	}
	return t.parsed().sections
}

// SectionsAt returns the sections that the router with this id gets, in the order of the file. t may be nil.
func (t *SharedText) SectionsAt(id string) []*SharedSection {
	if t == nil {
		return nil
	}
	b := t.parsed()
	own := slices.Concat(b.byWord[id], b.byWord[b.roster.GroupOf(id)])
	for _, s := range b.general {
		if s.selects(id) {
			own = append(own, s)
		}
	}
	return withoutReplaced(own, id)
}

// withoutReplaced sorts the sections that select one router, and removes those that a more specific one
// replaces. In a text with a roster, a written section replaces one that forEach has made, and a section that
// lists the router's id replaces one that selects it otherwise.
func withoutReplaced(sections []*SharedSection, id string) []*SharedSection {
	slices.SortFunc(sections, func(a, b *SharedSection) int { return cmp.Compare(a.index, b.index) })
	if sections = slices.Compact(sections); len(sections) == 0 || sections[0].roster == nil {
		return sections
	}
	rank := func(s *SharedSection) int { return 2*btoi(s.Site == "") + btoi(slices.Contains(s.routers, id)) }
	lowest := rank(slices.MinFunc(sections, func(a, b *SharedSection) int { return rank(a) - rank(b) }))
	best := map[string]int{} // by key, without the lowest rank, which replaces nothing and may have thousands of sections
	for _, s := range sections {
		if r := rank(s); r > lowest {
			best[s.Key(id)] = max(best[s.Key(id)], r)
		}
	}
	return slices.DeleteFunc(sections, func(s *SharedSection) bool { return len(best) > 0 && rank(s) < best[s.Key(id)] })
}
