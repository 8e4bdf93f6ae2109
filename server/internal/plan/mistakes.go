package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/config"
)

// This file finds the edits that a plan refuses.

// checkDrain refuses the removal of a site's forwarding section together with the right by which it forwards.
// The site keeps such a queue until it is empty, which it would never become.
func (p *planner) checkDrain(id string, removed *config.SharedSection) {
	before, site := p.old.Roster().Site(id), p.next.Roster().Site(id)
	to := address.Plain(config.At(id, removed.Value("forwardTo")))
	if before == nil || site == nil || to == "" || !before.Group.MaySend(id, to) || site.Group.MaySend(id, to) {
		return
	}
	p.errs[config.Problem{File: p.next.Name, Line: site.Group.Line, Section: "siteGroup", Attr: "sends", Text: fmt.Sprintf(
		"the %s %s is removed together with the right to send to '%s', so its remaining messages could not leave the sites of the group %s: "+
			"remove the %[1]s first, and the right in a later change", removed.Kind(), removed.Written, removed.Value("forwardTo"), site.Group.Name)}] = true
}

// checkSelections finds the words in routers that select no router. A roster lists its sites, so such a word is
// an error there. Without one the router may not have started yet, so it is an error only if the edit also takes
// the section from a known router. A word that has selected no listed router in the old text either is accepted.
// Without an old text it is only a warning: a mistake can remove nothing, and a hub that has lost its disk knows no router.
func (p *planner) checkSelections() {
	was, is := p.old.Roster(), p.next.Roster()
	known := slices.DeleteFunc(unique(p.network.Followers, p.network.Others, []string{p.network.Self}), func(id string) bool { return was.GroupOf(id) != "" })
	known = append(known, is.HubIDs()...)
	for _, site := range is.Sites() {
		known = append(known, site.Name)
	}
	isKnown, isFine := map[string]bool{}, map[string]bool{}
	for _, id := range known {
		isKnown[id] = true
	}
	for _, s := range p.old.Sections() {
		for _, word := range s.Routers() {
			isFine[word] = was.GroupOf(word) == "" && was.Group(word) == nil
		}
	}
	warned := map[string]bool{}
	for _, s := range p.next.Sections() {
		for _, word := range s.Routers() {
			_, isGroup := is.Members(word)
			isFine[word] = isFine[word] || isGroup || isKnown[word] ||
				(strings.Contains(word, "*") && slices.ContainsFunc(known, func(id string) bool { return s.Selects(word, id) }))
			switch {
			case isFine[word]:
			case is != nil && p.old != nil:
				p.errs[*s.Problem(p.next.Name, "routers", fmt.Sprintf("'%s' selects no hub, site, siteGroup or other known router", word))] = true
			case p.left[s.Kind()+" "+s.Written]:
				p.errs[*s.Problem(p.next.Name, "routers", fmt.Sprintf("'%s' selects no known router, while the edit takes the %s %s from routers that have it. "+
					"If that router starts later, list the present routers too until it has started", word, s.Kind(), s.Written))] = true
			case !warned[word]:
				warned[word] = true
				p.Warnings = append(p.Warnings, s.Problem(p.next.Name, "routers", fmt.Sprintf("'%s' selects no router that %s knows", word, p.network.Self)).Error())
			}
		}
	}
}

// checkFeed refuses the removal of a router's last subscription to a topic that a forwardTo feeds, if the topic may outlive it
// without a section. Only the section of a topic makes the router's excerpt show the feed, so that it keeps the subscription by itself.
func (p *planner) checkFeed(id string, removed *config.SharedSection) {
	r, topic := p.next.Roster(), config.At(id, topicOf(removed))
	if r == nil || r.IsHub(id) || p.old.Roster().IsHub(id) || topic == "" || !p.next.Feeds(topic) { // a hub has the whole text
		return
	}
	declares := func(s *config.SharedSection) bool { return holdsMessages(s) && config.At(id, s.Subject) == topic }
	hasTemplate := false
	for _, s := range p.next.SectionsAt(id) {
		if config.At(id, topicOf(s)) == topic || declares(s) {
			return
		}
		prefix := strings.TrimRight(config.At(id, s.Value("prefix")), "./") // empty for a pattern, which may match
		hasTemplate = hasTemplate || (s.Kind() == "topicTemplate" && strings.HasPrefix(topic, prefix))
	}
	if hasTemplate || !slices.ContainsFunc(p.old.SectionsAt(id), declares) {
		p.errs[config.Problem{File: p.next.Name, Text: fmt.Sprintf("the subscription %s leaves %s, but a forwardTo still feeds its topic, which could then drop "+
			"the messages: remove the forwardTo too, or declare the topic in this file", removed.Written, cmp.Or(r.GroupOf(id), id))}] = true
	}
}
