package config

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"qdrouter/address"
	"qdrouter/config/roster"
	"qdrouter/internal/base/spelling"
)

// This file reads the sections hubs, siteGroup and site of a shared file (CFG 2.9).

// hostName matches a host name or an IP address without brackets.
var hostName = regexp.MustCompile(`^[\pL\pN_.:%-]+$`)

// Roster returns the routers that t lists, or nil if it has no hubs section. t may be nil.
func (t *SharedText) Roster() *roster.Roster {
	if t == nil {
		return nil
	}
	return t.parsed().roster
}

func isRosterSection(s *section) bool {
	return s.name == siteType.Name || s.name == siteGroupType.Name || s.name == hubsType.Name
}

// readRoster returns the valid entries among sections, or nil if there are none of a roster.
func (l *loader) readRoster(file string, sections []*section) *roster.Roster {
	first := slices.IndexFunc(sections, isRosterSection)
	if first < 0 {
		return nil
	}
	entitiesOf := func(t *EntityType) (entities []*Entity, allValid bool) {
		allValid = true
		for _, s := range sections {
			if s.name != t.Name {
				continue
			}
			if e := l.entityOf(file, t, s); e != nil {
				entities = append(entities, e)
			} else {
				allValid = false
			}
		}
		return entities, allValid
	}
	hubs, hubsAreValid := entitiesOf(hubsType)
	r := roster.New(nil, nil)
	switch {
	case len(hubs) > 1:
		l.addProblems(hubs[1], nil, fmt.Errorf("line %d already has this section", hubs[0].Line))
	case len(hubs) == 1:
		r = l.readHubs(hubs[0])
	case hubsAreValid:
		l.addSyntaxErrors(file, &syntaxError{line: sections[first].line, section: sections[first].name,
			text: "a file that lists sites needs a section such as 'hubs { key: SHA256:...; addresses: hub1=hub1.example.com:5702 }'"})
	}
	groups, groupsAreValid := entitiesOf(siteGroupType)
	for _, e := range groups {
		l.addRosterError(e, r.AddGroup(l.readSiteGroup(e)), r)
	}
	sites, _ := entitiesOf(siteType)
	for _, e := range sites {
		// A faulty group would otherwise be reported again for each of its sites.
		if err := r.AddSite(e.Str("name"), e.Str("key"), e.Str("user"), e.Str("group")); err != nil && (groupsAreValid || err.Attr != "group") {
			l.addRosterError(e, err, r)
		}
	}
	return r
}

func (l *loader) addRosterError(e *Entity, err *roster.Error, r *roster.Roster) {
	if err == nil {
		return
	}
	p := e.Problem(err.Attr, "", err.Text)
	if err.Attr == "group" {
		p.Hint = closestGroup(e.Str("group"), r)
	}
	l.problems = append(l.problems, p)
}

func closestGroup(name string, r *roster.Roster) string {
	var names []string
	for _, g := range r.Groups() {
		names = append(names, g.Name)
	}
	return spelling.Closest(name, names)
}

// readHubs starts a roster from its hubs section.
func (l *loader) readHubs(e *Entity) *roster.Roster {
	refuse := func(attr string, err error) {
		if err != nil {
			l.problems = append(l.problems, e.Problem(attr, "", err.Error()))
		}
	}
	members, err := ParseMembers(e.Str("addresses"))
	refuse("addresses", err)
	var hubs []roster.Hub
	for _, m := range members {
		refuse("addresses", CheckHubAddress(m.Address))
		if m.ID == roster.HubGroup || strings.ContainsAny(m.ID, "*/") {
			refuse("addresses", fmt.Errorf("'%s' cannot be the id of a hub", m.ID))
		}
		hubs = append(hubs, roster.Hub(m))
	}
	keys := splitIDs(e.Str("key"))
	for _, key := range keys {
		refuse("key", roster.CheckKey(key))
	}
	return roster.New(hubs, keys)
}

// readSiteGroup converts a siteGroup section.
func (l *loader) readSiteGroup(e *Entity) *roster.Group {
	g := &roster.Group{Name: e.Str("name"), Line: e.Line, Limits: map[string]any{}}
	for _, name := range siteLimits {
		if e.IsGiven(name) {
			g.Limits[name] = e.Attrs[name]
		}
	}
	if _, err := CheckVhost(sitesVhost(map[string]any{g.Name: siteGroupSettings(g)})); err != nil {
		_, cause, _ := strings.Cut(err.Error(), " user group ")
		l.addProblems(e, nil, fmt.Errorf("the group %s", cause))
	}
	g.Sends, g.Receives = l.readSiteAddresses(e, "sends"), l.readSiteAddresses(e, "receives")
	return g
}

// readSiteAddresses returns the valid items of a group's list of addresses.
func (l *loader) readSiteAddresses(e *Entity, attr string) (items []string) {
	for _, written := range splitList(e.Str(attr), ",") {
		item := strings.NewReplacer("${"+siteVariable+"}", address.UserToken, "${"+routerVariable+"}", address.UserToken).Replace(written)
		fault := ""
		switch rest := strings.Replace(item, address.UserToken, "", 1); {
		case strings.Contains(rest, "${"):
			fault = "may have ${site} once, and no other variable"
		case strings.ContainsAny(item, " \t"):
			fault = "has a space: separate the addresses with commas"
		case strings.ContainsAny(strings.TrimSuffix(item, "*"), "*#"):
			fault = "has a wildcard other than a * at its end"
		case strings.ContainsAny(address.Plain(item)[:min(1, len(address.Plain(item)))], "_$") && !strings.HasPrefix(item, address.UserToken):
			fault = "is not an application's address; a site gets the routers' own addresses that it needs by itself"
		}
		if fault != "" {
			l.problems = append(l.problems, e.Problem(attr, "", fmt.Sprintf("'%s' %s", written, fault)))
		} else {
			items = append(items, item)
		}
	}
	return items
}

// SitesVhostName is the name under which the policy counts the connections of sites.
const SitesVhostName = "$roster"

// SitesVhost returns a vhost whose groups give each site of a roster its rights, under the site's name as its
// user. r may be nil.
func SitesVhost(r *roster.Roster) *Entity {
	groups := map[string]any{}
	for _, g := range r.Groups() {
		groups[g.Name] = siteGroupSettings(g)
	}
	return sitesVhost(groups)
}

func sitesVhost(groups map[string]any) *Entity {
	e, _, _ := Normalize(TypeByName("vhost"), map[string]any{"hostname": SitesVhostName})
	e.Attrs["groups"] = groups
	return e
}

func siteGroupSettings(g *roster.Group) map[string]any {
	settings := map[string]any{
		"users": strings.Join(g.Sites, ","), "remoteHosts": "*", "managementScope": "none",
		"sources": strings.Join(g.Sources(), ","), "targets": strings.Join(g.Targets(), ","), "hostedAddresses": roster.HostedNames,
		"allowDynamicSource": true, "allowAnonymousSender": true,
	}
	maps.Copy(settings, g.Limits)
	return settings
}
