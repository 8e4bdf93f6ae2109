// Package plan compares two texts of the shared file, and says what each router gains and loses (CFG B49).
// It refuses the edits that are almost certainly mistakes.
package plan

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/config"
	"qdrouter/config/roster"
	"qdrouter/internal/queuelink"
)

// A Network has the ids of the routers that the planning router knows, apart from those in a roster.
type Network struct {
	Self      string
	Followers []string // the routers that get the text, as far as is known
	Others    []string // further routers, which may or may not use the shared file
	OmitsSelf bool     // the caller describes the changes at Self
}

// A Plan is the difference between two texts.
type Plan struct {
	Changes  []string // one line for each kind of change, the removals last
	Warnings []string
	// Affected has the sites of the new text whose login, rights or sections change.
	Affected []string
	// LoggedOut has the sites whose present login ends, including the retired ones.
	LoggedOut []string
	// Retired has the sites that leave the roster.
	Retired []Retired
	// DeletedAt has the routers of each name that a retirement deletes.
	DeletedAt map[string][]string
}

// A Retired is a site that leaves the roster, with the queues, topics and subscriptions that forEach had made for it.
type Retired struct {
	Site    string
	Deletes []Deletion
}

// A Deletion names a queue, topic or subscription.
type Deletion struct{ Kind, Name string }

// The verbs of a plan's lines, in the order of the lines.
var verbs = []string{"admits", "adds", "changes", "REMOVES"}

// A change is what a line of the plan says, without the routers.
type change struct{ verb, subject, detail string }

type planner struct {
	Plan
	old, next *config.SharedText
	network   Network

	at       map[change][]string // the routers or sites of each change
	forSites map[change][]string // of a change to a forEach section, the sites
	deleted  map[string]bool     // the names in Retired
	left     map[string]bool     // by kind and written subject, the sections that leave a router
	errs     map[config.Problem]bool
}

// Between returns the plan for replacing old, which may be nil, by next. The error joins a *config.Problem for each mistake.
func Between(old, next *config.SharedText, network Network) (*Plan, error) {
	p := &planner{Plan: Plan{DeletedAt: map[string][]string{}}, old: old, next: next, network: network, at: map[change][]string{}, forSites: map[change][]string{},
		deleted: map[string]bool{}, left: map[string]bool{}, errs: map[config.Problem]bool{}}
	was, is := old.Roster(), next.Roster()
	p.findRetired()
	hubsChange := p.compareHubs(was, is)
	groupChanges := p.compareGroups(was, is)
	for _, site := range is.Sites() {
		before := was.Site(site.Name)
		loginChanges := p.compareEntry(before, site)
		if p.compareSections(site.Name) || loginChanges || hubsChange || groupChanges[site.Group.Name] {
			p.Affected = append(p.Affected, site.Name)
		}
	}
	for _, id := range unique(is.HubIDs(), was.HubIDs(), network.Followers, []string{network.Self}) {
		if is.Site(id) == nil && was.Site(id) == nil {
			p.compareSections(id)
		}
	}
	p.checkSelections()
	p.warnOfLostTargets()
	p.warnOfUnjoinedSites()
	p.describe()
	problems := slices.SortedFunc(maps.Keys(p.errs), func(a, b config.Problem) int { return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Text, b.Text)) })
	var errs []error
	for i := range problems {
		errs = append(errs, &problems[i])
	}
	return &p.Plan, errors.Join(errs...)
}

func unique(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}

func (p *planner) note(c change, id string) { p.at[c] = append(p.at[c], id) }

// findRetired lists the sites that leave the roster. A name that the new text still needs is not deleted, and a topic
// takes all its subscriptions with it.
func (p *planner) findRetired() {
	place := map[string]int{}
	for _, site := range p.old.Roster().Sites() {
		if p.next.Roster().Site(site.Name) == nil {
			place[site.Name], p.Retired = len(p.Retired), append(p.Retired, Retired{Site: site.Name})
			p.LoggedOut = append(p.LoggedOut, site.Name)
		}
	}
	if len(place) == 0 {
		return
	}
	stays := neededNames(p.next)
	topics := map[string]int{} // the places of the deleted topics
	deleteWith := func(i int, s *config.SharedSection) {
		if holdsMessages(s) && !stays[s.Subject] && !p.deleted[s.Subject] && !strings.Contains(s.Subject, "${") {
			p.deleted[s.Subject], p.Retired[i].Deletes = true, append(p.Retired[i].Deletes, Deletion{s.Kind(), s.Subject})
			if s.Kind() == "topic" {
				topics[s.Subject] = i
			}
		}
	}
	for _, s := range p.old.Sections() {
		if i, isRetired := place[s.Site]; isRetired {
			deleteWith(i, s)
		}
	}
	for _, s := range p.old.Sections() {
		if i, isDeleted := topics[topicOf(s)]; isDeleted {
			deleteWith(i, s)
		}
	}
}

// topicOf returns the topic of a subscription's section, or "".
func topicOf(s *config.SharedSection) string {
	if topic, _, ok := queuelink.SplitDeclared(s.Subject); ok && s.Kind() == "subscription" {
		return topic
	}
	return ""
}

func holdsMessages(s *config.SharedSection) bool {
	return s.Kind() == "queue" || s.Kind() == "topic" || s.Kind() == "subscription"
}

// neededNames returns the names of the queues, topics and subscriptions in a text, and of the topics that its subscriptions need.
func neededNames(t *config.SharedText) map[string]bool {
	names := map[string]bool{}
	for _, s := range t.Sections() {
		if holdsMessages(s) {
			names[s.Subject], names[topicOf(s)] = true, true
		}
	}
	return names
}

