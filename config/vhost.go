package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"qdrouter/address"
)

// maxVhostConnections bounds the connection limits of vhosts and groups (CFG 7.1).
const maxVhostConnections = 65535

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
	host, aliases := e.Str("hostname"), e.Aliases()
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
func (v *Vhosts) Remove(e *Entity) { v.remove(append([]string{e.Str("hostname")}, e.Aliases()...)) }

func (v *Vhosts) remove(names []string) {
	for _, name := range names {
		delete(v.exact, name)
		if v.patterns {
			v.tree.Remove(address.Pattern(name))
		}
	}
}

// Unadmitted returns warnings about vhost policy that probably admits or refuses other clients than its author intended. They are
// not errors, because a vhost may be created later.
func (c *Config) Unadmitted() (problems []*Problem) {
	note := func(e *Entity, attr, format string, args ...any) {
		problems = append(problems, e.Problem(attr, "", fmt.Sprintf(format, args...)))
	}
	policy, all := c.Policy(), c.Of("vhost")
	if !policy.Bool("enableVhostPolicy") {
		if len(all) > 0 {
			note(all[0], "", "vhost sections are ignored unless enableVhostPolicy of the policy section is yes")
		}
		if policy.Int("maxMessageSize") > 0 {
			note(policy, "maxMessageSize", "this limit is ignored unless enableVhostPolicy is yes")
		}
		return append(problems, c.tenantWarnings(nil)...)
	}
	vhosts, byName := newVhostsFor(c.Entities), map[string]*Entity{}
	for _, e := range all {
		if vhosts.Add(e) == nil {
			byName[e.Str("hostname")] = e
		}
		for _, g := range e.VhostGroups() {
			for _, text := range g.ineffectiveSettings(e.Bool("allowUnknownUser")) {
				note(e, "groups", "'%s' %s", g.Name, text)
			}
		}
	}
	find := func(name string) *Entity { host, _ := vhosts.Find(name); return byName[host] }
	defaultVhost := byName[policy.Str("defaultVhost")]
	for _, e := range c.Entities {
		name, role := e.Str("policyVhost"), e.Str("role")
		switch {
		case e.Type.Name == "listener" && role != "inter-router" && defaultVhost == nil && (len(all) == 0 || (name != "" && find(name) == nil)):
			if name == "" {
				note(e, "", "every client is refused: enableVhostPolicy is yes, and there is no vhost")
			} else {
				note(e, "policyVhost", "every client is refused: neither the vhost '%s' nor the defaultVhost '%s' exists", name, policy.Str("defaultVhost"))
			}
		case e.Type.Name == "connector" && role != "inter-router" && role != "edge" && name != "":
			v := cmp.Or(find(name), defaultVhost)
			if v == nil || v.Map("groups")["$connector"] == nil {
				note(e, "policyVhost", "every connection is refused: there is no group '$connector' in vhost '%s'", name)
			}
		}
	}
	return append(problems, c.tenantWarnings(vhosts)...)
}

// Aliases returns the alternative host names of a vhost.
func (e *Entity) Aliases() []string { return splitList(e.Attrs["aliases"], ", ") }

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
func (g *VhostGroup) Int(name string) int64 { n, _ := toInt(g.value(name)); return n }

// Bool returns the value of a boolean setting.
func (g *VhostGroup) Bool(name string) bool { b, _ := toBool(g.value(name)); return b }

// Choice returns the value of an enum setting.
func (g *VhostGroup) Choice(name string) string { s, _ := g.value(name).(string); return s }

// List returns the items of a list of users, hosts or addresses. If the value is a list and not a string, its items are not split
// at commas (CFG P29).
func (g *VhostGroup) List(name string) []string { return splitList(g.value(name), ",") }

