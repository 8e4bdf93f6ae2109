package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/internal/access"
)

// NamesManagement reports whether a group has a setting about management rights.
func (g *VhostGroup) NamesManagement() bool {
	return g.Has("managementScope") || g.Has("allowManagementChanges")
}

// ListsAgent reports whether a group's targets name a router's management agent. A wildcard does not.
func (g *VhostGroup) ListsAgent() bool {
	return slices.ContainsFunc(slices.Concat(g.List("targets"), g.List("targetPattern")), access.ItemNamesAgent)
}

// admissionSettings decide who is in a group and how its connections open, or apply to open connections
// as soon as they change. They are not among the rights of a connection.
var admissionSettings = []string{
	"name", "identity", "type", "users", "tokenGroups", "remoteHosts", "maxConnectionsPerUser", "maxConnectionsPerHost", "maxFrameSize", "maxSessionWindow", "maxSessions",
	"maxMessagesPerSecond", "maxBytesPerSecond", "maxConnectionsPerSecond", "maxAttachesPerSecond",
}

// growingSettings allow more with each item, or if they are true. The router checks them at each use.
var growingSettings = []string{"sources", "targets", "sourcePattern", "targetPattern", "allowDynamicSource", "allowAnonymousSender"}

// Rights describes the rights of a group's connections, for a comparison with another group. growing has one
// sorted element for each item of the growingSettings, and fixed has all other rights.
func (g *VhostGroup) Rights() (fixed string, growing []string) {
	var text strings.Builder
	fmt.Fprintln(&text, g.NamesManagement(), g.Has("sourcePattern"), g.Has("targetPattern"))
	for _, a := range TypeByName("vhostUserGroupSettings").Attributes {
		switch grows := slices.Contains(growingSettings, a.Name); {
		case slices.Contains(admissionSettings, a.Name):
		case grows && a.Type == Boolean:
			if g.Bool(a.Name) {
				growing = append(growing, a.Name)
			}
		case grows:
			for _, item := range g.List(a.Name) {
				growing = append(growing, a.Name+" "+item)
			}
		case a.Type == Boolean:
			fmt.Fprintln(&text, a.Name, g.Bool(a.Name))
		case a.Type == Integer:
			fmt.Fprintln(&text, a.Name, g.Int(a.Name))
		default:
			fmt.Fprintf(&text, "%s %t %q\n", a.Name, g.Has(a.Name), slices.Sorted(slices.Values(g.List(a.Name))))
		}
	}
	slices.Sort(growing)
	return text.String(), growing
}

// siteGrantWarnings names the groups whose target $management may be meant for the link routes of sites, which
// do not need it. At a listener for clients, it lets a site's account manage the router.
func (c *Config) siteGrantWarnings(vhosts *Vhosts, byName map[string]*Entity) (problems []*Problem) {
	all, ofSites, ofClients := slices.Sorted(maps.Keys(byName)), map[string]bool{}, map[string]bool{}
	if !slices.ContainsFunc(c.Of("listener"), func(l *Entity) bool { return l.Str("role") == "edge" }) {
		return nil
	}
	for _, l := range c.Of("listener") {
		for _, host := range c.selectableVhosts(l, vhosts, all) {
			ofSites[host] = ofSites[host] || l.Str("role") == "edge"
			ofClients[host] = ofClients[host] || (!l.IsForRouters() && l.Str("role") != "broker" && c.admitsUsers(l))
		}
	}
	for _, host := range all {
		for _, g := range byName[host].VhostGroups() {
			if ofSites[host] && ofClients[host] && g.ListsAgent() && !g.NamesManagement() {
				warningsTo(&problems)(byName[host], "groups", "'%s' may manage the router through a listener for clients, because it has the target $management. "+
					"If its users are sites, remove that target, which their link routes do not need; otherwise set managementScope", g.Name)
			}
		}
	}
	return problems
}
