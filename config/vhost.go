package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/address"
)

// A PolicyError is the reason why a vhost is refused, in 1.19's wording (CFG P2).
type PolicyError string

func (e PolicyError) Error() string { return string(e) }

func policyErrorf(format string, args ...any) error { return PolicyError(fmt.Sprintf(format, args...)) }

// Vhosts indexes vhosts by host name and alias, and resolves a virtual host name to its vhost (CFG P5).
type Vhosts struct {
	patterns bool
	exact    map[string]vhostName
	tree     address.Patterns[vhostName] // used only if patterns is set
}

// A vhostName is the vhost that a host name or alias resolves to.
type vhostName struct {
	host  string
	alias bool
}

// NewVhosts returns an empty index. If patterns is set, vhost names are wildcard patterns.
func NewVhosts(patterns bool) *Vhosts {
	return &Vhosts{patterns: patterns, exact: map[string]vhostName{}}
}

// Find returns the hostname of the vhost that matches name.
func (v *Vhosts) Find(name string) (host string, ok bool) {
	if v.patterns {
		n, ok := v.tree.Match(name)
		return n.host, ok
	}
	n, ok := v.exact[name]
	return n.host, ok
}

// Host returns the hostname of the vhost that has exactly this name or alias.
func (v *Vhosts) Host(name string) (host string, ok bool) {
	n, ok := v.exact[name]
	return n.host, ok
}

// Add adds the names of a vhost, or none of them when one is taken. The error is a PolicyError.
func (v *Vhosts) Add(e *Entity) error {
	host, aliases := e.Str("hostname"), e.aliases()
	if host == SitesVhostName {
		return policyErrorf("The vhost name '%s' is reserved for the sites of a roster", host)
	}
	if n, ok := v.exact[host]; ok && n.alias {
		return policyErrorf("Policy is creating vhost '%s' but that name is already an alias for vhost '%s'", host, n.host)
	}
	for _, alias := range aliases {
		if n, ok := v.exact[alias]; ok && n.alias {
			return policyErrorf("Policy for vhost '%s' alias '%s' conflicts with existing alias for vhost '%s'", host, alias, n.host)
		} else if ok {
			return policyErrorf("Policy for vhost '%s' defines alias '%s' which conflicts with an existing vhost named '%s'", host, alias, alias)
		}
	}
	names := append([]string{host}, aliases...)
	for i, name := range names {
		if v.patterns && !v.tree.Add(address.Pattern(name), vhostName{host, i > 0}) {
			v.remove(names[:i])
			return policyErrorf("Policy for vhost '%s' alias '%s' optimized pattern conflicts with existing pattern", host, name)
		}
		v.exact[name] = vhostName{host, i > 0}
	}
	return nil
}

// Remove forgets the names of a vhost that was added.
func (v *Vhosts) Remove(e *Entity) { v.remove(append([]string{e.Str("hostname")}, e.aliases()...)) }

func (v *Vhosts) remove(names []string) {
	for _, name := range names {
		delete(v.exact, name)
		if v.patterns {
			v.tree.Remove(address.Pattern(name))
		}
	}
}

// aliases returns the alternative host names of a vhost.
func (e *Entity) aliases() []string { return splitList(e.Attrs["aliases"], ", ") }

// A VhostGroup is one user group of a vhost. Unset settings take the schema's defaults.
type VhostGroup struct {
	Name  string
	attrs map[string]any
}

// VhostGroups returns the groups of a vhost, sorted by name. The vhost must have passed CheckVhost.
func (e *Entity) VhostGroups() []VhostGroup {
	var list []VhostGroup
	groups := e.Map("groups")
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		attrs, _ := groups[name].(map[string]any)
		list = append(list, VhostGroup{name, attrs})
	}
	return list
}

func (g *VhostGroup) value(name string) any {
	if v := g.attrs[name]; v != nil {
		return v
	}
	return groupType.Attribute(name).Default
}

// Has reports whether the group sets the setting explicitly.
func (g *VhostGroup) Has(name string) bool { return g.attrs[name] != nil }

// Int returns the value of an integer setting.
func (g *VhostGroup) Int(name string) int64 {
	n, _ := groupType.Attribute(name).toInteger(g.value(name))
	return n
}

// Bool returns the value of a boolean setting.
func (g *VhostGroup) Bool(name string) bool { b, _ := toBool(g.value(name)); return b }

// Choice returns the value of an enum setting.
func (g *VhostGroup) Choice(name string) string { s, _ := g.value(name).(string); return s }

// List returns the items of a list of users, hosts or addresses. If the value is a list and not a string, its items are not split
// at commas (CFG P29).
func (g *VhostGroup) List(name string) []string { return splitList(g.value(name), ",") }

// groupType describes the settings of a group.
var groupType = TypeByName("vhostUserGroupSettings")

// splitList splits a string at any of the separators, trims the items and drops empty ones. The items of a list are not split or
// trimmed.
func splitList(value any, separators string) []string {
	var items []string
	switch value := value.(type) {
	case string:
		for _, item := range strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(separators, r) }) {
			if item = strings.TrimSpace(item); item != "" {
				items = append(items, item)
			}
		}
	case []any:
		for _, item := range value {
			if s, ok := item.(string); ok && s != "" {
				items = append(items, s)
			}
		}
	}
	return items
}
