package config

import (
	"cmp"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/config/roster"
)

// This file finds the sections of a shared file that contradict its roster (CFG B48).

// checkAgainstRoster records a problem for each such section.
func (l *loader) checkAgainstRoster(t *SharedText) {
	r, reported := t.Roster(), map[Problem]bool{}
	refuse := func(s *SharedSection, attr, format string, args ...any) {
		if place := *s.Problem(t.Name, attr, ""); !reported[place] {
			reported[place], l.problems = true, append(l.problems, s.Problem(t.Name, attr, fmt.Sprintf(format, args...)))
		}
	}
	for _, s := range t.Sections() {
		isSiteOrGroup := func(word string) bool { return r.Site(word) != nil || r.Group(word) != nil }
		if s.name == "vhost" && (s.routers == nil || slices.ContainsFunc(s.routers, func(word string) bool { return !isSiteOrGroup(word) })) {
			refuse(s, attrRouters, "only sites can share a vhost, because at another router it could cut off its own correction: list siteGroups or sites")
		}
		if owner := r.Owner(hostedName(s, "")); owner != nil && !slices.Equal(s.routers, []string{owner.Name}) {
			refuse(s, "", "'%s' belongs to the site %s, like every name whose first word is '%[2]s': choose another name, or set routers to %[2]s", s.Subject, owner.Name)
		}
	}
	for _, site := range r.Sites() {
		for _, s := range t.SectionsAt(site.Name) {
			if name := hostedName(s, site.Name); name != "" && !strings.HasPrefix(name, site.Name+".") {
				refuse(s, "", "the site %s cannot have '%s', because a site's names start with its id and a dot: write %s", site.Name, s.Subject, suggestedSiteName(s))
			}
			if to := address.Plain(At(site.Name, s.text("forwardTo"))); to != "" && !site.Group.MaySend(site.Name, to) {
				refuse(s, "forwardTo", "the site %s may not send to '%s': add that address to sends of the siteGroup %s", site.Name, to, site.Group.Name)
			}
		}
	}
	l.warnOfBlockingFeeds(t, r)
}

// idInName matches a variable for a router's id, with one separator beside it.
var idInName = regexp.MustCompile(`\$\{(router|site)\}[._/-]?|[._/-]\$\{(router|site)\}`)

// suggestedSiteName returns a name that a site may have, in place of that of a section.
func suggestedSiteName(s *SharedSection) string {
	name := "${router}." + cmp.Or(idInName.ReplaceAllString(s.Written, ""), "NAME")
	if s.Site != "" {
		name += ", without forEach"
	}
	return name
}

// hostedName returns the name that a section makes the router with this id host for the network, or "".
// For a template, it is one of the names that the template matches.
func hostedName(s *SharedSection, id string) string {
	if local := s.get("waypoint"); !s.IsOfBroker() || (local != nil && isNo(local.value)) {
		return ""
	}
	name := address.Plain(At(id, s.Subject))
	if strings.HasSuffix(s.name, "Template") {
		return strings.ReplaceAll(name, "/", ".") + "."
	}
	return name
}

func isNo(value any) bool {
	b, fault := toBool(toBasicType(value))
	return fault == "" && !b
}

// warnOfBlockingFeeds warns about each forEach subscription by which one absent site would block the
// publishers of its topic.
func (l *loader) warnOfBlockingFeeds(t *SharedText, r *roster.Roster) {
	blocks := map[string]bool{}
	for _, s := range t.Sections() {
		if s.name == "topic" && s.get("lastValueKey") == nil && s.get("slowSubscriberPolicy") == nil {
			blocks[s.Subject] = true
		}
	}
	for _, s := range t.Sections() {
		if topic, _, _ := strings.Cut(s.Subject, "::"); s.name == "subscription" && s.Site != "" && blocks[topic] && len(r.Sites()) > 0 {
			delete(blocks, topic)
			l.addLineWarnings(t.Name, lineWarning{line: s.line, text: fmt.Sprintf("One absent site fills its subscription, and then blocks all publishers of "+
				"the topic '%s': give that topic a lastValueKey or a slowSubscriberPolicy", topic)})
		}
	}
}

// checkSharedVhost refuses host names in the remoteHosts of a shared vhost. A site that could not resolve one
// would not start.
func checkSharedVhost(e *Entity) error {
	for _, g := range e.VhostGroups() {
		for _, item := range g.List("remoteHosts") {
			first, _, _ := strings.Cut(item, "-")
			if _, err := netip.ParseAddr(strings.Trim(first, "[]")); err != nil && item != "*" && item != "localhost" {
				return attrErrorf(e.Type, "groups", "'%s' in remoteHosts of the group %s is not an IP address or range: a site must be able to start without a name server", item, g.Name)
			}
		}
	}
	return nil
}