// compareHubs notes the changes of the hubs section, and reports whether there is one.
func (p *planner) compareHubs(was, is *roster.Roster) (changes bool) {
	describe := func(r *roster.Roster) map[string]string {
		var hubs []string
		for _, h := range r.Hubs() {
			hubs = append(hubs, h.ID+"="+h.Address)
		}
		return map[string]string{"addresses": strings.Join(hubs, ", "), "key": strings.Join(r.HubKeys(), ", ")}
	}
	detail := difference(describe(was), describe(is))
	if detail != "" && was == nil {
		p.at[change{"adds", "hubs " + strings.Join(is.HubIDs(), ", "), ""}] = nil
	} else if detail != "" {
		p.at[change{"changes", "hubs", detail}] = nil
	}
	return detail != ""
}

// compareGroups notes the changes of rights, and returns the names of the groups that have one.
func (p *planner) compareGroups(was, is *roster.Roster) map[string]bool {
	describe := func(g *roster.Group) map[string]string {
		list := func(items []string) string {
			return strings.ReplaceAll(strings.Join(unique(items), ", "), "${user}", "${site}")
		}
		settings := map[string]string{"sends": list(g.Sends), "receives": list(g.Receives)}
		for name, value := range g.Limits {
			settings[name] = fmt.Sprint(value)
		}
		return settings
	}
	changed := map[string]bool{}
	for _, g := range is.Groups() {
		if before := was.Group(g.Name); before == nil {
			p.at[change{"adds", "siteGroup " + g.Name, difference(nil, describe(g))}] = nil
		} else if detail := difference(describe(before), describe(g)); detail != "" {
			changed[g.Name], p.at[change{"changes", "siteGroup " + g.Name, detail}] = true, g.Sites
		}
	}
	return changed
}

// compareEntry notes the changes of a site's entry, and reports whether there is one. before is nil for a new site.
func (p *planner) compareEntry(before, site *roster.Site) (changes bool) {
	login := site.Key + site.User
	switch {
	case before == nil && login == "":
		p.note(change{"adds", "an entry without a login", ""}, site.Name)
	case before == nil:
		p.note(change{"admits", "", ""}, site.Name)
	case login == before.Key+before.User:
	case login == "":
		p.note(change{"REMOVES", "the login", ""}, site.Name)
	default:
		p.note(change{"admits", "a new login", ""}, site.Name)
	}
	if before != nil && login != before.Key+before.User {
		p.LoggedOut = append(p.LoggedOut, site.Name)
	}
	if before != nil && before.Group.Name != site.Group.Name {
		p.note(change{"changes", "the group", before.Group.Name + " -> " + site.Group.Name}, site.Name)
	}
	return before == nil || login != before.Key+before.User || before.Group.Name != site.Group.Name
}

// compareSections notes what one router gains and loses, and reports whether that is anything.
func (p *planner) compareSections(id string) (changes bool) {
	note := func(verb string, s *config.SharedSection, detail string) {
		if changes = true; id == p.network.Self && p.network.OmitsSelf {
			return
		}
		c := change{verb, s.Kind() + " " + s.Written, detail}
		if s.Site != "" { // one edit of a forEach section gives one line
			c.detail = strings.ReplaceAll(detail, s.Site, "${site}")
			p.forSites[c] = append(p.forSites[c], s.Site)
		}
		if routers := p.at[c]; len(routers) == 0 || routers[len(routers)-1] != id {
			p.note(c, id)
		}
	}
	before := map[string]*config.SharedSection{}
	for _, s := range p.old.SectionsAt(id) {
		before[s.Key(id)] = s
	}
	for _, s := range p.next.SectionsAt(id) {
		key := s.Key(id)
		if was := before[key]; was == nil {
			note("adds", s, "")
		} else if detail := sectionDifference(was, s); detail != "" {
			note("changes", s, detail)
		}
		delete(before, key)
	}
	for _, s := range before {
		if p.deleted[s.Subject] {
			p.DeletedAt[s.Subject] = append(p.DeletedAt[s.Subject], id)
			continue
		}
		note("REMOVES", s, "")
		p.left[s.Kind()+" "+s.Written] = true
		p.checkDrain(id, s)
		p.checkFeed(id, s)
	}
	return changes
}

// sectionDifference describes how the attributes of two sections differ, or returns "".
func sectionDifference(was, is *config.SharedSection) string {
	if was.IsWrittenLike(is) { // as nearly all of a large roster's are
		return ""
	}
	return difference(valuesOf(was), valuesOf(is))
}

// valuesOf returns a section's attributes.
func valuesOf(s *config.SharedSection) map[string]string {
	values := map[string]string{}
	for _, name := range s.Attributes() {
		values[name] = s.Value(name)
	}
	return values
}

// difference describes how two sets of attributes differ, or returns "".
func difference(was, is map[string]string) string {
	if maps.Equal(was, is) {
		return ""
	}
	var parts []string
	for _, name := range unique(slices.Collect(maps.Keys(was)), slices.Collect(maps.Keys(is))) {
		switch before, after := was[name], is[name]; {
		case before == after:
		case was == nil:
			parts = append(parts, name+" "+after)
		default:
			parts = append(parts, fmt.Sprintf("%s %s -> %s", name, cmp.Or(before, "(none)"), cmp.Or(after, "(none)")))
		}
	}
	return strings.Join(parts, "; ")
}