// ineffectiveSettings returns a warning for each setting of the group that does not have the effect that it suggests.
func (g *VhostGroup) ineffectiveSettings(unknownUsers bool) (texts []string) {
	note := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	noUsers := len(g.List("users")) == 0
	switch {
	case g.Name == "$connector":
	case noUsers && g.Name != "$default":
		note("applies to no client: it has no users")
	case noUsers && !unknownUsers:
		note("applies to no client: it has no users, and the vhost's allowUnknownUser is no")
	case len(g.List("remoteHosts")) == 0:
		note("admits no client: it has no remoteHosts")
	}
	for _, plain := range []string{"source", "target"} {
		for _, item := range g.List(plain + "s") {
			if strings.ContainsRune(item[:len(item)-1], '*') || strings.HasSuffix(item, "#") {
				note("%ss: '%s' is not treated as a pattern, because only a trailing '*' is a wildcard; put patterns in %sPattern", plain, item, plain)
			}
		}
		for _, item := range slices.Concat(g.List(plain+"s"), g.List(plain+"Pattern")) {
			if strings.Contains(strings.Replace(item, address.UserToken, "", 1), "${") {
				note("%s '%s' is matched literally: only %s is substituted", plain, item, address.UserToken)
			}
		}
	}
	return texts
}

// CheckVhost validates one vhost in isolation (CFG 7.1, P1, P2, P19, P20). It skips remoteHosts, which needs name resolution. The
// error is a PolicyError.
func CheckVhost(e *Entity) ([]Warning, error) {
	var c vhostChecker
	if reason := c.checkSettings(e); reason != "" {
		return c.warnings, policyErrorf("Policy '%s' is invalid: %s", e.Str("hostname"), reason)
	}
	return c.warnings, nil
}

type vhostChecker struct{ warnings []Warning }

// checkSettings returns the reason why a vhost is invalid, or "".
func (c *vhostChecker) checkSettings(e *Entity) string {
	host := e.Str("hostname")
	for _, limit := range []string{"maxConnections", "maxConnectionsPerUser", "maxConnectionsPerHost"} {
		if msg := checkLimit(e.Attrs[limit], maxVhostConnections); msg != "" {
			return fmt.Sprintf("Policy vhost '%s' option '%s' has error '%s'.", host, limit, msg)
		}
	}
	if e.Has("maxMessageSize") {
		if msg := checkLimit(e.Attrs["maxMessageSize"], 0); msg != "" {
			return fmt.Sprintf("Policy vhost '%s' option 'maxMessageSize' has error '%s'.", host, msg)
		}
	}
	seen := map[string]bool{}
	for _, alias := range e.Aliases() {
		switch {
		case alias == host:
			return fmt.Sprintf("Policy vhost '%s' option 'aliases' value '%s' duplicates vhost name", host, alias)
		case seen[alias]:
			return fmt.Sprintf("Policy vhost '%s' option 'aliases' value '%s' is duplicated", host, alias)
		}
		seen[alias] = true
	}

	groups := e.Map("groups")
	groupOf := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(groups)) {
		where := fmt.Sprintf("Policy vhost '%s' user group '%s'", host, name)
		group, ok := groups[name].(map[string]any)
		if !ok {
			return where + " must be a map"
		}
		if msg := c.checkGroup(where, group); msg != "" {
			return where + " " + msg
		}
		users := splitList(group["users"], ",")
		slices.Sort(users)
		for _, user := range slices.Compact(users) {
			if other, ok := groupOf[user]; ok {
				return fmt.Sprintf("Policy vhost '%s' user '%s' is in multiple user groups '%s' and '%s'", host, user, other, name)
			}
			groupOf[user] = name
		}
	}
	if _, ok := groups["$default"]; !ok && e.Bool("allowUnknownUser") {
		return fmt.Sprintf("Policy vhost '%s' allows connections by default but default settings are not defined", host)
	}
	return ""
}

// groupType describes the settings of a group.
var groupType = TypeByName("vhostUserGroupSettings")

