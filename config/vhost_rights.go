package config

import (
	"fmt"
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

// RightsText returns a text that is equal for two groups that give their connections the same rights.
func (g *VhostGroup) RightsText() string {
	var text strings.Builder
	fmt.Fprintln(&text, g.NamesManagement())
	for _, a := range TypeByName("vhostUserGroupSettings").Attributes {
		switch {
		case slices.Contains(admissionSettings, a.Name):
		case a.Type == Boolean:
			fmt.Fprintln(&text, a.Name, g.Bool(a.Name))
		case a.Type == Integer:
			fmt.Fprintln(&text, a.Name, g.Int(a.Name))
		default:
			fmt.Fprintf(&text, "%s %t %q\n", a.Name, g.Has(a.Name), slices.Sorted(slices.Values(g.List(a.Name))))
		}
	}
	return text.String()
}
