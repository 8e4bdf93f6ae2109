package plan

import (
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/config"
)

// This file finds the edits about which a plan warns.

// warnOfUnjoinedSites warns about the new entries whose routers have been following the file without one. The planner
// cannot tell whether such a router has run --join in the last minutes.
func (p *planner) warnOfUnjoinedSites() {
	ids := slices.DeleteFunc(unique(p.network.Followers), func(id string) bool { return p.next.Roster().Site(id) == nil || p.old.Roster().Site(id) != nil })
	if len(ids) > 0 {
		p.Warnings = append(p.Warnings, fmt.Sprintf("the file lists %s, which connected without the roster until now. A listed router that has not joined "+
			"can be cut off, or refuse every file: unless you have done so, first upgrade it, run qdrouterd --join there, and restart it", p.name(ids)))
	}
}

// warnOfLostTargets warns once for each written section whose forwardTo only the old text declares. It is not an error,
// because a router's own file or an external broker may have the target.
func (p *planner) warnOfLostTargets() {
	was, is := p.targetsOf(p.old), p.targetsOf(p.next)
	warned := map[config.Problem]bool{}
	for _, s := range p.next.Sections() {
		targets := p.expand(p.next, s, s.Value("forwardTo"))
		i := slices.IndexFunc(targets, func(to string) bool { return was.has(to) && !is.has(to) })
		if i < 0 {
			continue
		}
		if place := *s.Problem(p.next.Name, "forwardTo", ""); !warned[place] {
			warned[place], place.Text = true, fmt.Sprintf("the file no longer declares '%s', so the messages of the %s %s will wait: "+
				"change forwardTo too, unless that target exists elsewhere", targets[i], s.Kind(), s.Written)
			p.Warnings = append(p.Warnings, place.Error())
		}
	}
}

// targets are the addresses that a text declares for messages: its names, and the prefixes of its templates and link routes.
type targets struct{ names, prefixes map[string]bool }

func (p *planner) targetsOf(t *config.SharedText) targets {
	all := targets{map[string]bool{}, map[string]bool{}}
	for _, s := range t.Sections() {
		switch s.Kind() {
		case "queue", "topic":
			for _, name := range p.expand(t, s, s.Subject) {
				all.names[name] = true
			}
		case "autoLink":
			for _, name := range p.expand(t, s, s.Value("address")) {
				all.names[name] = true
			}
		case "queueTemplate", "topicTemplate", "linkRoute":
			for _, prefix := range p.expand(t, s, s.Value("prefix")) {
				all.prefixes[strings.TrimRight(prefix, "./")] = true
			}
		}
	}
	return all
}

func (t targets) has(name string) bool {
	for prefix := name; prefix != ""; prefix = prefix[:max(strings.LastIndexAny(prefix, "./"), 0)] {
		if t.prefixes[prefix] {
			return true
		}
	}
	return t.names[name]
}

// expand returns what an address in a section of t means at the known routers that the section selects.
func (p *planner) expand(t *config.SharedText, s *config.SharedSection, written string) (addresses []string) {
	if written == "" {
		return nil
	}
	if config.At("", written) == written {
		return []string{address.Plain(written)}
	}
	for _, word := range s.Routers() {
		for _, id := range p.selectedBy(t, s, word) {
			addresses = append(addresses, address.Plain(config.At(id, written)))
		}
	}
	return addresses
}

// selectedBy returns the ids that one word in the routers of a section of t selects.
func (p *planner) selectedBy(t *config.SharedText, s *config.SharedSection, word string) []string {
	if members, isGroup := t.Roster().Members(word); isGroup {
		return members
	}
	if !strings.Contains(word, "*") {
		return []string{word}
	}
	ids := slices.Concat(t.Roster().HubIDs(), p.network.Followers, p.network.Others, []string{p.network.Self})
	for _, site := range t.Roster().Sites() {
		ids = append(ids, site.Name)
	}
	return slices.DeleteFunc(ids, func(id string) bool { return !s.Selects(word, id) })
}