// groupSettings are the names of the settings that a group may have.
var groupSettings = func() (names []string) {
	for _, a := range groupType.AllAttributes() {
		if a.Name != "name" && a.Name != "identity" && a.Name != "type" {
			names = append(names, a.Name)
		}
	}
	return names
}()

// checkGroup returns the reason why the settings of a group are invalid, or "".
func (c *vhostChecker) checkGroup(where string, group map[string]any) string {
	for _, key := range slices.Sorted(maps.Keys(group)) {
		value := group[key]
		if !slices.Contains(groupSettings, key) {
			text := fmt.Sprintf("%s option '%s' is ignored.", where, key)
			if hint := closestName(key, groupSettings); hint == "managementScope" { // ignoring it would grant full rights
				return fmt.Sprintf("option '%s' is unknown. (did you mean '%s'?)", key, hint)
			} else if hint != "" {
				text = fmt.Sprintf("%s option '%s' is ignored. (did you mean '%s'?)", where, key, hint)
			}
			c.warnings = append(c.warnings, Warning{Module: "POLICY", Level: "warning", Text: text})
			continue
		}
		a := groupType.Attribute(key)
		switch a.Type {
		case Integer:
			limit := int64(0)
			if key == "maxConnectionsPerUser" || key == "maxConnectionsPerHost" {
				limit = maxVhostConnections
			}
			if msg := checkLimit(value, limit); msg != "" {
				return fmt.Sprintf("option '%s' has error '%s'.", key, msg)
			}
		case Boolean:
			if _, ok := value.(bool); !ok {
				if _, isText := value.(string); !isText {
					return fmt.Sprintf("option '%s' has illegal boolean value '%v'.", key, value)
				}
				if _, msg := toBool(value); msg != "" {
					return fmt.Sprintf("option '%s' has illegal boolean value '%v'.", key, value)
				}
			}
		case Enum:
			if text, _ := value.(string); !slices.Contains(a.Enum, text) {
				return fmt.Sprintf("option '%s' has illegal value '%v'. It must be one of %s.", key, value, strings.Join(a.Enum, ", "))
			}
		case String:
			if msg := checkList(key, value); msg != "" {
				return msg
			}
		}
	}
	for _, pair := range [][2]string{{"sources", "sourcePattern"}, {"targets", "targetPattern"}} {
		if group[pair[0]] != nil && group[pair[1]] != nil {
			return fmt.Sprintf("specifies conflicting '%s' and '%s' attributes. Use only one or the other.", pair[0], pair[1])
		}
	}
	return ""
}

// checkList checks a list of users, hosts or addresses (CFG P19, P20).
func checkList(key string, value any) string {
	switch value := value.(type) {
	case string:
	case []any:
		for _, item := range value {
			if _, ok := item.(string); !ok {
				return fmt.Sprintf("option '%s' has illegal value '%v' in its list. Each must be text.", key, item)
			}
		}
	default:
		return fmt.Sprintf("option '%s' has illegal value '%v'. Type must be 'str' or 'list'.", key, value)
	}
	if key == "users" || key == "remoteHosts" {
		return ""
	}
	check := address.CheckItem
	if strings.HasSuffix(key, "Pattern") {
		check = address.CheckPatternItem
	}
	for _, item := range splitList(value, ",") {
		if err := check(item); err != nil {
			return fmt.Sprintf("policy key '%s' item '%s' %v", key, item, err)
		}
	}
	return ""
}

// checkLimit returns why a value is not an integer from 0 to limit, or "". A limit of 0 means no upper bound.
func checkLimit(value any, limit int64) string {
	if value == nil {
		return ""
	}
	n, msg := toInt(value)
	switch {
	case msg != "":
		return fmt.Sprintf("Value '%v' does not resolve to an integer.", value)
	case n < 0:
		return fmt.Sprintf("Value '%v' is below minimum '0'.", value)
	case limit > 0 && n > limit:
		return fmt.Sprintf("Value '%v' is above maximum '%d'.", value, limit)
	}
	return ""
}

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
